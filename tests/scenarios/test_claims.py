"""Hardware security modules rotate a domain key, leave one customer's key behind, and drop the old domain key.

One run serves all tests. Each of two modules has a token of SoftHSM 2, and all keys are there: no process ever has the
domain keys or customers' keys. Customers create and use keys over the API, shred one, and name new material for
another. Meanwhile one device is lost, both modules restart, and each device is busy for a while.

Each test checks one thing that the system must do, against what was observed on the way.
"""

import asyncio
import json
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any
from urllib.error import HTTPError

import pytest
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from keystead.core.domain.change_request import RetireDomainKey
from keystead.core.domain.state import DomainKeyStatus, DomainState, RootSlotKind
from keystead.core.protocols.coordination import DomainStatus, RotationAction, RotationStatus
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import DropDenied, Refusal
from keystead.host.config.schema import CoordinatorConfiguration, DeviceConfiguration
from keystead.host.service_names import format_device_service_name
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork
from tests.acceptance.domain_operator import MODULES, DomainOperator
from tests.acceptance.service import (
    SHREDDABLE_POLICY,
    Service,
    call_extension_operation,
    modify_repository,
    query_repository,
    running_keystead,
)
from tests.acceptance.service_processes import reconfigure
from tests.simulators.soft_hsm import UnreliableHsm, configure_hardware_modules

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.xdist_group("claims")]

SECRET = b"attack at dawn"
HSM_KEY_PARAMETERS = {"Origin": "AWS_CLOUDHSM", "CustomKeyStoreId": "hsm"}
ACTIVE_KEY_COUNT = 2
"""Keys that customers use at every moment."""
OLD_RECORD_MOMENTS = ("moved", "retired", "dropped", "restarted")
"""Moments at which an old record is tried, each time that of another key: front ends cache records for a second."""
ALIAS_NAME = "alias/payments"
REJECTION_ERRORS = {"Encrypt": "KMSInternalException", "Decrypt": "KMSInternalException"}
NO_ERRORS = {"Encrypt": "", "Decrypt": ""}
KEY_TOKENS_QUERY = "SELECT token FROM key_tokens WHERE key_id = ?"
MESSAGE_KEY_BYTES = 32
"""Bytes of an AES-256 key."""


@dataclass(frozen=True)
class RecordCopy:
    """A copy of one key's record in the repository, to write back later."""

    head: tuple[bytes, bytes, bytes]
    tokens: tuple[tuple[bytes, bytes, int], ...]


@dataclass(frozen=True)
class Moment:
    """What was observed at one moment."""

    domain: DomainState
    rotation: RotationStatus
    installation: DomainStatus
    homes: dict[str, set[bytes]]
    """For each key, the domain keys that its tokens say they rest under."""
    decrypted: set[bytes]
    """The content of what the keys encrypted in the beginning."""


