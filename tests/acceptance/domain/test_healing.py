"""``keystead rotation begin`` shuts an earlier copy of the modules out of the new domain key."""

import json
import re
import shlex
import shutil
import time
from contextlib import ExitStack, chdir
from pathlib import Path

import pytest

from keystead.admin.provision.healing import renewals
from keystead.cli.app import run_cli
from keystead.host.exit_status import ExitStatus
from tests.acceptance import incident
from tests.acceptance.domain_operator import DomainOperator, remove_delay_before_retirement
from tests.acceptance.kept_modules import keep_modules, list_openers_of_newest_key
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import read_rotation, read_status_json, run_keystead_command, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
MODULES = ["module-1", "module-2"]
SET_UP_BACKUPS = "backup setup --to target --recovery-key recovery.key"
REQUEST = "domain request --sign-with keystead-data/operator/operator_key"


class Host:
    """A running installation that retires domain keys at once."""

    def __init__(self, folder: Path, stack: ExitStack, *options: str) -> None:
        self.folder, self.data = folder, folder / "keystead-data"
        (folder / "target").mkdir()
        with running_keystead(self.data, *options) as service:
            service.stop()
        remove_delay_before_retirement(self.data)
        self.service = stack.enter_context(running_keystead(self.data, *options))

    def run(self, line: str, status: int = ExitStatus.DONE):
        done = run_keystead_command(*shlex.split(line), cwd=self.folder)
        assert done.returncode == status, done.stdout + done.stderr
        return done

    def rotate(self, options: str = "", status: int = ExitStatus.DONE) -> str:
        """Return the messages of the command."""
        begun = self.run(f"rotation begin --json {options}", status)
        DomainOperator(self.service).wait_for_stage("retired")
        assert read_rotation(self.data)["healing"] == json.loads(begun.stdout)["healing"]
        return begun.stderr

    def keep_copy(self, name: str) -> Path:
        return keep_modules(self.data, self.folder / name)

    def encrypt(self) -> bytes:
        client = self.service.create_client()
        key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
        return retry_until_success(lambda: client.encrypt(KeyId=key, Plaintext=b"secret"))["CiphertextBlob"]

    def wait_until_shipped(self) -> None:
        changed = time.monotonic()

        def is_shipped() -> bool:
            elapsed = time.monotonic() - changed
            return read_status_json(self.data)["continuous_backup"]["lag_seconds"] < elapsed

        wait_until(is_shipped)


@pytest.fixture
def host(tmp_path):
    with ExitStack() as stack:
        yield Host(tmp_path, stack)


def test_a_copy_opens_the_new_domain_key_only_until_the_advice_is_followed(host):
    copy = host.keep_copy("copy")
    (message,) = host.rotate().splitlines()
    assert list_openers_of_newest_key(copy, host.data) == MODULES
    assert "left out   module-1, module-2: not renewed" in host.run("rotation status").stdout

    host.run(message.partition("to prevent that: keystead ")[2].replace("TARGET", "target"))
    earlier = host.encrypt()
    host.run("domain request --output unsigned.request renew-holder unix:run/module-1.sock")
    copy_with_offer = host.keep_copy("copy-with-offer")
    host.rotate()
    assert list_openers_of_newest_key(copy, host.data) == []
    assert list_openers_of_newest_key(copy_with_offer, host.data) == []
    assert list_openers_of_newest_key(host.keep_copy("present"), host.data) == MODULES
    assert "renewed    yes: copies of module-1, module-2 " in host.run("rotation status").stdout
    assert retry_until_success(lambda: host.service.create_client().decrypt(CiphertextBlob=earlier))

    host.run(f"{REQUEST} change-parameters --retirement 1s")
    host.run("shred finish --retired-keys --yes")  # two drops, which prune the history
    assert "renewed    unknown" in host.run("rotation status").stdout


