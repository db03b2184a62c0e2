"""Imported key material: any module accepts parameters that another one issued, until they expire."""

import hmac
import json
from base64 import b64decode, b64encode
from itertools import cycle
from typing import Any

import pytest
from cryptography.hazmat.asn1 import Null, encode_der, sequence
from cryptography.hazmat.primitives.asymmetric.rsa import generate_private_key
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.x509 import ObjectIdentifier

from keystead.core.domain.change_request import AddDomainKey, RetireDomainKey
from keystead.core.format_level import PermittedFormatLevel
from keystead.core.keys.metadata import KeyMetadata, decode_metadata
from keystead.core.keys.record import KeyRecord, KeyTransaction
from keystead.core.protocols.module_session.messages import (
    AttachResponse,
    AttestDue,
    EndDue,
    ErrorResponse,
    ExpiryStatementsResponse,
    ScheduledDeletionResponse,
)
from keystead.core.protocols.module_session.rewrapping import (
    KeyRewrapResult,
    WrappedKeyRecord,
    decode_rewrap_response,
    encode_rewrap_request,
)
from keystead.core.protocols.module_session.work import NOT_READY_ERROR_CODE, WorkItemResult
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import EndNotDue, FormatError, NotAgreed
from keystead.identifiers import KeyId
from keystead.primitives import private_keys
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.secret import ProtectedMemoryArena, get_arena
from keystead.services.security_module.vault.vault import DomainVault, parse_imported_material
from tests.simulators.fixed_rsa_keys import private_key
from tests.simulators.key_import import HYBRID_256, OAEP_256, wrap_key_material
from tests.simulators.modules import SHREDDABLE_POLICY, FrontEnd, ModuleDomain
from tests.simulators.simulated_host import DEFAULT_TIME_MS

