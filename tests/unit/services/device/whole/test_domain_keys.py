"""Domain keys and customers' keys in PKCS #11 devices: modules use them and never have them. With SoftHSM."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pkcs11
import pytest

from keystead.backup.state import copy_mark
from keystead.core.domain.change_request import AddDomainKey, AddMember, RemoveMember, RenewSealingKey
from keystead.core.domain.offer import PROPOSED_SEALING_KEY_CODEC as OFFERS
from keystead.core.domain.offer import sign_offer
from keystead.core.domain.state import MemberRole, RootSlotKind
from keystead.core.keys.record import KeyRecord, apply_key_change
from keystead.core.protocols import device
from keystead.core.protocols.aws_json.extension import HAND_OVER_KEY_OPERATION, REKEY_OPERATION, SUSPEND_KEY_OPERATION
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.work import encode_request_frame, pack_requests_into_frame
from keystead.errors import (
    DeviceUnavailable,
    NotExportable,
    NotInDevice,
    NotTakenOver,
    PeerUnavailable,
    SealError,
    StateMismatch,
)
from keystead.identifiers import AccountId, KeyId, root_arn
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import derive_key_material
from keystead.primitives.wrapping import wrap_key_for_hsm
from keystead.services.security_module.vault import hsm_keys
from tests.simulators.copied_domain import SECRET_PLAINTEXT, CopiedDomain
from tests.simulators.devices import DeviceDomain, DeviceHost
from tests.simulators.modules import SHREDDABLE_POLICY, FrontEnd, ModuleDomain
from tests.simulators.soft_hsm import UnreliableHsm, make_tokens

CLASS = pkcs11.Attribute.CLASS
HSM_KEY_PARAMETERS = {"Origin": "AWS_CLOUDHSM", "CustomKeyStoreId": "hsm"}
GONE, BUSY, REFUSED = 0x32, 0x06, 0x70
"""CKR_DEVICE_REMOVED, CKR_FUNCTION_FAILED and CKR_MECHANISM_INVALID."""


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[UnreliableHsm, Path]]:
    """The PKCS #11 library, with a token for each module."""
    folder = tmp_path_factory.mktemp("hsm")
    with pytest.MonkeyPatch.context() as patch:
        for name, value in make_tokens(folder, "module-1", "module-2", "module-3").items():
            patch.setenv(name, value)
        yield UnreliableHsm(folder), folder


@pytest.fixture
def hsm(library: tuple[UnreliableHsm, Path]) -> Iterator[UnreliableHsm]:
    """The same, which works again afterwards."""
    yield library[0]
    library[0].recover()
    pkcs11.lib(library[0].library).finalize()


@pytest.fixture
def domain(hsm: UnreliableHsm, tmp_path: Path) -> DeviceDomain:
    """A domain of two modules with devices, which has a domain key."""
    domain = DeviceDomain(hsm.library, tmp_path)
    domain.install_domain_key()
    return domain


def test_a_domain_with_devices_survives_rotation_and_drop(domain: DeviceDomain) -> None:
    """Its keys are created, used, rewrapped, shredded and dropped like any others, and modules restart."""
    life = CopiedDomain(domain)
    life.shred()
    life.rotate()
    life.drop(life.old)
    assert life.read_shredding_status() == "SHRED_COMPLETE"
    for host in domain.hosts:
        host.start()
    life.begin_session()
    answer = life.execute("Decrypt", life.kept, CiphertextBlob=base64.b64encode(life.ciphertexts[life.kept]).decode())
    assert base64.b64decode(answer["Plaintext"]) == SECRET_PLAINTEXT
    assert {holder.slot for holder in domain.state.holders} == {RootSlotKind.PKCS11}


def mark_as_copy(host: DeviceHost, data: Path) -> None:
    """Make a host's device service that of a restored installation."""
    host.device.directory = data / "device-1"
    host.device.directory.mkdir()
    copy_mark.mark_as_restored(data)