@dataclass
class Observations:
    """The service, and what was observed on the way."""

    service: Service
    domain_operator: DomainOperator
    hsms: dict[str, UnreliableHsm]
    keys: list[str] = field(default_factory=list)
    untried: list[str] = field(default_factory=list)
    """Keys whose old records are still to be tried. Nobody uses them before."""
    blobs: dict[str, bytes] = field(default_factory=dict)
    marked: str = ""
    copies: dict[str, RecordCopy] = field(default_factory=dict)
    """Of every key, as its record was in the beginning."""
    at: dict[str, Moment] = field(default_factory=dict)
    tried: dict[str, dict[str, str]] = field(default_factory=dict)
    """At each moment, the error of requests with a key whose record is under the old domain key, or nothing."""
    denied: list[str] = field(default_factory=list)
    named: list[dict[str, Any]] = field(default_factory=list)
    """Answers to requests to encrypt: without a name for the material, and with a new one."""
    not_designated: dict[str, Any] = field(default_factory=dict)
    """The error of a request to encrypt under older material."""

    def observe(self, moment: str) -> None:
        """Record the moment. Clients retry as SDKs do."""
        homes: dict[str, set[bytes]] = {}
        for key, token in query_repository(self.service.data, "SELECT key_id, token FROM key_tokens"):
            homes.setdefault(key, set()).add(read_domain_key_id(token))
        client = self.service.create_client(retries={"mode": "standard", "total_max_attempts": 8})
        self.at[moment] = Moment(
            self.domain_operator.state,
            self.domain_operator.read_rotation_status(),
            self.domain_operator.read_installation_status(),
            homes,
            {client.decrypt(CiphertextBlob=self.blobs[key])["Plaintext"] for key in self.keys},
        )

    def try_old_record(self, moment: str) -> None:
        """Observe the moment, and use a key with its original record, which is genuine."""
        self.observe(moment)
        key = self.untried.pop()
        present = self._read_record(key)
        self._write_record(key, self.copies[key])
        try:
            self.tried[moment] = self._try_encrypt_and_decrypt(key)
        finally:
            self._write_record(key, present)
        self.keys.append(key)

    def _try_encrypt_and_decrypt(self, key: str) -> dict[str, str]:
        client = self.service.create_client(retries={"total_max_attempts": 1})
        errors = dict(NO_ERRORS)
        for operation, send in (
            ("Encrypt", lambda: client.encrypt(KeyId=key, Plaintext=SECRET)),
            ("Decrypt", lambda: client.decrypt(CiphertextBlob=self.blobs[key])),
        ):
            try:
                send()
            except ClientError as error:
                errors[operation] = error.response["Error"]["Code"]
        return errors

    def copy_records(self) -> None:
        """Copy the records of all keys."""
        self.copies = {key: self._read_record(key) for key in (*self.keys, *self.untried)}

    def _read_record(self, key: str) -> RecordCopy:
        (head,) = query_repository(
            self.service.data, "SELECT head, head_hash, head_domain_key FROM keys WHERE key_id = ?", key
        )
        tokens = query_repository(
            self.service.data, "SELECT token, domain_key, version FROM key_tokens WHERE key_id = ?", key
        )
        return RecordCopy(head, tuple(tokens))

    def _write_record(self, key: str, copy: RecordCopy) -> None:
        """Write a record directly into the database, as an attacker with write access can."""
        set_head = "UPDATE keys SET head = ?, head_hash = ?, head_domain_key = ? WHERE key_id = ?"
        set_token = "UPDATE key_tokens SET token = ?, domain_key = ? WHERE version = ? AND key_id = ?"
        modify_repository(
            self.service.data, (set_head, (*copy.head, key)), *((set_token, (*token, key)) for token in copy.tokens)
        )

    def call(self, operation: str, **members: Any) -> dict[str, Any]:
        """Return the answer to a Keystead operation that AWS clients do not have."""
        return call_extension_operation(self.service.endpoint, self.service.environment, operation, members)

    def expect_refusal(self, ask: Callable[[], None]) -> None:
        """Record the error with which a change of the domain is refused."""
        with pytest.raises(Refusal) as denied:
            ask()
        self.denied.append(f"{type(denied.value).__name__}: {denied.value}")

    def restart(self, role: str) -> None:
        """Kill a role, which the service starts again."""
        process = self.service.find_process(role)
        process.kill()
        process.wait()

    def set_rotation_settle_time(self, seconds: int) -> None:
        """Restart the coordinator, and have it use former domain keys for so long."""
        reconfigure(self._get_configuration_path("coordinator"), CoordinatorConfiguration, rotation_settle=seconds)
        self.restart("coordinator")

    def use_token(self, module: str, token: str) -> None:
        """Configure the token in which a module has its keys, for the next start of its device service."""
        reconfigure(self._get_configuration_path(format_device_service_name(module)), DeviceConfiguration, token=token)

    def _get_configuration_path(self, role: str) -> Any:
        return self.service.data / "run" / f"{role}.toml"

    def wait_until_all_serve(self) -> None:
        """Return once every module reports that it can use its keys."""
        network, run = UnixNetwork(), self.service.data / "run"
        for module in MODULES:
            address = f"unix:{run}/{module}.monitoring.sock"
            self.domain_operator.wait_until(lambda at=address: not asyncio.run(read_report(network, at)).problem)

    def read_log_events(self, role: str, event: str) -> list[dict[str, Any]]:
        """Return what a role has logged as this event."""
        lines = (self.service.data / "logs" / f"{role}.log").read_text().splitlines()
        logged = [json.loads(line) for line in lines if line.startswith("{")]
        return [line for line in logged if line["event"] == event]

    @property
    def old_domain_key(self) -> bytes:
        """The domain key before the rotation."""
        return self.at["beginning"].domain.newest_key_id

    @property
    def new_domain_key(self) -> bytes:
        """The domain key that the rotation added."""
        return self.at["moved"].domain.newest_key_id


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Observations]:
    """Run everything once."""
    folder = tmp_path_factory.mktemp("keystead")
    hsms = {name: UnreliableHsm(tmp_path_factory.mktemp(name)) for name in MODULES}
    options, environment = configure_hardware_modules(folder, {name: hsm.library for name, hsm in hsms.items()})
    with running_keystead(folder / "data", *options, environment=environment) as service:
        run = Observations(service, DomainOperator(service), hsms)
        run.set_rotation_settle_time(3600)
        _create_keys(run)
        _rewrap(run)
        _retire(run)
        _drop(run)
        _name_material(run)
        _restart_modules(run)
        _keep_devices_busy(run)
        yield run