FIRST = b"the first material of the key..."
SECOND = b"the second material of the key.."
PLAIN = b64encode(b"attack at dawn").decode()
DAY = 86_400_000
FOREVER: dict[str, Any] = {"ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
TO_COME: dict[str, Any] = {"ValidTo": (DEFAULT_TIME_MS + DAY) / 1000}


@sequence
class RsaPrivateKey:
    """RFC 8017, section A.1.2."""

    version: int
    n: int
    e: int
    d: int
    p: int
    q: int
    dmp1: int
    dmq1: int
    iqmp: int


@sequence
class RsaEncryption:
    """The algorithm of such a key."""

    algorithm: ObjectIdentifier
    parameters: Null


@sequence
class PrivateKeyInfo:
    """PKCS #8."""

    version: int
    algorithm: RsaEncryption
    key: bytes


class Importing:
    """A domain with two modules, a front end at each, one repository, and a key without material."""

    def __init__(self, seed: int = 0) -> None:
        self.domain = ModuleDomain(2, seed).with_key()
        self.sit()
        created = self.front_ends[0].answer("CreateKey", {"Origin": "EXTERNAL", "Policy": SHREDDABLE_POLICY})
        self.key = KeyId(created["KeyMetadata"]["KeyId"])

    def sit(self, records: dict[KeyId, KeyRecord] | None = None) -> None:
        """Attach a front end to each module, with new sessions."""
        self.front_ends = [FrontEnd(self.domain, number) for number in (0, 1)]
        self.front_ends[0].records = self.front_ends[1].records = records if records is not None else {}

    def pass_by(self, time: int) -> None:
        """Advance the clock."""
        self.domain.clock.time += time
        self.sit(self.front_ends[0].records)

    def change(self, asked: Any) -> None:
        """Change the domain."""
        self.domain.change(asked)
        self.sit(self.front_ends[0].records)

    @property
    def record(self) -> KeyRecord:
        """The key's stored record."""
        return self.front_ends[0].records[self.key]

    @property
    def vault(self) -> DomainVault:
        """The first module's vault."""
        return self.domain.hosts[0].module.vault

    def key_metadata(self) -> KeyMetadata:
        """The decrypted metadata record."""
        return decode_metadata(self.vault.open_metadata(self.record.head))

    def single(self, operation: str, members: dict[str, Any], host: int = 0) -> WorkItemResult:
        """Perform an operation on the key at one module."""
        return self.front_ends[host].single(operation, json.dumps({"KeyId": self.key} | members).encode(), self.record)

    def answer(self, operation: str, members: dict[str, Any], host: int = 0) -> dict[str, Any]:
        """Perform an operation that must succeed."""
        outcome = self.single(operation, members, host)
        assert outcome.code == "", (outcome.code, outcome.message)
        told: dict[str, Any] = json.loads(bytes(outcome.body) or b"{}")
        return told

    def wrapped(self, material: bytes = FIRST, algorithm: str = OAEP_256, host: int = 0) -> dict[str, Any]:
        """Return material that is wrapped with one module's parameters."""
        asked = {"WrappingAlgorithm": algorithm, "WrappingKeySpec": "RSA_2048"}
        given = self.answer("GetParametersForImport", asked, host)
        sent = wrap_key_material(b64decode(given["PublicKey"]), algorithm, material)
        return {"ImportToken": given["ImportToken"], "EncryptedKeyMaterial": b64encode(sent).decode()}

    def put(self, material: bytes = FIRST, **members: Any) -> None:
        """Import material at the second module with parameters of the first."""
        self.answer("ImportKeyMaterial", self.wrapped(material) | (members or FOREVER), 1)

    def encrypt(self) -> str:
        """Encrypt."""
        return str(self.answer("Encrypt", {"Plaintext": PLAIN})["CiphertextBlob"])

    def decrypts(self, blob: str) -> bool:
        """Whether both modules decrypt."""
        return [self.answer("Decrypt", {"CiphertextBlob": blob}, host)["Plaintext"] for host in (0, 1)] == [PLAIN] * 2

    def due(self, host: int) -> bytes:
        """Return a module's statement on whether the key is due."""
        answer = self.domain.hosts[host].call(AttestDue((self.record.head,)))
        assert isinstance(answer, ExpiryStatementsResponse)
        return answer.statements[0]

    def end(self, statement: bytes, host: int = 1) -> KeyTransaction | ErrorResponse:
        """Ask a module to remove expired material."""
        answer = self.domain.hosts[host].call(EndDue(self.record.head, {}, statement))
        if isinstance(answer, ErrorResponse):
            return answer
        assert isinstance(answer, ScheduledDeletionResponse)
        return answer.change

    def rewrap(self) -> KeyRewrapResult:
        """Rewrap the key at the first module, and store it."""
        peer = self.domain.hosts[0].peer()
        assert isinstance(
            peer.attach(self.domain.session("carrier"), self.domain.randomness.generate_bytes(16)), AttachResponse
        )
        answer = peer.exchange(
            peer.connection.seal(encode_rewrap_request((WrappedKeyRecord(self.record.head, self.record.tokens),)))
        )
        assert isinstance(answer, bytes), answer
        (outcome,) = decode_rewrap_response(answer).outcomes
        if outcome.change is not None:
            self.front_ends[0].apply(KeyTransaction((outcome.change,)))
        return outcome


@pytest.fixture(autouse=True)
def _two_wrapping_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Alternate between two wrapping keys, because generating them would take most of the time."""
    owners = cycle(("alice", "bob"))
    monkeypatch.setattr(private_keys, "generate_rsa", lambda spec: bytearray(private_key(next(owners), spec)))


@pytest.fixture
def importing() -> Importing:
    """A key without material."""
    return Importing()


@pytest.mark.parametrize("algorithm", [OAEP_256, HYBRID_256])
def test_any_module_imports_with_parameters_of_another(importing: Importing, algorithm: str) -> None:
    """Also after a restart: modules store nothing between the two requests."""
    sent = importing.wrapped(algorithm=algorithm, host=0)
    for host in importing.domain.hosts:
        host.start()
    importing.sit(importing.front_ends[0].records)
    importing.answer("ImportKeyMaterial", sent | FOREVER, 1)
    assert importing.decrypts(importing.encrypt())


def test_a_ciphertext_from_elsewhere_decrypts(importing: Importing) -> None:
    """The key's owner can encrypt as ``spec/sealing.md`` describes."""
    importing.put(FIRST)
    header, nonce = b64decode(importing.encrypt())[:22], bytes(16)
    bound = DomainSeparationLabel.CUSTOMER_CIPHERTEXT.value + b"\0" + nonce + (512).to_bytes(2, "big") + b"\1"
    derived = hmac.digest(FIRST, bound, "sha512")
    sealed = AESGCM(derived[:32]).encrypt(bytes(12), b64decode(PLAIN), header) + derived[32:]
    assert importing.decrypts(b64encode(header + nonce + sealed).decode())


def test_an_import_token_expires_with_its_domain_key(importing: Importing) -> None:
    """It works under an older active domain key, but not under a retired one."""
    sent = importing.wrapped() | FOREVER
    old = importing.domain.state.newest_key_id
    importing.change(AddDomainKey())
    importing.answer("ImportKeyMaterial", sent, 1)
    importing.rewrap()
    importing.change(RetireDomainKey(old))
    assert importing.single("ImportKeyMaterial", sent, 1).code == "ExpiredImportTokenException"
    importing.put()
    assert importing.decrypts(importing.encrypt())


def test_an_import_token_expires_after_a_day(importing: Importing) -> None:
    """By the clock of the module that receives it."""
    sent = importing.wrapped() | FOREVER
    importing.pass_by(DAY)
    assert importing.single("ImportKeyMaterial", sent, 1).code == "ExpiredImportTokenException"


def test_an_import_token_belongs_to_one_key(importing: Importing) -> None:
    """One of another key or domain does not open."""
    other = Importing(seed=1)
    outcome = importing.single("ImportKeyMaterial", other.wrapped() | FOREVER)
    assert outcome.code == "InvalidImportTokenException"


def test_an_rsa_key_with_a_long_private_exponent_is_refused() -> None:
    """Its material would exceed the size that a token may have."""
    numbers = generate_private_key(65_537, 2048).private_numbers()
    exponent = numbers.d + (numbers.p - 1) * (numbers.q - 1) * 2**1024
    key = RsaPrivateKey(
        version=0,
        n=numbers.public_numbers.n,
        e=65_537,
        d=exponent,
        p=numbers.p,
        q=numbers.q,
        dmp1=numbers.dmp1,
        dmq1=numbers.dmq1,
        iqmp=numbers.iqmp,
    )
    algorithm = RsaEncryption(algorithm=ObjectIdentifier("1.2.840.113549.1.1.1"), parameters=Null())
    written = encode_der(PrivateKeyInfo(version=0, algorithm=algorithm, key=encode_der(key)))
    with pytest.raises(FormatError, match="wrong size"):
        parse_imported_material("RSA_2048", bytearray(written))


def test_a_retried_import_does_not_check_the_rsa_key_again(
    importing: Importing, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check can take longer than the front end waits."""
    checked: list[str] = []
    check = private_keys.validate_material

    def counted(spec: str, material: bytes) -> None:
        checked.append(spec)
        check(spec, material)

    monkeypatch.setattr(private_keys, "validate_material", counted)
    made = {"Origin": "EXTERNAL", "KeySpec": "RSA_3072", "KeyUsage": "SIGN_VERIFY"}
    importing.key = KeyId(importing.front_ends[0].answer("CreateKey", made)["KeyMetadata"]["KeyId"])
    sent = importing.wrapped(private_key(), HYBRID_256) | FOREVER
    for _ in range(3):
        importing.answer("ImportKeyMaterial", sent, 1)
    assert checked == ["RSA_3072"]


def test_no_secret_outlives_the_import(importing: Importing) -> None:
    """All memory of the arena is returned and wiped, also after a failed import."""
    arena = get_arena()
    sent = importing.wrapped() | FOREVER
    importing.answer("ImportKeyMaterial", sent, 1)
    several = (
        sent,
        sent | {"EncryptedKeyMaterial": sent["ImportToken"][:400]},
        importing.wrapped(SECOND) | FOREVER,
        importing.wrapped(b"too short") | FOREVER,
    )
    left = []
    for _ in range(2):
        for one in several:
            importing.single("ImportKeyMaterial", one, 1)
        left.append(len(free(arena)))
    assert left[0] == left[1]
    assert not any(FIRST in bytes(piece) or SECOND in bytes(piece) for piece in free(arena))


def free(arena: ProtectedMemoryArena) -> list[memoryview]:
    """Return the unused pieces of the arena."""
    return [piece for pieces in arena._free.values() for piece in pieces]  # noqa: SLF001


def test_two_members_remove_expired_material(importing: Importing) -> None:
    """The version remains, and the same material can be imported again."""
    importing.put(**TO_COME)
    blob, before = importing.encrypt(), importing.key_metadata()
    importing.pass_by(DAY - 1)
    assert importing.due(0) == b""
    importing.pass_by(1)
    change = importing.end(importing.due(0))
    assert isinstance(change, KeyTransaction)
    (key,) = change.keys
    assert (key.removed, key.tokens, change.aliases) == ((1,), (), ())
    importing.front_ends[0].apply(change)
    after = importing.key_metadata()
    assert importing.record.tokens == {}
    assert (after.generation, after.shredded, after.recent) == (before.generation + 1, 0, before.recent)
    assert (after.newest_version.material_id, after.newest_version.expires) == (before.newest_version.material_id, 0)
    assert after.newest_version.removed_from == importing.domain.state.newest_key_id
    assert importing.due(0) == b""
    assert importing.answer("DescribeKey", {})["KeyMetadata"]["KeyState"] == "PendingImport"
    importing.put()
    assert importing.decrypts(blob)


def test_one_clock_alone_removes_no_material(importing: Importing) -> None:
    """The other member refuses, and its statement is required."""
    importing.put(**TO_COME)
    importing.pass_by(DAY)
    early = importing.due(0)
    for statement in (b"", importing.due(1)):
        refused = importing.end(statement)
        assert isinstance(refused, ErrorResponse)
        assert refused.number == NotAgreed.number
    importing.domain.clock.time -= 1
    refused = importing.end(early)
    assert isinstance(refused, ErrorResponse)
    assert refused.number == EndNotDue.number


def test_pending_material_expires(importing: Importing) -> None:
    """The key's versions remain."""
    importing.put()
    importing.put(SECOND, ImportType="NEW_KEY_MATERIAL", **TO_COME)
    importing.pass_by(DAY)
    change = importing.end(importing.due(0))
    assert isinstance(change, KeyTransaction)
    assert change.keys[0].removed == (0,)
    importing.front_ends[0].apply(change)
    assert importing.key_metadata().pending is None
    assert sorted(importing.record.tokens) == [1]
    assert importing.decrypts(importing.encrypt())


def test_versions_and_pending_material_are_rewrapped(importing: Importing) -> None:
    """Removed material does not block the rotation."""
    importing.put()
    importing.put(SECOND, ImportType="NEW_KEY_MATERIAL", **FOREVER)
    blob = importing.encrypt()
    importing.change(AddDomainKey())
    outcome = importing.rewrap()
    assert outcome.change is not None
    assert sorted(token.version for token in outcome.change.tokens) == [0, 1]
    newest = importing.domain.state.newest_key_id
    assert {read_domain_key_id(token) for token in importing.record.tokens.values()} == {newest}
    importing.answer("RotateKeyOnDemand", {})
    assert importing.decrypts(blob)
    assert importing.decrypts(importing.encrypt())
    importing.answer("DeleteImportedKeyMaterial", {})
    assert sorted(importing.record.tokens) == [1]
    importing.change(AddDomainKey())
    outcome = importing.rewrap()
    assert outcome.change is not None
    assert [token.version for token in outcome.change.tokens] == [1]
    importing.put(SECOND)
    assert importing.decrypts(blob)


def test_shredding_remembers_the_first_domain_key_of_pending_material(importing: Importing) -> None:
    """Copies of its token may exist."""
    importing.put()
    importing.put(SECOND, ImportType="NEW_KEY_MATERIAL", **FOREVER)
    old = importing.domain.state.newest_key_id
    importing.change(AddDomainKey())
    importing.answer("RotateKeyOnDemand", {})
    newest = importing.key_metadata().newest_version
    assert newest.domain_key == old
    assert read_domain_key_id(importing.record.tokens[2]) == importing.domain.state.newest_key_id


def test_shredding_awaits_the_domain_keys_of_removed_material(importing: Importing) -> None:
    """Those from its import to its removal."""
    importing.put()
    importing.change(AddDomainKey())
    importing.answer("DeleteImportedKeyMaterial", {})
    between = importing.domain.state.domain_keys
    importing.change(AddDomainKey())
    importing.answer("Keystead.ShredKey", {})
    told = importing.answer("Keystead.DescribeShredding", {})
    assert told["AwaitedDomainKeys"] == sorted(one.id.hex() for one in between)
    (material,) = told["Materials"]
    assert material["DomainKeyId"] == between[-1].id.hex()
    assert material["KeyMaterialId"] == importing.key_metadata().newest_version.material_id.hex()


@pytest.mark.parametrize("how", ["deleted", "expired"])
def test_shredding_awaits_the_domain_key_of_replaced_material(importing: Importing, how: str) -> None:
    """The metadata record no longer names it, but copies of the repository contain it."""
    importing.put()
    importing.change(AddDomainKey())
    importing.put(SECOND, ImportType="NEW_KEY_MATERIAL", **TO_COME)
    waits = importing.key_metadata().pending
    assert waits is not None
    if how == "deleted":
        importing.answer("DeleteImportedKeyMaterial", {"KeyMaterialId": waits.material_id.hex()})
    else:
        importing.pass_by(DAY)
        change = importing.end(importing.due(0))
        assert isinstance(change, KeyTransaction)
        importing.front_ends[0].apply(change)
    assert importing.key_metadata().pending is None
    between = importing.domain.state.domain_keys
    importing.change(AddDomainKey())
    importing.answer("Keystead.ShredKey", {})
    told = importing.answer("Keystead.DescribeShredding", {})
    assert told["AwaitedDomainKeys"] == sorted(one.id.hex() for one in between)


def test_metadata_keeps_the_form_that_earlier_versions_read(importing: Importing) -> None:
    """A request that needs a new form is refused until the upgrade is finished; a module that was not told waits."""
    importing.put()
    importing.put(SECOND, ImportType="NEW_KEY_MATERIAL", **FOREVER)
    pending = importing.key_metadata().pending
    assert pending is not None
    delete = {"KeyMaterialId": pending.material_id.hex()}
    importing.vault.permitted_level = PermittedFormatLevel()
    assert importing.single("DeleteImportedKeyMaterial", delete).code == NOT_READY_ERROR_CODE
    importing.vault.permitted_level.raise_to(1)
    refused = importing.single("DeleteImportedKeyMaterial", delete)
    assert refused.code == "UnsupportedOperationException"
    assert "keystead upgrade finish" in str(refused.message)
    importing.answer("UpdateKeyDescription", {"Description": "still the first form"})
    assert importing.key_metadata().format == 1
    importing.vault.permitted_level.raise_to(2)
    importing.answer("DeleteImportedKeyMaterial", delete)
    assert importing.key_metadata().format == 2
    importing.vault.permitted_level = PermittedFormatLevel()  # the stored form proves that the level was raised
    importing.answer("UpdateKeyDescription", {"Description": "the second form"})


def test_a_key_without_material_has_nothing_to_shred(importing: Importing) -> None:
    """Its shredding is complete at once."""
    importing.answer("Keystead.ShredKey", {})
    told = importing.answer("Keystead.DescribeShredding", {})
    assert (told["ShreddingStatus"], told["Materials"]) == ("SHRED_COMPLETE", [])
