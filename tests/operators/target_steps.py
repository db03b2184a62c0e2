"""The steps after which the host's records differ from the target or the safe. A restart stands for the hourly pass."""

import shutil

from keystead.backup.state.continuous_files import read_catalog
from tests.acceptance.probes import wait_until
from tests.forking.backup_faults import LOST_ANSWERS
from tests.operators.disaster import list_ways_back, start_restored_host
from tests.operators.recovery_steps import drill
from tests.operators.site import DAY_SECONDS
from tests.operators.steps import AUTOMATIC_BACKUPS, History
from tests.simulators.bucket import running_bucket, write_settings

_STEPS_OF_REPLACEMENT = (
    "settings.continuous._prepare_target",
    "settings.continuous._wait_for_first_segment",
    "common.predecessors.record_own_streams",
    "settings.setup.order_backup",
)


def lose_answers(history: History) -> None:
    """The target stores a full backup, but the coordinator never learns that."""
    with history.site.break_target(LOST_ANSWERS):
        assert history.host.enter("keystead backup now", check=False).returncode
    history.back_up()
    listed = history.host.enter("keystead backup list", check=False)  # fails if an earlier step has lost backups
    for file in (history.operator.target / history.host.read_stream_id()).glob("*.age"):
        assert file.name in listed.stdout + listed.stderr
    _drill_once_the_check_passes(history)


def archive_files(history: History) -> None:
    """Every backup and segment so far answers with an error, as after a move to an archive storage class."""
    history.host.stop()
    target = history.operator.target
    last = read_catalog(history.host.data).entries[-1]
    streams = {read_catalog(directory).entries[-1].stream_id for directory in history.host.directories.values()}
    with history.site.break_target(*(file for stream in streams for file in (target / stream).glob("*.*"))):
        history.host.start()
        history.work()
        wait_until(lambda: read_catalog(history.host.data).entries[-1].id != last.id)
        _drill_once_the_check_passes(history)


def return_after_replacement(history: History) -> None:
    """The host comes back after a restored one has taken its place. The operator gives up the restored one."""
    operator = history.operator
    options = f"{operator.target} --recovery-key {operator.recovery_key}"
    way = list_ways_back(history.host.read_status())[0]
    successor = operator.create_host()
    earlier = set(operator.target.iterdir())
    with history.stopped():
        successor.run(f"keystead restore --from {options} --data {successor.data}")
        try:
            start_restored_host(successor, history.safe, way)
            successor.enter(f"keystead backup setup --to {options}")
            successor.kms.create_key()
        finally:
            successor.stop()
    history.work()
    wait_until(lambda: "backup-histories-diverged" in history.host.list_codes())
    for directory in set(operator.target.iterdir()) - earlier:
        shutil.move(directory, history.site.folder)
    history.back_up()
    _drill_once_the_check_passes(history)


def interrupt_key_replacement(history: History) -> None:
    """Ctrl-C ends the command. The operator keeps the new key only if Keystead then says so."""
    new_key = f"{history.site.choose_name('recovery')}.key"
    step = history.random.choice(_STEPS_OF_REPLACEMENT)
    command = history.host.add_data_option(f"keystead backup recipient replace --recovery-key {new_key}")
    assert history.host.run(command, check=False, variables={"KEYSTEAD_TEST_INTERRUPT_AT": step}).returncode
    if "backup-change-unfinished" in history.host.list_codes():
        history.operator.recovery_key = new_key
        history.operator.follow(command)
    _drill_once_the_check_passes(history)


def lose_recovery_key(history: History) -> None:
    """Nothing shows the loss until the next drill is due, however many backups are proved meanwhile."""
    drill(history)
    (history.site.folder / history.operator.recovery_key).unlink()
    with history.stopped():
        history.site.clock.advance(181 * DAY_SECONDS)
    history.host.wait_for_sweep()
    history.back_up()
    if "drill-overdue" not in history.host.list_codes():
        history.operator.report("nothing asks for a drill half a year after the last one")
    history.replace_recovery_key()
    _drill_once_the_check_passes(history)


def move_store(history: History) -> None:
    """The backups go to another server, whose bucket has the same name and begins as a copy. Then they come back."""
    operator = history.operator
    options = f"s3://bucket/backups --recovery-key {operator.recovery_key} --s3-settings"
    with running_bucket() as old, running_bucket() as new:
        for name, server in (("old.toml", old), ("new.toml", new)):
            server.objects.update(old.objects)
            write_settings(history.site.folder / name, server)
            history.host.enter(f"keystead backup setup --to {options} {name}")
            history.work()
        operator.wait_for_backups()
        drill(history)
        if not history.host.run(f"keystead restore --from {options} old.toml --dry-run", check=False).returncode:
            operator.report("the former server restores without the later keys, and reports no gap")
        operator.enter(AUTOMATIC_BACKUPS)


def _drill_once_the_check_passes(history: History) -> None:
    history.operator.follow_status()
    drill(history)
