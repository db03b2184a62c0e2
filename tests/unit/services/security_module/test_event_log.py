"""The event log. The module does not depend on it."""

import json

from keystead.core.protocols.module_session import messages
from keystead.services.security_module.event_log import EventLog
from tests.simulators.modules import FrontEnd, ModuleDomain, ModuleHost


class FullDisk:
    """A sink without space."""

    def write(self, line: bytes, /) -> None:
        """Raise an error."""
        raise OSError(28, "no space left on device")


def test_a_full_event_log_does_not_stop_the_module() -> None:
    """It answers this request and the next ones."""
    domain = ModuleDomain(1).install_domain_key()
    host = domain.hosts[0]
    vars(host.module.executor)["_event_log"] = EventLog(FullDisk(), domain.clock)
    front_end = FrontEnd(domain)
    key = front_end.create()
    request = {"KeyId": key, "Plaintext": "AAAA"}
    assert front_end.submit_one("Encrypt", json.dumps(request).encode()).code == "KMSInternalException"
    assert front_end.call_successfully("Encrypt", request, front_end.records[key])["KeyId"].endswith(key)


def test_repeated_refusals_are_logged_once() -> None:
    """Front ends try to negotiate a session several times a second."""
    domain = ModuleDomain(2).install_domain_key()
    waiting = ModuleHost("module-3", domain, 1)
    for _ in range(20):
        answer = waiting.call(messages.Negotiate(b"hello"))
        assert isinstance(answer, messages.ErrorResponse)
    assert len(waiting.event_log.find_events("call refused")) == 1