def _create_keys(run: Observations) -> None:
    client = run.service.create_client()
    for _ in range(ACTIVE_KEY_COUNT + len(OLD_RECORD_MOMENTS) + 1):
        key = client.create_key(Policy=SHREDDABLE_POLICY, **HSM_KEY_PARAMETERS)["KeyMetadata"]["KeyId"]
        run.untried.append(key)
        run.blobs[key] = client.encrypt(KeyId=key, Plaintext=SECRET)["CiphertextBlob"]
    run.marked = run.untried.pop()
    run.call("ShredKey", KeyId=run.marked)
    run.keys = [run.untried.pop() for _ in range(ACTIVE_KEY_COUNT)]
    client.create_alias(AliasName=ALIAS_NAME, TargetKeyId=run.keys[0])
    run.domain_operator.wait_for_stage("")
    run.domain_operator.set_min_retirement_time(0)
    run.copy_records()
    run.observe("beginning")


def _rewrap(run: Observations) -> None:
    """Begin the rotation while the second module has lost its device, and give that back later."""
    lacking = MODULES[1]
    run.use_token(lacking, "lost")
    run.restart(format_device_service_name(lacking))
    run.domain_operator.send_command(RotationAction.BEGIN)
    run.domain_operator.wait_for_stage("planned")
    run.domain_operator.wait_until(
        lambda: any(module.trouble for module in run.domain_operator.read_installation_status().modules)
    )
    run.observe("waiting")
    run.use_token(lacking, lacking)
    run.domain_operator.wait_for_stage("resealed")
    run.wait_until_all_serve()
    run.try_old_record("moved")
    run.expect_refusal(lambda: run.domain_operator.change(RetireDomainKey(run.new_domain_key)))
    run.expect_refusal(lambda: run.domain_operator.drop(run.old_domain_key))


def _retire(run: Observations) -> None:
    run.set_rotation_settle_time(0)
    run.domain_operator.wait_for_stage("retired")
    run.try_old_record("retired")

    def are_counted() -> bool:
        counts = run.domain_operator.read_rotation_status().counts
        used = {one.domain_key for one in counts if one.operations}
        return {run.old_domain_key, run.new_domain_key} <= used and any(
            one.domain_key == run.old_domain_key and one.refusals for one in counts
        )

    run.domain_operator.wait_until(are_counted)
    run.observe("refused")
    run.expect_refusal(lambda: run.domain_operator.drop(run.old_domain_key))
    run.domain_operator.send_command(RotationAction.WAIVE_BACKUP)


def _drop(run: Observations) -> None:
    run.domain_operator.wait_until(lambda: not run.domain_operator.read_rotation_status().obstacles)
    run.domain_operator.drop(run.old_domain_key)
    run.domain_operator.wait_for_stage("dropped")
    run.try_old_record("dropped")


def _name_material(run: Observations) -> None:
    """Ask to encrypt under material that does not exist yet, then under what was there before."""
    asked = {"KeyId": ALIAS_NAME, "Plaintext": b64encode(SECRET).decode()}
    first = run.call("Encrypt", **asked)
    named = {"KeyMaterialId": "second", "CurrentKeyMaterialId": first["KeyMaterialId"]}
    run.named = [first, run.call("Encrypt", **asked, **named)]
    with pytest.raises(HTTPError) as refused:
        run.call("Encrypt", **asked, KeyMaterialId=first["KeyMaterialId"])
    run.not_designated = json.loads(refused.value.read())


def _restart_modules(run: Observations) -> None:
    for module in MODULES:
        run.restart(module)
    run.wait_until_all_serve()
    run.try_old_record("restarted")


def _keep_devices_busy(run: Observations) -> None:
    """One after the other, so that each module serves alone for a while."""
    for module in MODULES:
        device = run.service.find_process(format_device_service_name(module))
        device.suspend()
        try:
            run.observe(f"{module} busy")
        finally:
            device.resume()
        run.wait_until_all_serve()


