"""Records reach the archive within seconds, but steady use does not multiply the audit files."""

from contextlib import closing

import pytest
from msgspec.structs import replace

from keystead.core.audit import file_schedule
from keystead.core.audit.file_schedule import MAX_BURST_FILES
from keystead.core.audit.identity_events import build_audit_block_from_events, build_event_for_local_action
from keystead.core.audit.writing import MultiProcessAuditTrail, OperatorKeySigner
from keystead.host.system import HostLog
from keystead.services.archiver.archiver import POLL_INTERVAL_SECONDS
from tests.simulators.archived_module import ArchivedModule
from tests.simulators.identity_trail import SERVICE
from tests.simulators.parties import FIXED_NOW_MS

POLL_MS = int(POLL_INTERVAL_SECONDS * 1000)
POLLS_PER_MINUTE = 60_000 // POLL_MS


def poll(module: ArchivedModule) -> int:
    """Return how many files the archiver's next request finishes."""
    trail = module.host.module.trail
    before = trail.last_finished_file_number
    module.wait(POLL_MS)
    trail.rotate_file_if_old(module.host.domain.clock.now())
    return trail.last_finished_file_number - before


def use_steadily(module: ArchivedModule, polls: int) -> int:
    files = 0
    for _ in range(polls):
        module.use()
        files += poll(module)
    return files


def test_a_record_is_ready_at_the_next_poll_and_an_idle_trail_gets_no_file():
    module = ArchivedModule()
    assert use_steadily(module, 2) == 2
    assert not any(poll(module) for _ in range(3 * POLLS_PER_MINUTE))


def test_steady_use_gets_a_file_per_minute_and_a_change_does_not_wait():
    module = ArchivedModule()
    use_steadily(module, MAX_BURST_FILES + POLLS_PER_MINUTE)
    assert use_steadily(module, 3 * POLLS_PER_MINUTE) == 3
    for _ in range(3):
        module.use()
        module.host.module.trail.record_confirmations()
        assert poll(module) == 1


def test_a_confirmation_follows_its_record_into_the_archive():
    module = ArchivedModule()
    use_steadily(module, 1)
    module.host.module.trail.record_confirmations()
    assert (poll(module), poll(module)) == (1, 0)


@pytest.mark.parametrize(
    ("action", "code", "is_prompt"), [("iam:A", "", True), ("iam:A", "No", False), ("sts:A", "", False)]
)
def test_only_changes_of_identities_are_exempt_from_the_limit(tmp_path, monkeypatch, action, code, is_prompt):
    monkeypatch.setattr(file_schedule, "MAX_BURST_FILES", 0)
    event = build_event_for_local_action(bytes(16), "root", "", SERVICE.operator.id)
    routine = replace(event, standing=replace(event.standing, action="sts:AssumeRole"))
    latest = replace(event, standing=replace(event.standing, action=action), code=code)
    with closing(HostLog(tmp_path / "trail")) as log:
        trail = MultiProcessAuditTrail(log, OperatorKeySigner(SERVICE.key))
        trail.record(build_audit_block_from_events([routine, latest], FIXED_NOW_MS))
        trail.rotate_file_if_old(FIXED_NOW_MS + POLL_MS)
        assert trail.last_finished_file_number == is_prompt
