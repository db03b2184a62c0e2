"""What a security module reports about itself."""

from msgspec import structs

from keystead.core.keys.record import POLICY_ATTACHMENT
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.services.security_module.monitoring import build_report
from tests.simulators.modules import FrontEnd, ModuleDomain, ModuleHost


def read_samples(found: MonitoringReport) -> dict[tuple[str, ...], float]:
    """Return the value of each sample by metric and labels."""
    return {(sample.metric.removeprefix("keystead_"), *sample.labels): sample.value for sample in found.samples}


def test_a_module_reports_what_it_did_and_refused() -> None:
    """Nothing in a report tells a key or an account."""
    domain = ModuleDomain(1).install_domain_key()
    front_end, module = FrontEnd(domain), domain.hosts[0].module
    key = front_end.create_confirmed()
    request, record = {"KeyId": key, "Plaintext": "AAAA"}, front_end.records[key]
    front_end.call_successfully("Encrypt", request, record)
    altered = structs.replace(record, attachments={**record.attachments, POLICY_ATTACHMENT: b"{}"})
    body = f'{{"KeyId":"{key}","Plaintext":"AAAA"}}'.encode()
    assert front_end.submit(front_end.make_work_item("Encrypt", body, altered))[0].code == "KMSInternalException"
    module.sign_audit_trail()
    found = build_report(module)
    measured = read_samples(found)
    assert found.problem == ""
    assert (measured["module_requests_total", "CreateKey"], measured["module_requests_total", "Encrypt"]) == (1, 2)
    assert measured["module_refusals_total", "RecordError"] == 1
    assert measured["audit_trail_signature_timestamp_seconds",] == domain.clock.now() / 1000
    for metric in ("audit_trail_bytes", "audit_trail_free_bytes", "secret_memory_bytes"):
        assert measured[metric,] > 0
    assert measured["module_cache_bytes", "records"] > 0
    assert not [sample for sample in found.samples if key in str(sample) or "0000" in str(sample.labels)]


def test_a_module_that_is_not_a_member_is_not_ready() -> None:
    """It runs, and waits to be added to its domain."""
    waiting = ModuleHost("module-3", ModuleDomain(2).install_domain_key(), 1)
    assert "not an active member" in build_report(waiting.module).problem
