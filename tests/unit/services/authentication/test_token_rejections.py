"""The rate limits of rejected tokens."""

import asyncio

from keystead.core.identities.web_tokens import RejectedToken
from keystead.errors import ServiceError
from keystead.services.authentication.audit_trail import AuditEventQueue
from keystead.services.authentication.token_rejections import TokenRejectionRecorder
from tests.simulators.identity_trail import AUDIT_EVENT, make_memory_trail, read_audit_trail
from tests.simulators.simulated_host import MemoryLog


def test_rejections_are_still_recorded_after_a_clock_was_ahead():
    log = MemoryLog()
    recorder = TokenRejectionRecorder(AuditEventQueue(make_memory_trail(log)))
    rejection = RejectedToken(ServiceError("AccessDenied", "no"), "ci", "job", {})
    for hour in (9000, *range(9)):
        asyncio.run(recorder.record(AUDIT_EVENT, "role", rejection, hour * 3_600_000))
    assert read_audit_trail(log)[0].uses == 10
