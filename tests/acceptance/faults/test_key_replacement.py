"""``keystead host replace-keys`` under ``keystead up``: killed after every write, refused, and signed elsewhere."""

import json
import re
import shlex
import signal
import subprocess
import sys
import tarfile
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.requests import list_operators_in_rules
from keystead.core.domain.state import DomainState, Permission
from keystead.host.exit_status import ExitStatus
from keystead.host.service_names import read_module_list
from tests.acceptance import incident
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import Service, run_keystead_command, running_keystead
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
KILLER = Path(__file__).with_name("killed_key_replacement.py")


class Host:
    """An installation whose disk has just been copied. The operator's key was not on it."""

    def __init__(self, service: Service, folder: Path) -> None:
        self.service, self.folder, self.data = service, folder, folder / "keystead-data"
        (self.data / "operator/operator_key").rename(folder / "key")
        self.exposed = self.read_state()
        self.incident = f"--exposed-at {datetime.now(UTC).isoformat()}"
        self.replace_keys = f"host replace-keys {self.incident} --not-exposed operator --key key --yes"

    def read_state(self) -> DomainState:
        return read_domain(DomainDocumentLocation(data=self.data)).state

    def run(self, command: str, status: int = ExitStatus.DONE) -> str:
        done = run_keystead_command(*shlex.split(command.removeprefix("keystead ")), cwd=self.folder)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def list_exposed_kinds(self) -> list[str]:
        command = f"status {self.incident} --not-exposed operator --json"
        return incident.Report(run_keystead_command(*command.split(), cwd=self.folder).stdout).kinds


@pytest.fixture
def host(tmp_path: Path, other_disk: Path) -> Iterator[Host]:
    (tmp_path / "backups").symlink_to(other_disk)
    with running_keystead(tmp_path / "keystead-data") as service:
        yield Host(service, tmp_path)


