"""The steps with which an operator prepares for a disaster, rehearses it, or goes through it."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from keystead.host.data_directory import locate_repository
from keystead.host.service_names import read_module_list
from tests.operators.advice import find_commands
from tests.operators.disaster import BACKUP_ALONE, WITH_HSM, list_ways_back, start_restored_host
from tests.operators.features import Feature
from tests.operators.host import Host
from tests.operators.opening import find_lost_ciphertexts
from tests.operators.safe import PASSPHRASE, PASSPHRASE_FILE
from tests.operators.steps import History


def add_recovery_member(history: History, passphrase_file: str = PASSPHRASE_FILE) -> None:
    """If the command objects to the file, the operator takes the passphrase from the safe."""
    name = history.site.choose_name("recovery")
    command = f"keystead recovery make {name} --output {name}.identity --passphrase-file"
    if history.host.enter(f"{command} {passphrase_file}", check=False).returncode:
        history.host.enter(f"{command} {PASSPHRASE_FILE}")
    history.host.enter(f"keystead domain request add-module {name} file:{name}.identity --offline")
    history.safe.recovery_member = name
    history.note_change()


def replace_recovery_member(history: History) -> None:
    """The new passphrase's file ends with a space, which nobody sees and which the copy in the safe lacks."""
    former = history.safe.recovery_member
    (history.site.folder / "typed-passphrase").write_text(f"{PASSPHRASE} \r\n")
    add_recovery_member(history, "typed-passphrase")
    history.host.enter(f"keystead domain request remove-module {former} --lost")


def renew_recovery_member(history: History) -> None:
    name = history.safe.recovery_member
    medium = f"{name} --passphrase-file {PASSPHRASE_FILE}"
    offer, destruction = history.site.choose_name("offer"), history.site.choose_name("destruction")
    history.host.confirm(f"keystead recovery offer {medium} --output {offer}")
    history.host.enter(f"keystead domain request renew-holder file:{offer}")
    history.host.confirm(f"keystead recovery attest {medium} --output {destruction}")
    history.host.enter(f"keystead domain request record-destruction file:{destruction}")


def drill(history: History) -> None:
    """Try each way back."""
    for way in list_ways_back(history.host.read_status()):
        history.operator.enter(format_drill_command(history, way))


def format_drill_command(history: History, way: str) -> str:
    options = {BACKUP_ALONE: "", WITH_HSM: f" --device {history.site.device_file}"}
    secret = options.get(way, f" --medium {way} --passphrase-file {PASSPHRASE_FILE}")
    return f"keystead backup drill --recovery-key {history.operator.recovery_key}{secret}"


def rehearse(history: History) -> None:
    """Restore beside the original, with the real medium and HSM. Shred every key there, and try to make that final."""
    with _restore_beside_original(history) as copy:
        find_lost_ciphertexts(history.owner, copy, is_copy=True)
        for ciphertext in history.owner.ciphertexts:
            ciphertext.create_caller(copy).send("Keystead.ShredKey", KeyId=ciphertext.key_id)
        for command in find_commands("\n".join(copy.read_status()["failed_checks"])):
            if "domain request recover" in command:
                copy.run(copy.sign(command))
        target = history.site.folder / history.site.choose_name("target-of-rehearsal")
        target.mkdir()
        copy.enter(f"keystead backup setup --to {target} --recovery-key {history.operator.recovery_key}")
        keys = "".join(f" --key {directory}/operator/operator_key" for directory in copy.directories.values())
        copy.enter(f"keystead shred finish --yes{keys} --output {target}.receipts", check=False)
    # Running modules would hide the loss of their root secrets.
    if Feature.HSM in history.site.features:
        history.host.stop()
        history.host.start()


def restore_twice(history: History) -> None:
    """Lose the host. Throw away the first restored host, and begin again."""
    with _restore_beside_original(history):
        pass
    history.lose_host()


def adopt_database(history: History) -> None:
    """Lose the host, but not its database."""
    operator = history.operator
    status = history.host.read_status()
    urls = [locate_repository(directory) for directory in history.host.directories.values()]
    options = "".join(f" --adopt-database '{url}'" for url in urls)
    operator.replace_host(operator.create_host())
    history.host.run(f"{operator.format_restore_command(status, history.host.data)}{options} --old-modules-are-gone")
    start_restored_host(history.host, history.safe, list_ways_back(status)[0])
    history.finish_restore()


def lose_module(history: History) -> None:
    """Add a module, and declare the oldest one lost."""
    oldest = read_module_list(history.host.data)[0]
    history.add_module()
    history.host.enter(f"keystead domain request remove-module {oldest} --lost")
    history.host.enter(f"keystead module remove {oldest}")
    shutil.rmtree(history.host.data / oldest)


def move_data_directory(history: History) -> None:
    operator = history.operator
    former = history.host.data
    operator.replace_host(operator.create_host())
    former.rename(history.host.data)
    history.host.start()
    operator.enter("keystead backup setup --to TARGET")


@contextmanager
def _restore_beside_original(history: History) -> Iterator[Host]:
    """Yield a running copy. A recovery member is preferred, because its medium remembers the use."""
    status = history.host.read_status()
    copy = history.operator.create_host()
    copy.may_take_over = False
    try:
        copy.run(history.operator.format_restore_command(status, copy.data))
        start_restored_host(copy, history.safe, list_ways_back(status)[-1])
        yield copy
    finally:
        copy.stop()
    shutil.rmtree(copy.data)
