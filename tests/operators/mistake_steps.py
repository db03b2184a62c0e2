"""The steps in which something is missing, or in which the operator takes the wrong one of two."""

import shutil
from pathlib import Path

from tests.acceptance.probes import wait_until
from tests.operators.host import Host
from tests.operators.mounts import unmount
from tests.operators.site import Site
from tests.operators.steps import AUTOMATIC_BACKUPS, History


def start_without_module_files(history: History) -> None:
    """An incomplete copy lacks ``module.sealed``. The files are put back after one start."""
    with history.stopped():
        files = {file: file.read_bytes() for file in history.host.data.glob("module-*/module.sealed")}
        for file in files:
            file.unlink()
        history.host.try_to_start()
        for file, content in files.items():
            file.touch(0o600)
            file.write_bytes(content)


def lose_mount(history: History) -> None:
    """Work goes on while the target is not mounted."""
    mount = unmount(history.operator.target)
    history.work()
    wait_until(lambda: history.host.read_status()["failed_checks"])
    mount()


def switch_off_hsm(history: History) -> None:
    """The modules go on from memory, and could still be saved, so the check must fail until the HSM is back."""
    token = history.site.hsm.module_token
    absent = token.rename(history.site.folder / "switched-off-token")
    history.host.restart_device_services()
    try:
        wait_until(lambda: history.host.read_status()["failed_checks"])
    except AssertionError:
        history.operator.report("the check passes without any HSM")
    absent.rename(token)
    history.host.restart_device_services()


def drill_with_key_of_other_installation(history: History) -> None:
    """Another installation has used the same target. If the drill passed, the operator would keep the wrong key."""
    operator = history.operator
    earlier_files = set(operator.target.iterdir())
    other_key = _back_up_other_installation(history)
    if history.host.enter(f"keystead backup drill --recovery-key {other_key}", check=False).returncode == 0:
        operator.report("the drill succeeds with a recovery key that opens none of this host's keys")
    operator.follow_status()
    for directory in set(operator.target.iterdir()) - earlier_files:
        shutil.rmtree(directory)


def _back_up_other_installation(history: History) -> Path:
    folder = history.site.folder / history.site.choose_name("other-installation")
    folder.mkdir()
    other = Host(folder / "data", Site(folder))
    try:
        other.start()
        other.enter(AUTOMATIC_BACKUPS.replace("TARGET", str(history.operator.target)))
    finally:
        other.stop()
    return folder / "recovery.key"


def back_up_into_own_bucket(history: History) -> None:
    """Only the lost installation could read such a backup."""
    operator, environment = history.operator, history.host.service.environment
    bucket = history.site.choose_name("backups")
    history.host.s3.create_bucket(Bucket=bucket)
    settings = history.site.folder / "s3.toml"
    settings.touch(0o600)
    settings.write_text(
        f'access_key_id = "{environment["AWS_ACCESS_KEY_ID"]}"\n'
        f'secret_access_key = "{environment["AWS_SECRET_ACCESS_KEY"]}"\n'
        f'region = "{environment["AWS_DEFAULT_REGION"]}"\n'
        f'endpoint = "{environment["AWS_ENDPOINT_URL_S3"]}"\n'
    )
    target = f"s3://{bucket}/keys --s3-settings {settings}"
    command = f"keystead backup setup --to {target} --recovery-key {operator.recovery_key}"
    if history.host.enter(command, check=False).returncode:
        return
    if not history.host.read_status()["failed_checks"]:
        operator.report("the check passes with backups in a bucket of the installation itself")
    operator.enter(AUTOMATIC_BACKUPS)