def test_only_a_whole_quorum_heals_at_once_or_by_hand(host):
    host.run(SET_UP_BACKUPS)
    host.run("operator keygen ben")
    host.run(f"{REQUEST} --yes add-operator ben ben.pub --permission govern")
    rules = "--keep --constitutional '2 of (operator, ben)'"
    host.run(f"{REQUEST} --sign-with ben change-rules {rules}")
    copy = host.keep_copy("copy")
    assert "no quorum has signed" in host.run("rotation begin --key ben", ExitStatus.REFUSED).stderr
    (message,) = host.rotate("--key ben --yes", ExitStatus.WAITING).splitlines()
    assert "no quorum has signed" in message
    assert list_openers_of_newest_key(copy, host.data) == MODULES

    host.rotate("--key ben --key keystead-data/operator/operator_key")
    assert list_openers_of_newest_key(copy, host.data) == []

    host.run("domain request --output unsigned.request renew-holder unix:run/module-1.sock")
    copy = host.keep_copy("copy-with-offer")
    for module in MODULES:
        host.run(f"{REQUEST} --sign-with ben renew-holder unix:run/{module}.sock")
    assert not host.rotate("--key ben")
    assert read_rotation(host.data)["healing"]["healed"]
    assert list_openers_of_newest_key(copy, host.data) == []


def test_nothing_is_renewed_without_a_backup_of_the_root_secrets_or_beside_a_running_rotation(host):
    host.run(f"{SET_UP_BACKUPS} --without-root-slots")
    members = DomainOperator(host.service).state.members
    assert "omit the root secrets" in host.rotate()

    host.run("backup setup --to target --with-root-slots")
    (host.folder / "target").rename(host.folder / "unmounted")
    refusal = host.run("rotation begin", ExitStatus.REFUSED).stderr
    assert re.search("no full backup was stored|backups do not work", refusal)
    assert read_rotation(host.data)["number"] == 1
    advised = re.search("if the answer is yes, run: keystead (.*)", refusal)[1]
    assert "renewed    no" in host.run(advised, ExitStatus.WAITING).stdout
    host.run("rotation pause")
    (host.folder / "unmounted").rename(host.folder / "target")
    assert DomainOperator(host.service).state.members == members


def test_the_target_restores_every_key_after_each_step(host, monkeypatch):
    """Each copy of the target has the step's changes, but not the automatic full backup that follows them."""
    host.run(SET_UP_BACKUPS)
    target, blobs, copies = host.folder / "target", [host.encrypt()], {}

    def copy_target(full_backups: set[Path]) -> None:
        blobs.append(host.encrypt())
        host.wait_until_shipped()
        copy = host.folder / f"target-{len(copies)}"
        for file in [*full_backups, *target.glob("*/*.segment")]:
            (copy / file.parent.name).mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy / file.parent.name)
        copies[copy] = list(blobs)

    def install_and_copy(data, approved, install=renewals._install):  # noqa: SLF001
        full_backups = set(target.glob("*/*.age"))
        token = install(data, approved)
        copy_target(full_backups)
        return token

    monkeypatch.setattr(renewals, "_install", install_and_copy)
    with chdir(host.folder):
        assert run_cli(["rotation", "begin"]) == ExitStatus.DONE
    full_backups = set(target.glob("*/*.age"))
    DomainOperator(host.service).wait_for_stage("retired")
    copy_target(full_backups)
    host.service.stop()

    assert len(copies) == len(MODULES) + 1
    for copy, acknowledged in copies.items():
        data = incident.restore(copy, host.folder / "recovery.key", copy.with_suffix(".restored"))
        with running_keystead(data) as restored:
            wait_until(lambda data=data: incident.have_modules_caught_up(data))
            client = restored.create_client()
            for blob in acknowledged:
                assert retry_until_success(lambda blob=blob, client=client: client.decrypt(CiphertextBlob=blob))


def test_each_region_heals_by_itself(tmp_path):
    with ExitStack() as stack:
        host = Host(tmp_path, stack, "--region", "us-east-1", "--region", "eu-west-1")
        host.run(SET_UP_BACKUPS)
        region, version = host.data / "regions/eu-west-1", DomainOperator(host.service).state.version
        copy = keep_modules(region, tmp_path / "copy")
        host.run(f"rotation begin --data {region}")
        wait_until(lambda: read_rotation(region)["stage"] == "retired")
        assert list_openers_of_newest_key(copy, region) == []
        assert DomainOperator(host.service).state.version == version
