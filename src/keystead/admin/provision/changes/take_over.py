"""``keystead take-over``: makes restored or moved data the original."""

from pathlib import Path

from keystead.backup.full.create import require_installation
from keystead.backup.state import clones, copy_mark
from keystead.host.data_directory import read_host_installations
from keystead.host.questions import require_yes
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.system import HostDisk
from keystead.output.result import Dialog, Result


def take_over_from_original(data: Path, dialog: Dialog, *, yes: bool) -> Result:
    """Take over in all regions of a data directory; raises OperatorError and OSError."""
    require_installation(data)
    # A user who may not read the records would otherwise be told that a copy is the original.
    HostDisk(data / COORDINATOR_SERVICE).list_names()
    regions = read_host_installations(data)
    copies = [directory for directory in regions if copy_mark.is_known_copy(directory) or clones.is_clone(directory)]
    if copies:
        _ask(copies, dialog, yes=yes)
    for directory in copies:
        copy_mark.take_over(directory)
    return Result(
        report={"taken_over": [regions[directory].region for directory in copies]},
        changed=bool(copies),
        lines=["this data is the original now" if copies else "this data is the original already"],
    )


def _ask(copies: list[Path], dialog: Dialog, *, yes: bool) -> None:
    dialog.report_progress(copy_mark.describe_copy(copies[0]) or clones.CLONE_REASON)
    if clones.is_clone(copies[0]) and (resources := clones.list_shared_resources(copies[0])):
        dialog.report_progress(f"after taking over, this host uses {' and '.join(resources)} in the original's name")
    waiting = {work for directory in copies for work in copy_mark.list_waiting_work(directory)}
    if waiting:
        dialog.report_progress(
            "taking over allows the following, by which a remaining original loses keys:", *sorted(waiting)
        )
    require_yes(
        "Is the original permanently gone, so that this data takes its place?",
        yes=yes,
        outcome="nothing was taken over",
    )
