"""The probes of a service that is slow."""

import asyncio
from types import SimpleNamespace

from keystead.core.protocols.monitoring import MonitoringReport
from keystead.services.link.probes import ProbeApplication
from keystead.transport import monitoring
from keystead.transport.unix import UnixNetwork


def test_a_service_that_is_too_slow_to_be_ready_is_not_restarted(tmp_path, monkeypatch):
    monkeypatch.setattr(monitoring, "REPORT_TIMEOUT_SECONDS", 0.01)
    address = f"unix:{tmp_path}/monitoring"
    application = ProbeApplication(UnixNetwork(), {"role": address}, None, None)

    def probe(path):
        response = asyncio.Future()
        application(SimpleNamespace(path=path), SimpleNamespace(respond=response.set_result))
        return response

    async def probe_slow_service():
        live, ready = probe(b"/livez/role"), probe(b"/readyz/role")

        async def report_late():
            await asyncio.shield(ready)
            return MonitoringReport("", ())

        listener = await UnixNetwork().listen(address, lambda: monitoring.ReportSender(report_late))
        responses = await asyncio.gather(live, ready)
        await listener.close()
        return [response.body for response in responses]

    assert asyncio.run(probe_slow_service()) == [b"true", b"false"]