def test_a_repetition_finishes_after_a_kill_at_any_write_and_no_key_is_lost(host: Host) -> None:
    """One replacement is killed after each of its writes in turn. A key is created after each kill."""
    host.run("backup setup --to backups --recovery-key recovery.key")
    client, log = host.service.create_client(), host.folder / "writes"
    log.touch()
    ciphertexts: list[bytes] = []
    # Only the first runs have --yes: once the plan is stored, nothing is asked again.
    words = [sys.executable, KILLER, log, *host.replace_keys.split()]
    while (ended := subprocess.run(words, cwd=host.folder, capture_output=True, text=True, check=False)).returncode:
        assert ended.returncode == -signal.SIGKILL, log.read_text() + ended.stdout + ended.stderr
        write = log.read_text().splitlines()[-1]
        if write.endswith("/plan"):
            words.remove("--yes")
        wait_until(lambda: get_outcome(client.generate_random, NumberOfBytes=1) == "served")
        key = client.create_key()["KeyMetadata"]["KeyId"]
        ciphertexts.append(client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"])
        if write.startswith(("AddMember", "RemoveMember")):
            require_restorable(host, ciphertexts, f"restored-{len(ciphertexts)}")

    assert Counter(write.split()[0] for write in log.read_text().splitlines()) == {
        "AddMember": 2,
        "AddOperator": 4,
        "ReplaceQuorumRules": 1,
        "RemoveOperator": 4,
        "RemoveMember": 2,
        "file": 16,
        "restart": 3,
        "backup": 3,
        "destruction": 2,
        "trails": 1,
    }, log.read_text()
    assert {client.decrypt(CiphertextBlob=blob)["Plaintext"] for blob in ciphertexts} == {b"kept"}
    before, after = host.exposed, host.read_state()
    (person,) = before.operators_by_id.keys() & after.operators_by_id.keys()
    assert after.operators_by_id[person].name == "operator"
    assert sorted((entry.name, entry.permissions) for entry in after.operators) == sorted(
        (entry.name, entry.permissions) for entry in before.operators
    )
    assert list_operators_in_rules(after) == {person, *after.get_operators_with_permission(Permission.CARRY)}
    assert sorted(member.name for member in after.members) == [*read_module_list(host.data)] == ["module-3", "module-4"]
    assert after.domain_keys == before.domain_keys
    # The thief's copy still has the old sealing keys, so no receipt may say that they are gone.
    assert all(holder.may_still_exist for holder in after.holders)
    old_trails = {str(path.relative_to(host.data)) for path in host.data.glob("module-[12]/audit/1.log")}
    assert old_trails  # a module that has served no request has none
    with tarfile.open(*host.folder.glob("*-audit-trails.tar")) as trails:
        assert {*old_trails, "domain/genesis"} <= set(trails.getnames())
    assert not [*(host.data / "run/key-replacement").iterdir()]
    assert host.list_exposed_kinds()[0] == "domain-key"
    assert "nothing was changed" in host.run(host.replace_keys)
    assert host.read_state() == after


def require_restorable(host: Host, ciphertexts: list[bytes], name: str) -> None:
    """Restore the target as it is, without a new full backup, and require that all keys open."""
    restore = f"restore --from backups --recovery-key recovery.key --data {name} --dry-run --json"

    def count_opened_keys() -> int:
        printed = run_keystead_command(*restore.split(), cwd=host.folder)
        return json.loads(printed.stdout or "{}").get("opened_keys", 0)

    wait_until(lambda: count_opened_keys() == len(ciphertexts))


def test_each_refusal_changes_nothing_and_names_the_command_that_goes_on(host: Host) -> None:
    command = f"host replace-keys {host.incident} --key key"
    refusal = host.run(command, ExitStatus.REFUSED)
    assert "operators' keys (step 4) come first" in refusal
    (command,) = re.findall(r"never had it: (.*)", refusal)

    (setup,) = re.findall(r"keystead backup setup .*", host.run(command, ExitStatus.REFUSED))
    host.run(setup.replace("TARGET", "backups"))
    later = f"host replace-keys --exposed-at {datetime.now(UTC).isoformat()} --not-exposed operator --key key --yes"
    assert "recovery keys (step 3) come first" in host.run(later, ExitStatus.REFUSED)

    host.run("operator keygen stranger")
    refusal = host.run(f"{command} --key stranger --yes", ExitStatus.REFUSED)
    assert "stranger is not the key of a current operator" in refusal
    assert "operator" in host.run(refusal.partition("this lists: ")[2])

    question = host.run(command, ExitStatus.REFUSED)
    assert "module-1: replaced by module-3" in question
    assert host.read_state() == host.exposed
    assert read_module_list(host.data) == ("module-1", "module-2")

    (confirmed,) = re.findall(r"if the answer is yes, run: (.*)", question)
    spared = ("module-1", "module-2", "coordinator", "authentication", "identity")
    options = shlex.split(" --not-exposed ".join((confirmed, *spared)).partition("replace-keys")[2])
    run_twice(partial(run_keystead_command, cwd=host.folder), "host replace-keys", *options)
    (replaced,) = host.read_state().removed_operators
    assert host.exposed.operators_by_id[replaced].name == "cryptography"
    assert host.read_state().members == host.exposed.members


def test_each_region_takes_the_key_of_its_own_operator(tmp_path: Path, other_disk: Path) -> None:
    regions = ("--region", "us-east-1", "--region", "eu-west-1")
    with running_keystead(tmp_path / "keystead-data", *regions) as service:
        host = Host(service, tmp_path)
        further = DomainDocumentLocation(data=host.data / "regions/eu-west-1")
        host.run(f"backup setup --to {other_disk} --recovery-key recovery.key")
        spared = ("module-1", "module-2", "coordinator", "authentication", "identity")
        command = " --not-exposed ".join((host.replace_keys, *spared))
        refusal = host.run(command, ExitStatus.REFUSED)
        assert "no --key is that of an operator of eu-west-1" in refusal
        assert read_domain(further).state.domain.hex() in host.run(refusal.partition("this lists: ")[2])
        assert host.read_state() == host.exposed

        host.run(f"{command} --key {further.data}/operator/operator_key")
        assert host.read_state().removed_operators == read_domain(further).state.removed_operators != ()


def test_a_quorum_signs_elsewhere_and_a_stolen_plan_is_made_anew(host: Host) -> None:
    """A second theft copies the plan with its new keys, one of which has already joined the domain."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", host.folder / "cy"], check=True)
    host.run("domain request --sign-with key --yes add-operator cy cy.pub --permission govern")
    host.run("domain request --sign-with key --sign-with cy change-rules --keep --constitutional '2 of (operator, cy)'")
    host.run("backup setup --to backups --recovery-key recovery.key")
    (fingerprint,) = json.loads(host.run("backup list --json").partition("\nkeystead")[0])[-1]["recipients"]
    spared = ("operator", "cy", fingerprint, "module-1", "module-2", "authentication", "cryptography", "identity")
    options = " ".join(("--key key --yes", *(f"--not-exposed {name}" for name in spared)))

    command = f"host replace-keys {host.incident} {options}"
    (request,) = re.findall(r"operator sign (\S+)", host.run(command, ExitStatus.WAITING))
    host.run(f"operator sign {request} --key cy --yes")
    assert "change-rules.request" in host.run(f"{command} --signature {request}.sig", ExitStatus.WAITING)
    stolen = host.read_state().get_operators_with_permission(Permission.CARRY).keys()
    assert len(stolen) == 2

    host.run(f"host replace-keys --exposed-at {datetime.now(UTC).isoformat()} {options} --key cy")
    state = host.read_state()
    assert set(state.removed_operators) == stolen
    (coordinator,) = state.get_operators_with_permission(Permission.CARRY)
    assert coordinator in list_operators_in_rules(state)
