"""The steps of a restore after the take-over."""

import pytest

from keystead.admin.backup.restore import record
from keystead.admin.backup.settings import inheritance, notices
from keystead.admin.provision import finish_restore
from keystead.admin.provision.finish_restore import GivenKey, _Progress, verify_and_confirm
from keystead.backup.full.recovery_keys import load_or_create_recovery_key
from keystead.core.backup.notices import BackupChoices
from keystead.errors import ForbiddenError
from keystead.host.exit_status import ExitStatus
from keystead.output.printing import TerminalDialog
from tests.simulators import backup_host

site, host = backup_host.site, backup_host.host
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


@pytest.mark.slow
def test_a_recovery_key_of_the_original_that_was_not_given_is_named(site, host, monkeypatch):
    """Its holder would otherwise learn only in the next disaster that it opens no backup any more."""
    (given,), other = host.keys.fingerprints, "0123456789abcdef"
    notices.record_choices(host.data, None, host.settings, BackupChoices(str(site.target), (given, other)))
    restored = site.restore_host("restored").data
    monkeypatch.setattr(finish_restore, "_require_running", lambda _: None)
    monkeypatch.setattr(finish_restore, "_use_audit_archives", lambda *_: [])
    monkeypatch.setattr(inheritance, "enable_restored_backups", lambda *_: False)

    options = ("--finish", "--take-over", "--recovery-key", "recovery.key", "--data", restored)
    site.run_command("restore", *options, status=ExitStatus.WAITING)
    assert f"will not open this host's backups: {other}\n" in site.messages
