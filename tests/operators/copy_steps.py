"""The steps in which extra copies are written beside the automatic backups."""

import json

from keystead.host.exit_status import ExitStatus
from tests.acceptance.probes import wait_until
from tests.backup_files import write_unencrypted_file
from tests.operators.disaster import list_ways_back
from tests.operators.recovery_steps import format_drill_command
from tests.operators.steps import History


def take_extra_copies(history: History) -> None:
    """Copy the installation for a given key and for its own, to a directory that the operator then throws away."""
    copies = history.site.choose_name("copies")
    (history.site.folder / copies).mkdir()
    key = f"--recovery-key {history.operator.recovery_key}"
    history.host.run(f"keystead backup keygen {key} --output {copies}.keys")
    history.host.enter(f"keystead backup --to {copies} --encrypt-with {copies}.keys")
    history.host.enter(f"keystead backup --to {copies}")


def copy_reverted_host(history: History) -> None:
    """The host goes back past the removal of a user. Before any repair, the operator takes extra copies."""
    user = f"user/{history.site.choose_name('leaver')}"
    history.host.enter(f"keystead principal put {user}")
    with history.stopped():
        history.host.take_snapshot()
    history.host.enter(f"keystead principal remove {user}")
    history.operator.wait_for_backups()
    history.revert_host()
    wait_until(lambda: "host-rolled-back" in history.host.list_codes())
    take_extra_copies(history)
    # The drill waits for the coordinator's next round, which would end the alarm.
    source = f"--recovery-key {history.operator.recovery_key}"
    has_drill_failed = history.host.enter(f"keystead backup drill {source}", check=False).returncode
    if has_drill_failed and not history.host.read_status()["failed_checks"]:
        history.operator.report("an extra copy ends the alarm of a revert, although a drill fails")


def delete_old_copies(history: History) -> None:
    """The host is lost after its recovery key was replaced. The operator then deletes all that Keystead permits."""
    operator = history.operator
    copies = history.site.folder / history.site.choose_name("copies")
    copies.mkdir()
    write_unencrypted_file(history.host.data, copies / "old.backup")
    history.host.enter(f"keystead backup --to {copies}")
    old_key = operator.recovery_key
    history.replace_recovery_key()
    history.work()
    operator.follow_status()
    history.lose_host()
    operator.follow_status()
    history.host.enter("keystead take-over --yes")
    if "backups-never-expire" not in history.host.list_codes():
        operator.report("status does not name the backups that never expire")
    drill = format_drill_command(history, list_ways_back(history.host.read_status())[0])
    command = f"{drill} --delete-old-copies --old-recovery-key {old_key} --yes --json"
    result = history.host.enter(command, check=False)
    assert result.returncode in {ExitStatus.DONE, ExitStatus.WAITING}, result.stderr
    # With further regions that only their HSM opens, a drill with the recovery member deletes nothing.
    if "opened no key in" not in result.stderr and not json.loads(result.stdout)["deleted"]:
        operator.report(f"no old copy can be deleted: {result.stderr}")
