"""Control messages, which need no session."""

import pytest

from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session.messages import (
    ApplyReplication,
    AttestDue,
    DiscardDamage,
    EndDue,
    ErrorResponse,
    FindDamage,
    FindPendingReplication,
    ReportBoundKeys,
    Request,
    RotateDue,
    SignErasureSummary,
    SignReceipt,
    WriteReplication,
)
from keystead.errors import NotAMember
from keystead.identifiers import OperatorId
from tests.simulators.modules import ModuleDomain, ModuleHost

RECORD = KeyRecord(b"head", {}, {})


@pytest.fixture(scope="module")
def idle_modules() -> tuple[ModuleHost, ModuleHost]:
    """Two modules that cannot open records: a recovery member, and one without a domain."""
    domain = ModuleDomain()
    domain.recovery = {domain.hosts[1].name}
    domain.install_domain_key()
    return domain.hosts[1], ModuleHost("blank", domain, 9)


@pytest.mark.parametrize(
    "request_",
    [
        SignReceipt(b"head", {}, OperatorId(bytes(16)), b"signature"),
        SignErasureSummary(b"head", {}, OperatorId(bytes(16)), b"signature", bytes(32)),
        AttestDue((b"head",)),
        EndDue(b"head", {}, b"statement"),
        RotateDue((b"head",)),
        FindPendingReplication((b"head",)),
        WriteReplication(RECORD),
        ApplyReplication(b"letter", RECORD),
        ReportBoundKeys(()),
        FindDamage(RECORD),
        DiscardDamage(b"approved", "arn", RECORD),
    ],
    ids=lambda one: type(one).__name__,
)
def test_a_module_that_cannot_open_records_refuses_maintenance(
    idle_modules: tuple[ModuleHost, ModuleHost], request_: Request
) -> None:
    """Otherwise the coordinator would believe that nothing is due."""
    for host in idle_modules:
        answer = host.call(request_)
        assert isinstance(answer, ErrorResponse)
        assert answer.number == NotAMember.number
