"""Disaster recovery with real processes: the recovery member gives the domain keys to new modules."""

import json
import shlex
import shutil
from pathlib import Path
from typing import Any

import pytest

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core.domain.state import DomainState, MemberRole, SealingKeyStatus
from keystead.core.protocols.coordination import RotationAction
from keystead.identifiers import ModuleId
from tests.acceptance.backup.ciphertexts import create_key_and_ciphertext, decrypt
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.faults.chaos import kill_process_tree
from tests.acceptance.service import (
    SHREDDABLE_POLICY,
    Service,
    call_extension_operation,
    read_status_json,
    run_keystead_command,
    running_keystead,
)
from tests.acceptance.service_processes import ServiceProcesses, running_services
from tests.backup_files import write_copy

pytestmark = [pytest.mark.slow]


class Operator:
    """The single operator of the domain, with access to the recovery member's medium."""

    def __init__(self, folder: Path, data: Path) -> None:
        self.folder = folder
        self.data = data
        (folder / "passphrase").write_text("six words that dice have chosen\n")

    def run_successfully(self, *arguments: object) -> str:
        """Return the output of a command, which must succeed."""
        ended = run_keystead_command(*map(str, arguments))
        assert ended.returncode == 0, (arguments, ended.stdout, ended.stderr)
        return ended.stdout

    def run_recovery_command(self, word: str, *arguments: object) -> Path:
        """Run a command of the recovery member, and return the file that it writes."""
        output = self.folder / f"recovery.{word}"
        medium = (self.folder / "medium", "--passphrase-file", self.folder / "passphrase")
        self.run_successfully("recovery", word, *medium, "--data", self.data, "--output", output, *arguments)
        return output

    def change(self, *words: object) -> None:
        """Request, sign and install a change."""
        key = self.data / "operator" / "operator_key"
        self.run_successfully("domain", "request", "--data", self.data, "--yes", "--sign-with", key, *words)

    def admit(self) -> None:
        """Create a recovery member and add it to the domain."""
        self.change("add-module", "recovery", f"file:{self.run_recovery_command('make')}", "--offline")

    def recover(self, number: int) -> list[str]:
        """Write, sign and install the next request of a recovery, and return the modules that join."""
        request = self.folder / f"{number}-recover.request"
        self.run_successfully("recovery", "begin", "--data", self.data, "--output", request)
        signed = run_keystead_command("operator", "sign", str(request), "--key", f"{self.data}/operator/operator_key")
        assert f"operator gather {request} {request}.sig" in signed.stderr
        gathered = run_keystead_command("operator", "gather", str(request), f"{request}.sig", "--data", str(self.data))
        assert f"recovery finish {request}.approved" in gathered.stderr
        assert "domain install" not in gathered.stderr
        medium = (self.folder / "medium", "--passphrase-file", self.folder / "passphrase")
        report = self.run_successfully(
            "recovery", "finish", f"{request}.approved", *medium, "--data", self.data, "--json"
        )
        modules: list[str] = json.loads(report)["modules"]
        return modules

    def read_state(self) -> DomainState:
        """Return the domain state that the documents prove."""
        return read_domain(DomainDocumentLocation(data=self.data)).state


def list_active_recovery_members(data: Path) -> list[dict[str, Any]]:
    """Return the findings of ``status`` about recovery members that are not offline."""
    return [found for found in read_status_json(data)["findings"] if found["code"] == "recovery-member-active"]


def destroy_host(service: Service) -> None:
    """Kill every process at once, and delete the host's data."""
    kill_process_tree(service)
    shutil.rmtree(service.data)