def assert_not_taken_over(response: messages.Response) -> None:
    """Check that a module has refused because it is a copy."""
    assert isinstance(response, messages.ErrorResponse)
    assert response.number == NotTakenOver.number


def test_a_copy_offers_no_sealing_key_until_it_takes_over(domain: DeviceDomain, tmp_path: Path) -> None:
    mark_as_copy(domain.get_host(0), tmp_path)
    assert_not_taken_over(domain.hosts[0].call(messages.MakeOffer(b"")))
    domain.change(AddDomainKey())
    copy_mark.take_over(tmp_path)
    domain.change(RenewSealingKey(domain.collect_offers()[0]))


def test_a_copy_does_not_promise_a_renewal_that_the_original_has_offered(domain: DeviceDomain, tmp_path: Path) -> None:
    token = domain.propose(RenewSealingKey(domain.collect_offers()[0]))
    mark_as_copy(domain.get_host(0), tmp_path)
    assert_not_taken_over(domain.hosts[0].call(messages.PromiseSuccessor(token)))


def test_a_module_that_is_removed_in_a_copy_keeps_its_root_secret(domain: DeviceDomain, tmp_path: Path) -> None:
    removed = domain.get_host(1)
    mark_as_copy(removed, tmp_path)
    domain.change(RemoveMember(removed.member.id))
    before = removed.device.token.list_root_secrets()
    assert_not_taken_over(removed.call(messages.AttestDestruction()))
    assert removed.device.token.list_root_secrets() == before


def test_no_copy_of_disks_tokens_and_memory_opens_anything(domain: DeviceDomain) -> None:
    """Not even the memory of both modules, with their sealing keys. A domain in memory falls to the same attack."""
    life = CopiedDomain(domain)
    attacker = life.make_attacker()
    attacker.attack()
    assert attacker.sealing
    assert attacker.domain_keys == attacker.materials == {}
    assert not attacker.heads


def test_devices_derive_what_modules_derive(domain: DeviceDomain) -> None:
    """So records look the same, whoever sealed them."""
    key = bytes(range(32))
    host = domain.get_host(0)
    inside = host.module.identity.device
    assert inside is not None
    wrapped = inside.unwrap(wrap_key_for_hsm(inside.public_key, key), "key")
    for size in (32, 64):
        ours, theirs = bytearray(size), bytearray(size)
        derive_key_material(key, DomainSeparationLabel.SELF_TEST, b"context", ours)
        derive_key_material(wrapped, DomainSeparationLabel.SELF_TEST, b"context", theirs)
        assert ours == theirs