def test_every_module_is_a_hardware_security_module(run: Observations) -> None:
    """From the genesis on, with the root secrets and domain keys in the devices."""
    for moment in run.at.values():
        assert {member.name for member in moment.domain.members} == {*MODULES}
        assert all(member.slot is RootSlotKind.PKCS11 and member.hsm_rsa_modulus for member in moment.domain.members)


def test_the_devices_generate_all_keys_and_each_has_every_customers_key_under_its_id(run: Observations) -> None:
    """Domain keys have their own ids there, and each device generates the root secrets of its module."""
    first, second = run.hsms.values()
    assert {
        run.old_domain_key.hex(),
        run.new_domain_key.hex(),
        *run.keys,
        run.marked,
    } <= first.generated_labels | second.generated_labels
    for hsm in (first, second):
        assert any(label.startswith("keystead-") for label in hsm.generated_labels)
        assert {*run.keys} <= hsm.unwrapped_labels


def test_modules_decrypt_with_aes_256(run: Observations) -> None:
    """A device computes the AES key of a ciphertext, and a commitment to it, from the customer's key."""
    key = run.keys[0]
    blob = CiphertextBlob.decode(run.blobs[key])
    before = {name: len(hsm.computed_macs) for name, hsm in run.hsms.items()}
    answer = run.service.create_client().decrypt(CiphertextBlob=run.blobs[key])
    computed = [code for name, hsm in run.hsms.items() for code in hsm.computed_macs[before[name] :]]
    (message_key,) = {code[:MESSAGE_KEY_BYTES] for code in computed if blob.sealed.endswith(code[MESSAGE_KEY_BYTES:])}
    sealed = blob.sealed[:-MESSAGE_KEY_BYTES]
    assert AESGCM(message_key).decrypt(bytes(12), sealed, blob.build_aad({})) == answer["Plaintext"] == SECRET


def test_rotation_begins_with_a_change_that_adds_a_domain_key(run: Observations) -> None:
    """The domain then has two domain keys, the old and a new one."""
    assert [entry.id for entry in run.at["beginning"].domain.domain_keys] == [run.old_domain_key]
    assert [entry.id for entry in run.at["moved"].domain.domain_keys] == [run.old_domain_key, run.new_domain_key]
    assert run.new_domain_key != run.old_domain_key


def test_no_customers_key_moves_before_every_module_has_the_new_domain_key(run: Observations) -> None:
    """While one of the two modules lacks its device, all records stay under the old domain key."""
    waiting = run.at["waiting"]
    assert (waiting.rotation.stage, waiting.rotation.done) == ("planned", 0)
    assert all(homes == {run.old_domain_key} for homes in waiting.homes.values())


def test_rotation_continues_when_a_module_can_install_the_new_domain_key(run: Observations) -> None:
    """The coordinator reports which module fails to, and retries until it has."""
    waiting = run.at["waiting"].installation
    (failing,) = [module for module in waiting.modules if module.trouble]
    assert (failing.name, failing.waited_for, failing.installed) == (MODULES[1], True, False)
    assert waiting.begun is not None
    assert failing.since is not None
    assert failing.since >= waiting.begun
    moved = run.at["moved"]
    assert moved.rotation.stage == "resealed"
    assert moved.installation.version == waiting.in_flight
    assert not any(module.trouble for module in moved.installation.modules)


def test_rotation_covers_every_key_under_the_old_domain_key(run: Observations) -> None:
    """Each is either rewrapped or found to be marked for shredding."""
    before = {key for key, homes in run.at["beginning"].homes.items() if homes == {run.old_domain_key}}
    assert before == {*run.keys, run.marked}
    assert run.at["moved"].rotation.done == len(before)


def test_a_module_rewraps_from_the_old_domain_key_to_the_new_one(run: Observations) -> None:
    """The repository stores the result. Modules use both domain keys meanwhile, and count operations under each."""
    for key in run.keys:
        assert run.at["beginning"].homes[key] == {run.old_domain_key}
        assert run.at["moved"].homes[key] == {run.new_domain_key}
    counts = {one.domain_key: one for one in run.at["refused"].rotation.counts}
    assert counts[run.old_domain_key].operations > 0
    assert counts[run.new_domain_key].operations > 0


def test_a_key_marked_for_shredding_is_not_rewrapped(run: Observations) -> None:
    """It stays under the old domain key, and does not keep the rotation from finishing."""
    moved = run.at["moved"]
    assert moved.homes[run.marked] == {run.old_domain_key}
    assert (moved.rotation.left_behind, moved.rotation.left) == (1, 0)