@pytest.mark.timeout(300)
@pytest.mark.soak  # test_documents.py and test_released_data.py also recover a domain
@pytest.mark.real_processes
def test_new_modules_on_new_hardware_serve_all_keys(tmp_path: Path) -> None:
    """With a backup that is unreadable by itself, the recovery member and a quorum.

    The domain demands an attribute that the new modules do not have yet, so that this takes three changes.
    """
    operator = Operator(tmp_path, tmp_path / "data")
    with running_keystead(operator.data) as service:
        operator.admit()
        assert (
            run_keystead_command("domain", "status", "--data", str(operator.data)).returncode == 0
        )  # nobody waits for it
        for module in ("module-1", "module-2", "recovery"):
            operator.change("set-attributes", module, "place=frankfurt")
        operator.change("demand-attributes", "modules", "place=frankfurt")
        key, ciphertext = create_key_and_ciphertext(service)
        backup = write_copy(operator.data, tmp_path)
        destroy_host(service)
    operator.data = tmp_path / "restored"
    operator.run_successfully("restore", *backup, "--data", operator.data)
    assert [operator.recover(number) for number in range(3)] == [[], [], ["module-3", "module-4"]]
    with running_keystead(operator.data) as service:
        assert decrypt(service, ciphertext) == b"before the loss"
        assert service.create_client().encrypt(KeyId=key, Plaintext=b"after it")["KeyId"].endswith(key)
        (step,) = (found["next_step"] for found in list_active_recovery_members(operator.data))
        operator.change(*shlex.split(step.partition(f"domain request --data {operator.data} ")[2]))
        assert not list_active_recovery_members(operator.data)
        assert run_keystead_command("domain", "status", "--data", str(operator.data)).returncode == 0
        state = operator.read_state()
        assert {one.name: one.role for one in state.members} == {
            "module-3": MemberRole.ACTIVE, "module-4": MemberRole.ACTIVE, "recovery": MemberRole.RECOVERY,
        }  # fmt: skip
        fates = {state.find_member(ModuleId(one.module)): one.fate for one in state.holders}
        assert (
            fates.pop(None) is SealingKeyStatus.OUTSTANDING
        )  # of the lost modules, whose sealing keys may still exist
        assert set(fates.values()) == {SealingKeyStatus.HOLDS}
        operator.change("add-domain-key")
        assert decrypt(service, ciphertext) == b"before the loss"


def fetch_shredding_status(roles: ServiceProcesses, key: str, operation: str = "DescribeShredding") -> str:
    """Return the shredding status of a key, or that after an operation."""
    roles.restart_front_end()
    answer = call_extension_operation(f"http://127.0.0.1:{roles.port}", roles.environment, operation, {"KeyId": key})
    return str(answer["ShreddingStatus"])


@pytest.mark.timeout(300)
@pytest.mark.real_processes("cryptography")
def test_shredding_waits_for_the_recovery_member(tmp_path: Path) -> None:
    """A dropped domain key is gone only after the recovery member has replaced its sealing key."""
    with running_services(tmp_path / "data", rotation_settle=0) as roles:
        operator, domain_operator = Operator(tmp_path, roles.data), DomainOperator(roles)
        domain_operator.set_min_retirement_time(0)
        operator.admit()
        key = roles.create_client().create_key(Policy=SHREDDABLE_POLICY)["KeyMetadata"]["KeyId"]
        assert fetch_shredding_status(roles, key, "ShredKey") == "SHRED_PENDING"
        domain_operator.send_command(RotationAction.BEGIN)
        domain_operator.wait_for_stage("retired")
        domain_operator.send_command(RotationAction.WAIVE_BACKUP)
        (old,) = domain_operator.read_rotation_status().old
        operator.change("drop-domain-key", old.hex())
        assert fetch_shredding_status(roles, key) == "SHRED_PENDING"
        operator.change("renew-holder", f"file:{operator.run_recovery_command('offer')}")
        assert fetch_shredding_status(roles, key) == "SHRED_PENDING"
        early = run_keystead_command("shred", "receipt", key, "--data", str(roles.data), "-o", str(tmp_path / "early"))
        assert (early.returncode, "the receipt says SHRED_PENDING" in early.stderr) == (6, True)
        operator.change("record-destruction", f"file:{operator.run_recovery_command('attest')}")
        assert fetch_shredding_status(roles, key) == "SHRED_COMPLETE"
        receipt = tmp_path / "shredded.receipt"
        operator.run_successfully("shred", "receipt", key, "--data", roles.data, "--output", receipt)
        verified = json.loads(operator.run_successfully("shred", "verify", receipt, "--json", "--data", roles.data))
        assert verified["outstanding"] == []
        assert any("recovery" in holder and "destroyed" in holder for holder in verified["holders"])