def test_a_module_with_a_device_joins_one_without_and_replaces_it(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """It gets the domain keys for its device. From then on, no module without a device can join."""
    domain = DeviceDomain(hsm.library, tmp_path, 1, in_memory=["module-1"])
    domain.install_domain_key()
    front_end = FrontEnd(domain)
    key = front_end.create()
    newcomer = DeviceHost("module-2", domain, 7)
    join(domain, newcomer)
    assert newcomer.module.is_in_service
    domain.change(AddDomainKey())
    refused = newcomer.call(messages.Propose(domain.make_approved_request(AddDomainKey())))
    assert isinstance(refused, messages.ErrorResponse)
    assert isinstance(refused.to_exception(), NotExportable)
    domain.change(RemoveMember(domain.hosts[0].module.identity.id))
    del domain.hosts[0]
    domain.change(AddDomainKey())
    assert domain.state.newest_key_id in newcomer.module.membership.installed_domain.keys
    records, front_end = front_end.records, FrontEnd(domain)
    assert front_end.call_successfully("DescribeKey", {"KeyId": key}, records[key])["KeyMetadata"]["KeyId"] == key
    domain.in_memory = ["module-3"]
    outsider = DeviceHost("module-3", domain, 8)
    for role in MemberRole:
        member = msgspec.structs.replace(outsider.member, role=role)
        answer = newcomer.call(messages.Propose(domain.make_approved_request(AddMember(member))))
        assert isinstance(answer, messages.ErrorResponse)
        assert isinstance(answer.to_exception(), StateMismatch)
        assert "module-3" in answer.detail


def join(domain: DeviceDomain, newcomer: DeviceHost) -> None:
    """Add a module to the domain; a member hands over the domain keys."""
    newcomer.pinned = domain.state.domain_id
    for version in range(domain.state.version + 1):
        delivery = (
            messages.Ingest(domain.tokens[version - 1], domain.promised[version - 1])
            if version
            else messages.AdoptGenesis(domain.genesis)
        )
        assert isinstance(newcomer.call(delivery), messages.DomainTokenInstalledResponse)
    domain.change(AddMember(newcomer.member))
    joined = newcomer.call(messages.Ingest(domain.tokens[-1], domain.promised[-1]))
    assert isinstance(joined, messages.DomainTokenInstalledResponse)
    exported = domain.hosts[0].call(messages.ExportRandomKey(joined.statement))
    assert isinstance(exported, messages.KeyForDomainTokenResponse), exported
    assert isinstance(newcomer.call(messages.ImportRandomKey(exported.sealed)), messages.DomainTokenInstalledResponse)
    domain.hosts.append(newcomer)


def test_a_device_gives_domain_keys_to_devices(domain: DeviceDomain) -> None:
    """Of a module that joins later."""
    join(domain, DeviceHost("module-3", domain, 9))
    assert domain.hosts[2].module.is_in_service
    domain.change(AddDomainKey())


def test_a_compromised_module_cannot_export_domain_keys(domain: DeviceDomain) -> None:
    """Neither to itself nor to anybody whom no quorum approved, nor as the renewed key of a member."""
    host = domain.get_host(0)
    opened = host.device.call(device.GenerateKeyRequest("key"))
    assert isinstance(opened, device.GenerateKeyResponse)
    stranger = host.device.call(device.WrapKeyRequest(opened.key, bytes(16)))
    assert isinstance(stranger, device.ErrorResponse)
    assert isinstance(stranger.to_exception(), NotExportable)
    identity = host.module.identity
    own_key = identity.sealing.public_key + bytes(384)
    offer = sign_offer(
        domain.state.domain, domain.hash, b"", 1, own_key, RootSlotKind.PKCS11, identity.id, identity.signing
    )
    answer = host.call(messages.Propose(domain.make_approved_request(RenewSealingKey(OFFERS.encode(offer)))))
    assert isinstance(answer, messages.ErrorResponse)
    assert "must not change the RSA key of its HSM" in answer.detail


def test_the_root_secret_is_not_wrapped(domain: DeviceDomain) -> None:
    """The connection ends instead."""
    host = domain.get_host(0)
    opened = host.device.call(device.OpenRootSecretRequest(1))
    assert isinstance(opened, device.KeyHandleResponse)
    with pytest.raises(PeerUnavailable):
        host.device.call(device.WrapKeyRequest(opened.key, host.module.identity.id))


def test_a_wrapped_key_of_another_device_is_refused(domain: DeviceDomain) -> None:
    """The session with the device goes on."""
    one, other = (domain.get_host(number).module.identity.device for number in (0, 1))
    assert one is not None
    assert other is not None
    with pytest.raises(SealError):
        one.unwrap(wrap_key_for_hsm(other.public_key, bytes(32)), "key").compute_hmac(b"")
    assert one.unwrap(wrap_key_for_hsm(one.public_key, bytes(32)), "key").compute_hmac(b"")


def test_without_its_device_a_module_leaves_the_service_and_returns(domain: DeviceDomain, hsm: UnreliableHsm) -> None:
    """The frame is not answered, so that the front end asks another module."""
    front_end = FrontEnd(domain)
    key = front_end.create()
    module = domain.hosts[0].module
    hsm.fail("C_SignInit", REFUSED, 2)
    item = front_end.make_work_item(
        "Encrypt", b'{"KeyId":"%s","Plaintext":"AAAA"}' % key.encode(), front_end.records[key]
    )
    with pytest.raises(AssertionError):
        front_end.submit(item)
    assert "MechanismInvalid" in module.device_problem
    assert not module.is_in_service
    with pytest.raises(DeviceUnavailable):
        module.require_ready_to_serve()
    module.probe_device()
    assert not module.is_in_service
    module.probe_device()
    assert module.is_in_service
    front_end.peer = front_end.connect(0)
    assert front_end.submit(item)[0].code == ""


def test_a_busy_or_restarted_device_is_not_noticed(domain: DeviceDomain, hsm: UnreliableHsm) -> None:
    """Requests take a moment longer."""
    front_end = FrontEnd(domain)
    for value in (BUSY, GONE):
        hsm.fail("C_SignInit", value)
        front_end.create()
    domain.get_host(0).device.close()
    front_end.create()
    assert domain.hosts[0].module.is_in_service


def test_closed_domain_keys_leave_the_device(domain: DeviceDomain) -> None:
    """Only the domain tokens have them then, wrapped."""
    host = domain.get_host(0)
    opened = host.device.call(device.GenerateKeyRequest("key"))
    assert isinstance(opened, device.GenerateKeyResponse)
    before = count_secrets(host)
    assert host.device.call(device.ReleaseKeyHandleRequest(opened.key)) == device.SuccessResponse()
    assert count_secrets(host) == before - 1
    host.device.close()
    assert count_secrets(host) == 1


@pytest.mark.slow
def test_a_key_that_cannot_be_wrapped_is_removed_from_the_device(
    domain: DeviceDomain, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The module does not know its number, and could not close it."""

    def refuse(*_: object) -> bytes:
        raise DeviceUnavailable("the device refuses")

    host = domain.get_host(0)
    before = count_secrets(host)
    monkeypatch.setattr(host.device.token, "wrap", refuse)
    assert isinstance(host.device.call(device.GenerateKeyRequest("key")), device.ErrorResponse)
    assert count_secrets(host) == before


def count_secrets(host: DeviceHost) -> int:
    """Return the number of secrets that are in a module's device now."""
    session = host.device.token._ensure_session()  # noqa: SLF001 - others do not see its objects
    return len(list(session.get_objects({pkcs11.Attribute.CLASS: pkcs11.ObjectClass.SECRET_KEY})))


def list_secret_labels(library: str, module: str) -> set[str]:
    """Return the labels of the secrets that are in the device of a module now."""
    with pkcs11.lib(library).get_token(token_label=module).open() as session:
        return {key[pkcs11.Attribute.LABEL] for key in session.get_objects({CLASS: pkcs11.ObjectClass.SECRET_KEY})}


def rewrap(domain: DeviceDomain, front_end: FrontEnd, key: KeyId) -> KeyRecord:
    """Have the first module rewrap a key under the newest domain key, and return the record."""
    change = domain.rewrap_record(front_end.records[key]).change
    assert change is not None
    front_end.records[key] = apply_key_change(front_end.records[key], change)
    return front_end.records[key]


def test_customers_keys_can_be_in_devices_alone(domain: DeviceDomain, hsm: UnreliableHsm) -> None:
    """Each device has them under their id. They stay usable when the domain key is rotated, and connections end."""
    front_end = FrontEnd(domain)
    key = front_end.create(**HSM_KEY_PARAMETERS)
    described = front_end.call_successfully("DescribeKey", {"KeyId": key}, front_end.records[key])["KeyMetadata"]
    assert (described["Origin"], described["CustomKeyStoreId"]) == ("AWS_CLOUDHSM", "hsm")
    asked = {"KeyId": key, "Plaintext": "AAAA"}
    ciphertext = front_end.call_successfully("Encrypt", asked, front_end.records[key])["CiphertextBlob"]
    domain.change(AddDomainKey())
    assert key not in list_secret_labels(hsm.library, "module-1")
    record = rewrap(domain, front_end, key)
    for number, host in enumerate(domain.hosts):
        for _ in range(2):
            answer = FrontEnd(domain, number).call_successfully("Decrypt", {"CiphertextBlob": ciphertext}, record)
            assert answer["Plaintext"] == "AAAA"
            domain.get_host(number).device.close()
        assert host.module.is_in_service
        assert FrontEnd(domain, number).call_successfully("Encrypt", asked, record)
        assert key in list_secret_labels(hsm.library, host.name)


def test_customers_keys_in_devices_are_rotated(domain: DeviceDomain) -> None:
    """Older material still decrypts, at every module and under a new domain key."""
    front_end = FrontEnd(domain)
    key = front_end.create(**HSM_KEY_PARAMETERS)
    asked = {"KeyId": key, "Plaintext": "AAAA"}
    older = front_end.call_successfully("Encrypt", asked, front_end.records[key])["CiphertextBlob"]
    front_end.call_successfully("RotateKeyOnDemand", {"KeyId": key}, front_end.records[key])
    newer = front_end.call_successfully("Encrypt", asked, front_end.records[key])["CiphertextBlob"]
    front_end.submit_one("EnableKeyRotation", b'{"KeyId":"%s"}' % key.encode(), front_end.records[key])
    domain.change(AddDomainKey())
    record = rewrap(domain, front_end, key)
    reader = FrontEnd(domain, 1)
    assert reader.call_successfully("GetKeyRotationStatus", {"KeyId": key}, record)["KeyRotationEnabled"]
    opened = [reader.call_successfully("Decrypt", {"CiphertextBlob": one}, record) for one in (older, newer)]
    assert [one["Plaintext"] for one in opened] == ["AAAA", "AAAA"]
    newest = reader.call_successfully("DescribeKey", {"KeyId": key}, record)["KeyMetadata"]["CurrentKeyMaterialId"]
    assert [one["KeyMaterialId"] == newest for one in opened] == [False, True]


def test_data_of_a_key_in_devices_moves_to_a_new_one_there(domain: DeviceDomain) -> None:
    """One request generates it, and encrypts under it. The other module decrypts."""
    front_end = FrontEnd(domain)
    allowed = {"Effect": "Allow", "Principal": "*", "Action": ["kms:*", "keystead:ReKey"], "Resource": "*"}
    old = front_end.create(**HSM_KEY_PARAMETERS, Policy=json.dumps({"Statement": allowed}))
    sealed = front_end.call_successfully("Encrypt", {"KeyId": old, "Plaintext": "AAAA"}, front_end.records[old])[
        "CiphertextBlob"
    ]
    moved = front_end.call_successfully(
        REKEY_OPERATION, {"CiphertextBlob": sealed, "NewKeyId": "alias/new"}, front_end.records[old]
    )
    record, reader = front_end.records[moved["NewKeyId"].rpartition("/")[2]], FrontEnd(domain, 1)
    assert (
        reader.call_successfully("Decrypt", {"CiphertextBlob": moved["CiphertextBlob"]}, record)["Plaintext"] == "AAAA"
    )
    described = reader.call_successfully("DescribeKey", {"KeyId": moved["NewKeyId"]}, record)["KeyMetadata"]
    assert described["CustomKeyStoreId"] == "hsm"


def test_the_number_of_open_keys_in_a_device_is_limited(
    domain: DeviceDomain, hsm: UnreliableHsm, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The one that was used least recently is closed, and opens again when it is needed."""
    monkeypatch.setattr(hsm_keys, "MAX_OPEN_KEYS", 1)
    front_end = FrontEnd(domain)
    keys = {front_end.create(**HSM_KEY_PARAMETERS) for _ in range(2)}
    for key in (*keys, *keys):
        assert front_end.call_successfully("Encrypt", {"KeyId": key, "Plaintext": "AAAA"}, front_end.records[key])
        assert keys & list_secret_labels(hsm.library, "module-1") == {key}


def test_an_account_with_many_keys_evicts_only_its_own(
    domain: DeviceDomain, hsm: UnreliableHsm, monkeypatch: pytest.MonkeyPatch
) -> None:
    """However many keys it uses, those of others stay open."""
    monkeypatch.setattr(hsm_keys, "MAX_OPEN_KEYS", 3)
    front_end = FrontEnd(domain)
    other = {"account": "444455556666", "principal": root_arn(AccountId("444455556666"))}
    created = front_end.submit_one("CreateKey", json.dumps(HSM_KEY_PARAMETERS).encode(), **other)
    rare = KeyId(json.loads(bytes(created.body))["KeyMetadata"]["KeyId"])
    body = json.dumps({"KeyId": rare, "Plaintext": "AAAA"}).encode()
    assert not front_end.submit_one("Encrypt", body, front_end.records[rare], **other).code
    keys = [front_end.create(**HSM_KEY_PARAMETERS) for _ in range(4)]
    for key in (*keys, *keys):
        assert front_end.call_successfully("Encrypt", {"KeyId": key, "Plaintext": "AAAA"}, front_end.records[key])
        assert rare in list_secret_labels(hsm.library, "module-1")
    assert len({rare, *keys} & list_secret_labels(hsm.library, "module-1")) == 3


def test_a_module_that_joins_gets_customers_keys_with_the_next_rotation(domain: DeviceDomain) -> None:
    """Until then it refuses the whole frame, so that the front end asks another module, and stays in service."""
    front_end = FrontEnd(domain)
    key = front_end.create(**HSM_KEY_PARAMETERS)
    join(domain, DeviceHost("module-3", domain, 9))
    newcomer = FrontEnd(domain, 2)
    newcomer.announce_written_metadata(front_end.records[key].head)
    body = b'{"KeyId":"%s","Plaintext":"AAAA"}' % key.encode()
    work = pack_requests_into_frame(
        [(newcomer.make_work_item("Encrypt", body, front_end.records[key]), newcomer.voucher.operator_key_token)]
    )
    refused = newcomer.peer.exchange(newcomer.peer.connection.seal_request(encode_request_frame(work)))
    assert isinstance(refused, messages.ErrorResponse)
    assert isinstance(refused.to_exception(), NotInDevice)
    assert domain.hosts[2].module.is_in_service
    domain.change(AddDomainKey())
    assert FrontEnd(domain, 2).submit_one("Encrypt", body, rewrap(domain, front_end, key)).code == ""


def test_the_material_of_keys_in_devices_cannot_be_taken_out(domain: DeviceDomain) -> None:
    """Their material cannot be taken away."""
    front_end = FrontEnd(domain)
    key = front_end.create(**HSM_KEY_PARAMETERS, Policy=SHREDDABLE_POLICY)
    public = base64.b64encode(bytes(400)).decode()
    for operation, members in ((SUSPEND_KEY_OPERATION, {"PublicKey": public}), (HAND_OVER_KEY_OPERATION, {})):
        outcome = front_end.submit_one(
            operation, json.dumps({"KeyId": key, **members}).encode(), front_end.records[key]
        )
        assert outcome.code == "UnsupportedOperationException", operation


def test_customers_keys_need_devices_at_every_module() -> None:
    """The error says so, as for any custom key store that does not exist."""
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    outcome = front_end.submit_one("CreateKey", json.dumps(HSM_KEY_PARAMETERS).encode())
    assert outcome.code == "CustomKeyStoreNotFoundException"
    external = {**HSM_KEY_PARAMETERS, "Origin": "EXTERNAL_KEY_STORE", "XksKeyId": "a"}
    assert front_end.submit_one("CreateKey", json.dumps(external).encode()).code == "ValidationException"
