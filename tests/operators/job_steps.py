"""The steps in which files are written by a job or by hand, alone or beside automatic backups."""

import re

from tests.acceptance.probes import wait_until
from tests.operators.recovery_steps import drill
from tests.operators.steps import History

_LATER_FILE_PATTERN = re.compile(r"up to (keystead-\S+\.age)")


def take_one_time_files(history: History) -> None:
    """Copy the installation in both ways, to a directory that the operator then throws away."""
    copies = history.site.choose_name("copies")
    (history.site.folder / copies).mkdir()
    key = f"--recovery-key {history.operator.recovery_key}"
    history.host.run(f"keystead backup keygen {key} --output {copies}.keys")
    history.host.enter(f"keystead backup --to {copies} --encrypt-with {copies}.keys")
    history.host.enter(f"keystead backup --to {copies}/copy.backup --with-root-slots")
    if history.operator.has_job:  # without automatic backups, status describes whichever file is the last
        history.operator.run_job()


def copy_reverted_host(history: History) -> None:
    """The host goes back past the removal of a user. Before any repair, the operator takes one-time files."""
    user = f"user/{history.site.choose_name('leaver')}"
    history.host.enter(f"keystead principal put {user}")
    with history.stopped():
        history.host.take_snapshot()
    history.host.enter(f"keystead principal remove {user}")
    history.operator.wait_for_backups()
    history.revert_host()
    wait_until(lambda: "host-rolled-back" in history.host.list_codes())
    take_one_time_files(history)
    # The drill waits for the coordinator's next round, which would end the alarm.
    source = f"--recovery-key {history.operator.recovery_key}"
    has_drill_failed = history.host.enter(f"keystead backup drill {source}", check=False).returncode
    if has_drill_failed and not history.host.read_status()["failed_checks"]:
        history.operator.report("a one-time file ends the alarm of a revert, although a drill fails")


def restore_later_files(history: History) -> None:
    """The host goes back past a job. The operator restores the files that the check names, as the manual says."""
    operator = history.operator
    history.take_snapshot()
    names = _revert_past_job(history)
    choices = "".join(f" --backup {name}" for name in names)
    source = f"--from TARGET --recovery-key recovery.key{choices}"
    operator.follow(f"keystead restore {source} --data {operator.create_host().data}")
    operator.run_job()
    history.finish_restore()
    drill(history)


def give_up_later_files(history: History) -> None:
    """The same, but nobody needs the key that only the later files have. They must still not be deleted."""
    with history.stopped():
        history.host.take_snapshot()
    history.host.kms.create_key()
    names = _revert_past_job(history)
    history.operator.run_job()
    history.operator.follow_status()
    history.operator.run_job()
    assert all(any(history.operator.target.rglob(name)) for name in names)
    drill(history)


def _revert_past_job(history: History) -> list[str]:
    """Return the later file of each region, after two jobs on the reverted host."""
    history.operator.run_job()
    history.revert_host()
    for _ in range(2):
        history.operator.write_backup_files()
    failures = [history.host.read_status(region)["failed_checks"] for region in history.host.directories]
    names = sorted(set(_LATER_FILE_PATTERN.findall(str(failures))))
    assert len(names) == len(history.host.directories), "the check does not name the files from before the revert"
    return names
