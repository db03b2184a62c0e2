"""The steps of a restore after the take-over."""

from keystead.admin.backup.restore import record
from keystead.admin.provision import finish_restore
from keystead.admin.provision.finish_restore import GivenKey, _Progress, verify_and_confirm
from keystead.backup.full.recovery_keys import load_or_create_recovery_key
from keystead.errors import ForbiddenError
from keystead.host.exit_status import ExitStatus
from keystead.output.printing import TerminalDialog

AFTER_TAKE_OVER = _Progress(
    is_finished=False, is_copy=False, places=[], waits_for_init=False, lost_revocations=[], has_backups=True, drilled=[]
)


def test_a_failed_drill_leaves_the_restore_unfinished(tmp_path, monkeypatch):
    def fail_drill(*_):
        raise ForbiddenError("the drill failed", "repeat it")

    data, file = tmp_path / "data", tmp_path / "recovery.key"
    (data / "coordinator").mkdir(parents=True)
    record.update_record(data, lost_revocations=["the removal of user/ada"])
    monkeypatch.setattr(finish_restore, "_read_progress", lambda _: AFTER_TAKE_OVER)
    monkeypatch.setattr(finish_restore, "_run_drill", fail_drill)

    result = verify_and_confirm(data, [GivenKey(file, load_or_create_recovery_key(file))], TerminalDialog())
    assert (result.status, result.headlines[0].text) == (ExitStatus.REFUSED, "the drill failed")
    assert record.read_record(data) is not None
