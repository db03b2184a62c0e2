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
from keystead.core.keys.metadata import KeyMetadata, decode_metadata
from keystead.core.keys.record import KeyRecord, KeyTransaction
from keystead.core.protocols.module_session.messages import (
    AttachResponse,
    AttestDue,
    EndDue,
    ErrorResponse,
    KeysDueForDeletionResponse,
    ScheduledDeletionResponse,
)
from keystead.core.protocols.module_session.rewrapping import (
    KeyRewrapResult,
    WrappedKeyRecord,
    decode_rewrap_response,
    encode_rewrap_request,
)
from keystead.core.protocols.module_session.work import WorkItemResult
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import EndNotDue, FormatError, NotAgreed
from keystead.identifiers import KeyId
from keystead.primitives import private_keys
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.secret import ProtectedMemoryArena, get_arena
from keystead.services.security_module.vault.vault import DomainVault, parse_imported_material
from tests.simulators.fixed_rsa_keys import load_fixed_private_key
from tests.simulators.key_import import HYBRID_256, OAEP_256, wrap_key_material
from tests.simulators.modules import SHREDDABLE_POLICY, FrontEnd, ModuleDomain
from tests.simulators.simulated_host import DEFAULT_TIME_MS

FIRST_MATERIAL = b"the first material of the key..."
SECOND_MATERIAL = b"the second material of the key.."
PLAINTEXT = b64encode(b"attack at dawn").decode()
DAY_MS = 86_400_000
NO_EXPIRY: dict[str, Any] = {"ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
EXPIRY_IN_ONE_DAY: dict[str, Any] = {"ValidTo": (DEFAULT_TIME_MS + DAY_MS) / 1000}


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


class ImportScenario:
    """A domain with two modules, a front end at each, one repository, and a key without material."""

    def __init__(self, seed: int = 0) -> None:
        self.domain = ModuleDomain(2, seed).install_domain_key()
        self.connect_front_ends()
        created = self.front_ends[0].call_successfully("CreateKey", {"Origin": "EXTERNAL", "Policy": SHREDDABLE_POLICY})
        self.key = KeyId(created["KeyMetadata"]["KeyId"])

    def connect_front_ends(self, records: dict[KeyId, KeyRecord] | None = None) -> None:
        """Attach a front end to each module, with new sessions."""
        self.front_ends = [FrontEnd(self.domain, number) for number in (0, 1)]
        self.front_ends[0].records = self.front_ends[1].records = records if records is not None else {}

    def advance_clock(self, time: int) -> None:
        """Advance the clock."""
        self.domain.clock.time += time
        self.connect_front_ends(self.front_ends[0].records)

    def change(self, asked: Any) -> None:
        """Change the domain."""
        self.domain.change(asked)
        self.connect_front_ends(self.front_ends[0].records)

    @property
    def record(self) -> KeyRecord:
        """The key's stored record."""
        return self.front_ends[0].records[self.key]

    @property
    def vault(self) -> DomainVault:
        """The first module's vault."""
        return self.domain.hosts[0].module.vault

    def decrypt_metadata(self) -> KeyMetadata:
        """The decrypted metadata record."""
        return decode_metadata(self.vault.decrypt_metadata(self.record.head))

    def try_execute(self, operation: str, members: dict[str, Any], host: int = 0) -> WorkItemResult:
        """Perform an operation on the key at one module."""
        return self.front_ends[host].submit_one(
            operation, json.dumps({"KeyId": self.key} | members).encode(), self.record
        )

    def execute(self, operation: str, members: dict[str, Any], host: int = 0) -> dict[str, Any]:
        """Perform an operation that must succeed."""
        outcome = self.try_execute(operation, members, host)
        assert outcome.code == "", (outcome.code, outcome.message)
        told: dict[str, Any] = json.loads(bytes(outcome.body) or b"{}")
        return told

    def wrap_material(
        self, material: bytes = FIRST_MATERIAL, algorithm: str = OAEP_256, host: int = 0
    ) -> dict[str, Any]:
        """Return material that is wrapped with one module's parameters."""
        asked = {"WrappingAlgorithm": algorithm, "WrappingKeySpec": "RSA_2048"}
        given = self.execute("GetParametersForImport", asked, host)
        sent = wrap_key_material(b64decode(given["PublicKey"]), algorithm, material)
        return {"ImportToken": given["ImportToken"], "EncryptedKeyMaterial": b64encode(sent).decode()}

    def import_material(self, material: bytes = FIRST_MATERIAL, **members: Any) -> None:
        """Import material at the second module with parameters of the first."""
        self.execute("ImportKeyMaterial", self.wrap_material(material) | (members or NO_EXPIRY), 1)

    def encrypt(self) -> str:
        """Encrypt."""
        return str(self.execute("Encrypt", {"Plaintext": PLAINTEXT})["CiphertextBlob"])

    def can_decrypt(self, blob: str) -> bool:
        """Whether both modules decrypt."""
        return [self.execute("Decrypt", {"CiphertextBlob": blob}, host)["Plaintext"] for host in (0, 1)] == [
            PLAINTEXT
        ] * 2

    def request_expiry_statement(self, host: int) -> bytes:
        """Return a module's statement on whether the key is due."""
        answer = self.domain.hosts[host].call(AttestDue((self.record.head,)))
        assert isinstance(answer, KeysDueForDeletionResponse)
        return answer.statements[0]

    def remove_expired_material(self, statement: bytes, host: int = 1) -> KeyTransaction | ErrorResponse:
        """Ask a module to remove expired material."""
        answer = self.domain.hosts[host].call(EndDue(self.record.head, {}, statement))
        if isinstance(answer, ErrorResponse):
            return answer
        assert isinstance(answer, ScheduledDeletionResponse)
        return answer.change

    def rewrap(self) -> KeyRewrapResult:
        """Rewrap the key at the first module, and store it."""
        peer = self.domain.hosts[0].connect_operator()
        assert isinstance(
            peer.attach(self.domain.negotiate_session("carrier"), self.domain.randomness.generate_bytes(16)),
            AttachResponse,
        )
        answer = peer.exchange(
            peer.connection.seal_request(
                encode_rewrap_request((WrappedKeyRecord(self.record.head, self.record.tokens),))
            )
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
    monkeypatch.setattr(
        private_keys, "generate_rsa", lambda spec: bytearray(load_fixed_private_key(next(owners), spec))
    )


@pytest.fixture
def import_scenario() -> ImportScenario:
    """A key without material."""
    return ImportScenario()


@pytest.mark.parametrize("algorithm", [OAEP_256, HYBRID_256])
def test_any_module_imports_with_parameters_of_another(import_scenario: ImportScenario, algorithm: str) -> None:
    """Also after a restart: modules store nothing between the two requests."""
    sent = import_scenario.wrap_material(algorithm=algorithm, host=0)
    for host in import_scenario.domain.hosts:
        host.start()
    import_scenario.connect_front_ends(import_scenario.front_ends[0].records)
    import_scenario.execute("ImportKeyMaterial", sent | NO_EXPIRY, 1)
    assert import_scenario.can_decrypt(import_scenario.encrypt())


def test_a_ciphertext_from_elsewhere_decrypts(import_scenario: ImportScenario) -> None:
    """The key's owner can encrypt as ``spec/sealing.md`` describes."""
    import_scenario.import_material(FIRST_MATERIAL)
    header, nonce = b64decode(import_scenario.encrypt())[:22], bytes(16)
    bound = DomainSeparationLabel.CUSTOMER_CIPHERTEXT.value + b"\0" + nonce + (512).to_bytes(2, "big") + b"\1"
    derived = hmac.digest(FIRST_MATERIAL, bound, "sha512")
    sealed = AESGCM(derived[:32]).encrypt(bytes(12), b64decode(PLAINTEXT), header) + derived[32:]
    assert import_scenario.can_decrypt(b64encode(header + nonce + sealed).decode())


def test_an_import_token_expires_with_its_domain_key(import_scenario: ImportScenario) -> None:
    """It works under an older active domain key, but not under a retired one."""
    sent = import_scenario.wrap_material() | NO_EXPIRY
    old = import_scenario.domain.state.newest_key_id
    import_scenario.change(AddDomainKey())
    import_scenario.execute("ImportKeyMaterial", sent, 1)
    import_scenario.rewrap()
    import_scenario.change(RetireDomainKey(old))
    assert import_scenario.try_execute("ImportKeyMaterial", sent, 1).code == "ExpiredImportTokenException"
    import_scenario.import_material()
    assert import_scenario.can_decrypt(import_scenario.encrypt())


def test_an_import_token_expires_after_a_day(import_scenario: ImportScenario) -> None:
    """By the clock of the module that receives it."""
    sent = import_scenario.wrap_material() | NO_EXPIRY
    import_scenario.advance_clock(DAY_MS)
    assert import_scenario.try_execute("ImportKeyMaterial", sent, 1).code == "ExpiredImportTokenException"


def test_an_import_token_belongs_to_one_key(import_scenario: ImportScenario) -> None:
    """One of another key or domain does not open."""
    other = ImportScenario(seed=1)
    outcome = import_scenario.try_execute("ImportKeyMaterial", other.wrap_material() | NO_EXPIRY)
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
    import_scenario: ImportScenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check can take longer than the front end waits."""
    checked: list[str] = []
    check = private_keys.validate_material

    def counted(spec: str, material: bytes) -> None:
        checked.append(spec)
        check(spec, material)

    monkeypatch.setattr(private_keys, "validate_material", counted)
    made = {"Origin": "EXTERNAL", "KeySpec": "RSA_3072", "KeyUsage": "SIGN_VERIFY"}
    import_scenario.key = KeyId(
        import_scenario.front_ends[0].call_successfully("CreateKey", made)["KeyMetadata"]["KeyId"]
    )
    sent = import_scenario.wrap_material(load_fixed_private_key(), HYBRID_256) | NO_EXPIRY
    for _ in range(3):
        import_scenario.execute("ImportKeyMaterial", sent, 1)
    assert checked == ["RSA_3072"]


def test_no_secret_outlives_the_import(import_scenario: ImportScenario) -> None:
    """All memory of the arena is returned and wiped, also after a failed import."""
    arena = get_arena()
    sent = import_scenario.wrap_material() | NO_EXPIRY
    import_scenario.execute("ImportKeyMaterial", sent, 1)
    several = (
        sent,
        sent | {"EncryptedKeyMaterial": sent["ImportToken"][:400]},
        import_scenario.wrap_material(SECOND_MATERIAL) | NO_EXPIRY,
        import_scenario.wrap_material(b"too short") | NO_EXPIRY,
    )
    left = []
    for _ in range(2):
        for one in several:
            import_scenario.try_execute("ImportKeyMaterial", one, 1)
        left.append(len(get_free_arena_pieces(arena)))
    assert left[0] == left[1]
    assert not any(
        FIRST_MATERIAL in bytes(piece) or SECOND_MATERIAL in bytes(piece) for piece in get_free_arena_pieces(arena)
    )


def get_free_arena_pieces(arena: ProtectedMemoryArena) -> list[memoryview]:
    """Return the unused pieces of the arena."""
    return [piece for pieces in arena._free.values() for piece in pieces]  # noqa: SLF001


def test_two_members_remove_expired_material(import_scenario: ImportScenario) -> None:
    """The version remains, and the same material can be imported again."""
    import_scenario.import_material(**EXPIRY_IN_ONE_DAY)
    blob, before = import_scenario.encrypt(), import_scenario.decrypt_metadata()
    import_scenario.advance_clock(DAY_MS - 1)
    assert import_scenario.request_expiry_statement(0) == b""
    import_scenario.advance_clock(1)
    change = import_scenario.remove_expired_material(import_scenario.request_expiry_statement(0))
    assert isinstance(change, KeyTransaction)
    (key,) = change.keys
    assert (key.removed, key.tokens, change.aliases) == ((1,), (), ())
    import_scenario.front_ends[0].apply(change)
    after = import_scenario.decrypt_metadata()
    assert import_scenario.record.tokens == {}
    assert (after.generation, after.shredded, after.recent) == (before.generation + 1, 0, before.recent)
    assert (after.newest_version.material_id, after.newest_version.expires) == (before.newest_version.material_id, 0)
    assert after.newest_version.removed_from == import_scenario.domain.state.newest_key_id
    assert import_scenario.request_expiry_statement(0) == b""
    assert import_scenario.execute("DescribeKey", {})["KeyMetadata"]["KeyState"] == "PendingImport"
    import_scenario.import_material()
    assert import_scenario.can_decrypt(blob)


def test_one_clock_alone_removes_no_material(import_scenario: ImportScenario) -> None:
    """The other member refuses, and its statement is required."""
    import_scenario.import_material(**EXPIRY_IN_ONE_DAY)
    import_scenario.advance_clock(DAY_MS)
    early = import_scenario.request_expiry_statement(0)
    for statement in (b"", import_scenario.request_expiry_statement(1)):
        refused = import_scenario.remove_expired_material(statement)
        assert isinstance(refused, ErrorResponse)
        assert refused.number == NotAgreed.number
    import_scenario.domain.clock.time -= 1
    refused = import_scenario.remove_expired_material(early)
    assert isinstance(refused, ErrorResponse)
    assert refused.number == EndNotDue.number


def test_pending_material_expires(import_scenario: ImportScenario) -> None:
    """The key's versions remain."""
    import_scenario.import_material()
    import_scenario.import_material(SECOND_MATERIAL, ImportType="NEW_KEY_MATERIAL", **EXPIRY_IN_ONE_DAY)
    import_scenario.advance_clock(DAY_MS)
    change = import_scenario.remove_expired_material(import_scenario.request_expiry_statement(0))
    assert isinstance(change, KeyTransaction)
    assert change.keys[0].removed == (0,)
    import_scenario.front_ends[0].apply(change)
    assert import_scenario.decrypt_metadata().pending is None
    assert sorted(import_scenario.record.tokens) == [1]
    assert import_scenario.can_decrypt(import_scenario.encrypt())


def test_versions_and_pending_material_are_rewrapped(import_scenario: ImportScenario) -> None:
    """Removed material does not block the rotation."""
    import_scenario.import_material()
    import_scenario.import_material(SECOND_MATERIAL, ImportType="NEW_KEY_MATERIAL", **NO_EXPIRY)
    blob = import_scenario.encrypt()
    import_scenario.change(AddDomainKey())
    outcome = import_scenario.rewrap()
    assert outcome.change is not None
    assert sorted(token.version for token in outcome.change.tokens) == [0, 1]
    newest = import_scenario.domain.state.newest_key_id
    assert {read_domain_key_id(token) for token in import_scenario.record.tokens.values()} == {newest}
    import_scenario.execute("RotateKeyOnDemand", {})
    assert import_scenario.can_decrypt(blob)
    assert import_scenario.can_decrypt(import_scenario.encrypt())
    import_scenario.execute("DeleteImportedKeyMaterial", {})
    assert sorted(import_scenario.record.tokens) == [1]
    import_scenario.change(AddDomainKey())
    outcome = import_scenario.rewrap()
    assert outcome.change is not None
    assert [token.version for token in outcome.change.tokens] == [1]
    import_scenario.import_material(SECOND_MATERIAL)
    assert import_scenario.can_decrypt(blob)


def test_shredding_remembers_the_first_domain_key_of_pending_material(import_scenario: ImportScenario) -> None:
    """Copies of its token may exist."""
    import_scenario.import_material()
    import_scenario.import_material(SECOND_MATERIAL, ImportType="NEW_KEY_MATERIAL", **NO_EXPIRY)
    old = import_scenario.domain.state.newest_key_id
    import_scenario.change(AddDomainKey())
    import_scenario.execute("RotateKeyOnDemand", {})
    newest = import_scenario.decrypt_metadata().newest_version
    assert newest.domain_key == old
    assert read_domain_key_id(import_scenario.record.tokens[2]) == import_scenario.domain.state.newest_key_id


def test_shredding_awaits_the_domain_keys_of_removed_material(import_scenario: ImportScenario) -> None:
    """Those from its import to its removal."""
    import_scenario.import_material()
    import_scenario.change(AddDomainKey())
    import_scenario.execute("DeleteImportedKeyMaterial", {})
    between = import_scenario.domain.state.domain_keys
    import_scenario.change(AddDomainKey())
    import_scenario.execute("Keystead.ShredKey", {})
    told = import_scenario.execute("Keystead.DescribeShredding", {})
    assert told["AwaitedDomainKeys"] == sorted(one.id.hex() for one in between)
    (material,) = told["Materials"]
    assert material["DomainKeyId"] == between[-1].id.hex()
    assert material["KeyMaterialId"] == import_scenario.decrypt_metadata().newest_version.material_id.hex()


@pytest.mark.parametrize("how", ["deleted", "expired"])
def test_shredding_awaits_the_domain_key_of_replaced_material(import_scenario: ImportScenario, how: str) -> None:
    """The metadata record no longer names it, but copies of the repository contain it."""
    import_scenario.import_material()
    import_scenario.change(AddDomainKey())
    import_scenario.import_material(SECOND_MATERIAL, ImportType="NEW_KEY_MATERIAL", **EXPIRY_IN_ONE_DAY)
    waits = import_scenario.decrypt_metadata().pending
    assert waits is not None
    if how == "deleted":
        import_scenario.execute("DeleteImportedKeyMaterial", {"KeyMaterialId": waits.material_id.hex()})
    else:
        import_scenario.advance_clock(DAY_MS)
        change = import_scenario.remove_expired_material(import_scenario.request_expiry_statement(0))
        assert isinstance(change, KeyTransaction)
        import_scenario.front_ends[0].apply(change)
    assert import_scenario.decrypt_metadata().pending is None
    between = import_scenario.domain.state.domain_keys
    import_scenario.change(AddDomainKey())
    assert import_scenario.decrypt_metadata().left_under == between[-1].id
    import_scenario.execute("Keystead.ShredKey", {})
    told = import_scenario.execute("Keystead.DescribeShredding", {})
    # The material that remains may have been rewrapped under the newest one.
    assert told["AwaitedDomainKeys"] == sorted(one.id.hex() for one in import_scenario.domain.state.domain_keys)


def test_metadata_keeps_the_oldest_format_that_holds_it(import_scenario: ImportScenario) -> None:
    import_scenario.import_material()
    import_scenario.import_material(SECOND_MATERIAL, ImportType="NEW_KEY_MATERIAL", **NO_EXPIRY)
    pending = import_scenario.decrypt_metadata().pending
    assert pending is not None
    delete = {"KeyMaterialId": pending.material_id.hex()}
    import_scenario.execute("UpdateKeyDescription", {"Description": "still the first form"})
    assert import_scenario.decrypt_metadata().format == 1
    import_scenario.execute("DeleteImportedKeyMaterial", delete)
    assert import_scenario.decrypt_metadata().format == 2
    import_scenario.execute("UpdateKeyDescription", {"Description": "the second form"})


def test_a_key_without_material_has_nothing_to_shred(import_scenario: ImportScenario) -> None:
    """Its shredding is complete at once."""
    import_scenario.execute("Keystead.ShredKey", {})
    told = import_scenario.execute("Keystead.DescribeShredding", {})
    assert (told["ShreddingStatus"], told["Materials"]) == ("SHRED_COMPLETE", [])
