"""The steps in which extra copies are written beside the automatic backups."""

from tests.acceptance.probes import wait_until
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