def test_customers_decrypt_at_every_moment(run: Observations) -> None:
    """Also while a device is lost, or does not answer."""
    busy = {f"{module} busy" for module in MODULES}
    assert set(run.at) == {"beginning", "waiting", "refused", *OLD_RECORD_MOMENTS} | busy
    assert all(moment.decrypted == {SECRET} for moment in run.at.values())


def test_a_retired_domain_key_neither_encrypts_nor_decrypts(run: Observations) -> None:
    """Modules refuse keys under it, and the repository accepts no new ones. New keys are under the new domain key."""
    assert (run.tried["moved"], run.tried["retired"]) == (NO_ERRORS, REJECTION_ERRORS)
    counts = {one.domain_key: one.refusals for one in run.at["refused"].rotation.counts}
    assert counts[run.old_domain_key] > 0
    assert counts[run.new_domain_key] == 0
    entries = {entry.id: entry for entry in run.at["retired"].domain.domain_keys}
    assert entries[run.old_domain_key].added_version < entries[run.new_domain_key].added_version
    assert entries[run.old_domain_key].status is DomainKeyStatus.RETIRED
    client = run.service.create_client()
    created = client.create_key()["KeyMetadata"]["KeyId"]
    (home,) = {read_domain_key_id(token) for (token,) in query_repository(run.service.data, KEY_TOKENS_QUERY, created)}
    assert home == run.new_domain_key
    blob = client.encrypt(KeyId=created, Plaintext=SECRET)["CiphertextBlob"]
    assert client.decrypt(CiphertextBlob=blob)["Plaintext"] == SECRET
    assert query_repository(run.service.data, "SELECT writable FROM domain_keys WHERE id = ?", run.old_domain_key) == [
        (0,)
    ]


def test_a_domain_key_in_use_can_be_neither_retired_nor_dropped(run: Observations) -> None:
    """The newest cannot be retired.

    The old one can be dropped only once it is retired, and with a backup or a waiver.
    """
    newest, active, retired = run.denied
    assert newest.startswith("StateMismatch")
    assert active.startswith(("StateMismatch", "DropDenied"))
    assert retired.startswith(f"{DropDenied.__name__}: there is no backup")


def test_a_second_change_drops_the_old_domain_key(run: Observations) -> None:
    """It has a domain token of its own, and follows once the rotation is complete."""
    moved, retired, dropped = (run.at[moment].domain for moment in ("moved", "retired", "dropped"))
    assert dropped.version > retired.version > moved.version
    assert [entry.id for entry in dropped.domain_keys] == [run.new_domain_key]
    assert [one.id for one in dropped.dropped] == [run.old_domain_key]


def test_a_module_that_installs_the_drop_loses_the_old_domain_key(run: Observations) -> None:
    """It had both before. It refuses records that it opened then, also after a restart."""
    assert run.tried == {
        "moved": NO_ERRORS,
        "retired": REJECTION_ERRORS,
        "dropped": REJECTION_ERRORS,
        "restarted": REJECTION_ERRORS,
    }
    retired, dropped = (run.at[moment].domain.version for moment in ("retired", "dropped"))
    for module in MODULES:
        held = {event["version"]: event["keys"] for event in run.read_log_events(module, "domain installed")}
        assert (held[retired], held[dropped]) == (2, 1)


def test_shredding_is_complete_once_the_domain_key_is_dropped(run: Observations) -> None:
    """DescribeShredding reports it."""
    assert run.call("DescribeShredding", KeyId=run.marked)["ShreddingStatus"] == "SHRED_COMPLETE"


def test_a_request_names_new_key_material_and_the_older_is_not_designated_to_encrypt(run: Observations) -> None:
    """After the whole rotation, on a key that was moved. Both ciphertexts open."""
    first, second = run.named
    assert (second["KeyId"], second["KeyMaterialId"]) == (first["KeyId"], "second")
    assert run.not_designated["__type"] == "KeyMaterialSupersededException"
    assert "The current key material is second" in run.not_designated["message"]
    client = run.service.create_client()
    opened = [client.decrypt(CiphertextBlob=b64decode(one["CiphertextBlob"])) for one in run.named]
    assert [one["Plaintext"] for one in opened] == [SECRET, SECRET]
    assert opened[0]["KeyMaterialId"] == first["KeyMaterialId"]


def test_a_module_without_its_device_leaves_the_service_until_it_answers(run: Observations) -> None:
    """It notices as soon as it is asked for something."""
    failures = [failure["reason"] for failure in run.read_log_events(MODULES[1], "device failed")]
    assert any("no device service listens" in reason for reason in failures)
    assert run.read_log_events(MODULES[1], "device answers")
