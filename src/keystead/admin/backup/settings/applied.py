"""Backs up a host's settings as soon as they are applied."""

from pathlib import Path

from keystead.admin.backup.settings import setup
from keystead.backup.settings.coverage import lacks_applied_settings
from keystead.backup.state import continuous_files
from keystead.errors import OperatorError
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Dialog, Remark, Result


def back_up_settings(data: Path, dialog: Dialog) -> Result:
    """Wait for a full backup, unless backups are off or have the applied settings. A failure only gives WAITING."""
    try:
        if not lacks_applied_settings(data):
            return Result()
        if not setup.is_coordinator_running(data):
            continuous_files.request_full_backup(data)
            return Result(remarks=[Remark("the settings are backed up at the next start")])
        dialog.report_progress("backing up the settings")
        for _ in range(2):  # a backup that was ordered earlier may have the former settings
            _wait_for_backup(data, dialog)
            if not lacks_applied_settings(data):
                return Result()
        problem = Remark("the new backup lacks the settings", ["the log of the backup writer says why"])
    except OperatorError as error:
        problem = Remark(f"no backup has these settings yet: {error.problem}", [error.next_step])
    except OSError as error:
        problem = Remark(f"no backup has these settings yet: {error}")
    return Result(remarks=[problem], status=ExitStatus.WAITING)


def _wait_for_backup(data: Path, dialog: Dialog) -> None:
    order, catalog = setup.require_working_backups(data).order, continuous_files.read_catalog(data)
    handled = {"", *(entry.order for entry in catalog.entries), catalog.failed_order} if catalog else {""}
    if order in handled:
        continuous_files.request_full_backup(data)
    setup.require_passed_test(setup.wait_for_ordered_backup(data, dialog))
