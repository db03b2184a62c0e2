"""The steps in which days pass, or in which data goes back to a time before its owner called off an ending."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.acceptance.probes import wait_until
from tests.operators.disaster import list_ways_back, start_restored_host
from tests.operators.host import copy_directory
from tests.operators.mounts import unmount
from tests.operators.site import DAY_SECONDS
from tests.operators.steps import History

_LONGEST_STEP_DAYS = 0.95
"""A longer step of the clock would not count as running time."""
_NOTICE_DAYS = 8
"""The time from scheduling an ending to its date. Keystead announces an ending only in its last week."""
_HOURS_IN_DAYS = 0.15
_DOWNTIME_DAYS = 40
"""Longer than the notice, and the 30 days in which a quorum can undelete a key."""


def run_for_days(history: History) -> None:
    """Let more than a week pass while the host runs, and nobody uses a key."""
    for _ in range(round(_NOTICE_DAYS / _LONGEST_STEP_DAYS) + 1):
        history.site.clock.advance(_LONGEST_STEP_DAYS * DAY_SECONDS)
        history.host.wait_for_clock()
    _wait_for_timers(history)


def stay_off_for_weeks(history: History) -> None:
    with history.stopped():
        history.site.clock.advance(_DOWNTIME_DAYS * DAY_SECONDS)
    _wait_for_timers(history)


def restore_older_backup(history: History) -> None:
    """Restore at once. The dates of the endings then pass on the running host."""
    _restore_to_before_call_off(history, downtime_days=0)
    history.finish_restore()
    run_for_days(history)


def restore_older_backup_weeks_later(history: History) -> None:
    """The dates have long passed at the restore. What is saved then must stay saved."""
    _restore_to_before_call_off(history, downtime_days=_DOWNTIME_DAYS)
    history.finish_restore()
    run_for_days(history)


def confirm_clock_before_start(history: History) -> None:
    """Take the last step of a restore first, when no coordinator can have listed what would be destroyed."""
    _restore_to_before_call_off(history, downtime_days=_NOTICE_DAYS + 1, confirms_first=True)
    history.finish_restore()


def accept_loss(history: History) -> None:
    """The database goes back by hours, and the operator accepts that."""
    with _call_off_hours_before_the_date(history):
        history.host.revert(only_database=True)
    wait_until(lambda: history.host.read_status()["problems"])
    history.operator.enter("keystead repository accept-loss")
    _wait_for_timers(history)


def revert_host_without_mount(history: History) -> None:
    """The host goes back by hours. Its backup target, which alone can tell, is mounted only after the start."""
    with _call_off_hours_before_the_date(history):
        history.host.revert(only_database=False)
        mount = unmount(history.operator.target)
    history.host.wait_for_sweep()
    mount()
    wait_until(lambda: "gone back in time" in str(history.host.read_status()["problems"]))


def _wait_for_timers(history: History) -> None:
    history.host.wait_for_sweep()
    history.wait_for_new_sessions()
    history.note_change()


@contextmanager
def _call_off_hours_before_the_date(history: History) -> Iterator[None]:
    """Take a snapshot, call off the endings, and run the block while the host is stopped, just after their date."""
    endings = history.owner.schedule_endings(history.host, _NOTICE_DAYS)
    history.site.clock.advance((_NOTICE_DAYS - _HOURS_IN_DAYS) * DAY_SECONDS)
    _wait_for_timers(history)
    history.operator.enter("keystead repository confirm-clock")
    history.operator.wait_for_backups()
    with history.stopped():
        history.host.take_snapshot()
    history.owner.call_off(history.host, endings)
    history.operator.wait_for_backups()
    with history.stopped():
        history.site.clock.advance(2 * _HOURS_IN_DAYS * DAY_SECONDS)
        yield


def _restore_to_before_call_off(history: History, downtime_days: int, *, confirms_first: bool = False) -> None:
    """Lose the host with its target, and restore from an earlier copy of the target."""
    operator = history.operator
    endings = history.owner.schedule_endings(history.host, _NOTICE_DAYS)
    status = operator.wait_for_backups()
    earlier_target = _copy_target(history)
    history.owner.call_off(history.host, endings)
    operator.replace_host(operator.create_host())
    shutil.rmtree(operator.target)
    earlier_target.rename(operator.target)
    history.site.clock.advance(downtime_days * DAY_SECONDS)
    history.host.run(operator.format_restore_command(status, history.host.data))
    if confirms_first:
        history.host.enter("keystead repository confirm-clock --yes", check=False)
    start_restored_host(history.host, history.safe, list_ways_back(status)[0])
    history.host.wait_for_sweep()


def _copy_target(history: History) -> Path:
    copy = history.operator.target.with_name("earlier-target")
    copy_directory(history.operator.target, copy)
    return copy
