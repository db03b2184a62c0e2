"""Suspension in real modules, against attackers with copies of everything, or with the owner's private key."""

import base64
import json
from collections.abc import Callable

import msgspec
import pytest

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.keys import receipt as receipts
from keystead.core.keys.metadata import KeyMetadata, Suspension, decode_metadata, encode_metadata
from keystead.core.keys.next_state import build_material_digest_fields
from keystead.core.keys.record import KeyRecord, KeyTokenChange, apply_key_change
from keystead.core.protocols.aws_json.extension import (
    DESCRIBE_SUSPENSION_OPERATION,
    REINSTATE_KEY_OPERATION,
    SUSPEND_KEY_OPERATION,
)
from keystead.core.protocols.module_session.messages import (
    AttestDue,
    EndDue,
    KeysDueForDeletionResponse,
    ScheduledDeletionResponse,
)
from keystead.core.tokens import key_token
from keystead.core.tokens.envelope import SealedContentType, read_domain_key_id
from keystead.errors import RecordError
from keystead.identifiers import KeyId
from keystead.primitives import private_keys, wrapping
from keystead.primitives.digest import sha256
from keystead.primitives.secret import get_arena
from tests.simulators.attacker import Attacker, find_reachable_bytes
from tests.simulators.copied_domain import SECRET_PLAINTEXT, CopiedDomain
from tests.simulators.fixed_rsa_keys import check_once, load_fixed_private_key, load_fixed_public_key
from tests.simulators.modules import SHREDDABLE_POLICY
from tests.simulators.shredded_key import collect_receipt, verify_domain_states

pytestmark = pytest.mark.slow

INTERNAL_ERROR_CODE = "KMSInternalException"
WEEK_MS = 7 * 86_400_000
MESSAGE = base64.b64encode(SECRET_PLAINTEXT).decode()


class SuspensionScenario(CopiedDomain):
    """The owner of one key suspends it with an RSA key of his own."""

    def suspend(self, key: KeyId | None = None) -> None:
        """Suspend a key, by default the closed one."""
        sent = base64.b64encode(load_fixed_public_key()).decode()
        assert (
            self.execute(SUSPEND_KEY_OPERATION, key or self.closed, PublicKey=sent)["SuspensionStatus"]
            == "SUSPEND_PENDING"
        )

    def reinstate(self, key: KeyId | None = None) -> None:
        """Reinstate the key."""
        sent = base64.b64encode(load_fixed_private_key()).decode()
        assert self.execute(REINSTATE_KEY_OPERATION, key or self.closed, PrivateKey=sent)["KeyState"] == "Enabled"

    def get_suspension_status(self) -> str:
        """Return the status of the suspension."""
        return self.execute(DESCRIBE_SUSPENSION_OPERATION, self.closed)["SuspensionStatus"]

    def renew(self) -> None:
        """Complete a rotation: add a domain key, rewrap everything, drop the old one."""
        before = self.domain.state.newest_key_id
        self.rotate()
        self.drop(before)

    def start_modules(self) -> None:
        """Restart every module, so that it forgets which records it has seen."""
        for host in self.domain.hosts:
            host.start()
        self.begin_session()

    def decrypt_with_reinstated_key(self, ciphertext: bytes) -> bytes:
        """Decrypt with the reinstated key."""
        answer = self.execute("Decrypt", self.closed, CiphertextBlob=base64.b64encode(ciphertext).decode())
        return base64.b64decode(answer["Plaintext"])

    def decrypt_metadata(self) -> KeyMetadata:
        """The decrypted metadata record of the closed key."""
        return decode_metadata(self.domain.hosts[0].module.vault.decrypt_metadata(self.record.head))

    def get_suspension(self) -> Suspension:
        """The suspension in the metadata record."""
        suspended = self.decrypt_metadata().suspended
        assert suspended is not None
        return suspended

    def unwrap_lock_key(self) -> bytes:
        """Return the key that the owner unwraps."""
        suspended = self.get_suspension()
        with wrapping.unwrap_suspension_key(load_fixed_private_key(), suspended.lock, suspended.holder) as key:
            return bytes(key.view)

    def get_inner_layers(self) -> dict[int, bytes]:
        """Return the inner layer of each token."""
        metadata, domain_keys = self.decrypt_metadata(), self.domain.hosts[0].module.domain_keys
        found = {}
        for version, token in self.record.tokens.items():
            binding = key_token.build_key_token_associated_data(
                metadata.account, metadata.region, metadata.key_id, version, metadata.usage
            )
            with domain_keys.decrypt_sealed_object(SealedContentType.SUSPENDED_KEY_TOKEN, token, binding) as content:
                found[version] = bytes(content.view)
        return found

    def forge_record(self, record: KeyRecord, tokens: dict[int, bytes], **fields: object) -> KeyRecord:
        """Return a record whose metadata record names these tokens, which no module would write."""
        vault = self.domain.hosts[0].module.vault
        metadata = decode_metadata(vault.decrypt_metadata(record.head))
        named = build_material_digest_fields(
            metadata,
            tuple([KeyTokenChange(version, vault.newest_domain_key, token) for version, token in tokens.items()]),
        )
        sealed = vault.encrypt_metadata(encode_metadata(msgspec.structs.replace(metadata, **named, **fields)))
        return KeyRecord(sealed.head, tokens, record.attachments)


@pytest.fixture
def suspension_scenario(monkeypatch: pytest.MonkeyPatch) -> SuspensionScenario:
    """Two keys, one of them suspended. The owner's private key is checked once for all tests."""
    monkeypatch.setattr(private_keys, "validate_material", check_once)
    life = SuspensionScenario()
    life.suspend()
    return life


def test_a_suspended_key_cannot_be_recovered_from_any_copies(suspension_scenario: SuspensionScenario) -> None:
    """After the drop of the former domain key, not even with copies of all times and present memory."""
    suspension_scenario.renew()
    attacker = suspension_scenario.make_attacker()
    attacker.attack()
    assert attacker.try_decrypt(suspension_scenario.ciphertexts[suspension_scenario.kept]) == SECRET_PLAINTEXT
    assert attacker.try_decrypt(suspension_scenario.ciphertexts[suspension_scenario.closed]) is None
    assert attacker.locked
    assert suspension_scenario.closed not in attacker.materials
    assert suspension_scenario.get_suspension_status() == "SUSPEND_COMPLETE"


def test_before_the_drop_older_copies_recover_a_suspended_key(suspension_scenario: SuspensionScenario) -> None:
    """The status says so. It also shows that the attacker is effective."""
    suspension_scenario.rotate()
    attacker = suspension_scenario.make_attacker()
    attacker.attack()
    assert attacker.try_decrypt(suspension_scenario.ciphertexts[suspension_scenario.closed]) == SECRET_PLAINTEXT
    assert suspension_scenario.get_suspension_status() == "SUSPEND_PENDING"


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_suspension_awaits_every_earlier_domain_key(order: tuple[int, int]) -> None:
    """Copies from before a rewrap open with the first one."""
    life = SuspensionScenario()
    life.rotate()
    both = life.old, life.domain.state.newest_key_id
    life.suspend()
    life.rotate()
    for place, expected in zip(order, [(SECRET_PLAINTEXT, "SUSPEND_PENDING"), (None, "SUSPEND_COMPLETE")], strict=True):
        life.drop(both[place])
        attacker = life.make_attacker()
        attacker.attack()
        assert (attacker.try_decrypt(life.ciphertexts[life.closed]), life.get_suspension_status()) == expected


def test_owner_and_domain_key_are_both_needed(suspension_scenario: SuspensionScenario) -> None:
    """A stolen private key does not open the tokens without a domain key."""
    suspension_scenario.renew()
    thief = Attacker(owners={load_fixed_private_key()}, keys={suspension_scenario.unwrap_lock_key()})
    thief.take_records(suspension_scenario.records)
    thief.attack()
    assert thief.heads.keys() | thief.locked | thief.materials.keys() == set()
    insider = suspension_scenario.make_attacker()
    insider.owners.add(load_fixed_private_key("mallory"))
    insider.attack()
    assert insider.try_decrypt(suspension_scenario.ciphertexts[suspension_scenario.closed]) is None
    insider.owners.add(load_fixed_private_key())
    insider.attack()
    assert insider.try_decrypt(suspension_scenario.ciphertexts[suspension_scenario.closed]) == SECRET_PLAINTEXT


def test_before_the_drop_a_rolled_back_repository_restores_the_key() -> None:
    """Restarted modules have not seen the newer record. The status says so."""
    life = SuspensionScenario()
    before, blob = life.record, base64.b64encode(life.ciphertexts[life.closed]).decode()
    life.suspend()
    life.start_modules()
    assert life.try_execute("Decrypt", life.closed, before, CiphertextBlob=blob).code == ""
    life.renew()
    life.start_modules()
    assert life.try_execute("Decrypt", life.closed, before, CiphertextBlob=blob).code == INTERNAL_ERROR_CODE


def test_an_older_record_that_was_rewrapped_survives_the_drop() -> None:
    """A compromised coordinator can cause this (threat model, L8)."""
    life = SuspensionScenario()
    before, first = life.record, life.domain.state.newest_key_id
    life.suspend()
    life.rotate()
    carried = life.domain.rewrap_record(before).change
    assert carried is not None
    life.drop(first)
    assert life.get_suspension_status() == "SUSPEND_COMPLETE"
    life.start_modules()
    blob = base64.b64encode(life.ciphertexts[life.closed]).decode()
    assert life.try_execute("Decrypt", life.closed, apply_key_change(before, carried), CiphertextBlob=blob).code == ""


def test_a_suspended_key_cannot_be_used(suspension_scenario: SuspensionScenario) -> None:
    """Nor enabled, nor suspended for another owner."""
    resting, theirs = suspension_scenario.record, base64.b64encode(load_fixed_private_key("mallory")).decode()
    blob = base64.b64encode(suspension_scenario.ciphertexts[suspension_scenario.closed]).decode()
    refused: dict[str, tuple[str, dict[str, str]]] = {
        "Encrypt": ("DisabledException", {"Plaintext": MESSAGE}),
        "Decrypt": ("DisabledException", {"CiphertextBlob": blob}),
        "GenerateDataKey": ("DisabledException", {"KeySpec": "AES_256"}),
        "GenerateDataKeyWithoutPlaintext": ("DisabledException", {"KeySpec": "AES_256"}),
        "GenerateDataKeyPair": ("DisabledException", {"KeyPairSpec": "ECC_NIST_P256"}),
        "GenerateDataKeyPairWithoutPlaintext": ("DisabledException", {"KeyPairSpec": "ECC_NIST_P256"}),
        "RotateKeyOnDemand": ("DisabledException", {}),
        "EnableKey": ("KMSInvalidStateException", {}),
        SUSPEND_KEY_OPERATION: (
            "KMSInvalidStateException",
            {"PublicKey": base64.b64encode(load_fixed_public_key("mallory")).decode()},
        ),
        REINSTATE_KEY_OPERATION: ("ValidationException", {"PrivateKey": theirs}),
    }
    codes = {
        name: suspension_scenario.try_execute(name, suspension_scenario.closed, **members).code
        for name, (_, members) in refused.items()
    }
    assert codes == {name: code for name, (code, _) in refused.items()}
    assert suspension_scenario.record == resting


@pytest.mark.parametrize("places", [(0, 1), (1, 0)])
def test_reencrypt_needs_two_active_keys(suspension_scenario: SuspensionScenario, places: tuple[int, int]) -> None:
    """It fails if either key is suspended."""
    source, destination = ((suspension_scenario.closed, suspension_scenario.kept)[place] for place in places)
    blob = base64.b64encode(suspension_scenario.ciphertexts[source]).decode()
    body = json.dumps({"CiphertextBlob": blob, "DestinationKeyId": destination}).encode()
    records = [suspension_scenario.front_end.records[key] for key in (source, destination)]
    assert suspension_scenario.front_end.submit_one("ReEncrypt", body, *records).code == "DisabledException"


def test_the_owner_reinstates_the_key_after_several_rotations(suspension_scenario: SuspensionScenario) -> None:
    """Ciphertexts of every version decrypt."""
    suspension_scenario.reinstate()
    ciphertexts = [suspension_scenario.ciphertexts[suspension_scenario.closed]]
    for _ in range(2):
        suspension_scenario.execute("RotateKeyOnDemand", suspension_scenario.closed)
        ciphertexts.append(suspension_scenario.make_ciphertext(suspension_scenario.closed))
    suspension_scenario.suspend()
    for _ in range(3):
        suspension_scenario.renew()
    suspension_scenario.reinstate()
    assert [suspension_scenario.decrypt_with_reinstated_key(one) for one in ciphertexts] == [SECRET_PLAINTEXT] * 3
    assert {read_domain_key_id(one) for one in suspension_scenario.record.tokens.values()} == {
        suspension_scenario.domain.state.newest_key_id
    }
    assert suspension_scenario.get_suspension_status() == "NONE"
    suspension_scenario.renew()
    assert (
        suspension_scenario.decrypt_with_reinstated_key(suspension_scenario.make_ciphertext(suspension_scenario.closed))
        == SECRET_PLAINTEXT
    )


SIGNING_CASES = {
    "ECC_NIST_P256": ("SIGN_VERIFY", "Sign", "Verify", "Signature", {"SigningAlgorithm": "ECDSA_SHA_256"}),
    "RSA_2048": ("SIGN_VERIFY", "Sign", "Verify", "Signature", {"SigningAlgorithm": "RSASSA_PSS_SHA_256"}),
    "HMAC_256": ("GENERATE_VERIFY_MAC", "GenerateMac", "VerifyMac", "Mac", {"MacAlgorithm": "HMAC_SHA_256"}),
}


@pytest.mark.parametrize("spec", SIGNING_CASES)
def test_keys_of_other_specs_can_be_reinstated(suspension_scenario: SuspensionScenario, spec: str) -> None:
    """Signatures from before and after verify with the same public key."""
    usage, make, verify, made, algorithm = SIGNING_CASES[spec]
    key = suspension_scenario.front_end.create(KeySpec=spec, KeyUsage=usage, Policy=SHREDDABLE_POLICY)
    members = {"Message": MESSAGE, **algorithm}
    before = suspension_scenario.execute(make, key, **members)[made]
    suspension_scenario.suspend(key)
    assert suspension_scenario.try_execute(make, key, **members).code == "DisabledException"
    for _ in range(2):
        suspension_scenario.renew()
    suspension_scenario.reinstate(key)
    for one in (before, suspension_scenario.execute(make, key, **members)[made]):
        assert suspension_scenario.execute(verify, key, **members, **{made: one})[f"{made}Valid"]


def test_a_suspended_key_is_rewrapped_without_opening_its_inner_layer(suspension_scenario: SuspensionScenario) -> None:
    """Only the outer layer changes."""
    locked, suspended = suspension_scenario.get_inner_layers(), suspension_scenario.get_suspension()
    assert len(locked) == 2
    suspension_scenario.rotate()
    assert {read_domain_key_id(one) for one in suspension_scenario.record.tokens.values()} == {
        suspension_scenario.domain.state.newest_key_id
    }
    assert (suspension_scenario.get_inner_layers(), suspension_scenario.get_suspension()) == (locked, suspended)


def _make_malicious_tokens(life: SuspensionScenario) -> dict[str, dict[int, bytes]]:
    """Return tokens that a malicious repository could supply. The key was suspended twice."""
    former = life.record.tokens
    life.reinstate()
    ordinary = life.record.tokens
    life.suspend()
    life.suspend(life.kept)
    first, second = life.record.tokens.values()
    return {
        "swapped": {1: second, 2: first},
        "edited": {1: first, 2: second[:-1] + bytes((second[-1] ^ 1,))},
        "mixed with one of another suspension": {1: first, 2: former[2]},
        "mixed with an ordinary one": {1: ordinary[1], 2: second},
        "those of another suspended key": life.front_end.records[life.kept].tokens,
    }


def test_a_key_is_reinstated_only_from_its_own_tokens(suspension_scenario: SuspensionScenario) -> None:
    """Others do not match the metadata record, and do not open for the owner."""
    sent = base64.b64encode(load_fixed_private_key()).decode()
    spoiled = _make_malicious_tokens(suspension_scenario)
    resting = suspension_scenario.record
    for how, tokens in spoiled.items():
        record = msgspec.structs.replace(resting, tokens=tokens)
        assert suspension_scenario.domain.rewrap_record(record).refusal_number == RecordError.number, how
        assert (
            suspension_scenario.try_execute(
                REINSTATE_KEY_OPERATION, suspension_scenario.closed, record, PrivateKey=sent
            ).code
            == INTERNAL_ERROR_CODE
        ), how
        forged = suspension_scenario.forge_record(resting, tokens)
        refusals = {INTERNAL_ERROR_CODE, "ValidationException"}  # the lock is another one than that of the tokens
        assert (
            suspension_scenario.try_execute(
                REINSTATE_KEY_OPERATION, suspension_scenario.closed, forged, PrivateKey=sent
            ).code
            in refusals
        ), how
    assert suspension_scenario.record == resting
    suspension_scenario.reinstate()
    assert (
        suspension_scenario.decrypt_with_reinstated_key(suspension_scenario.ciphertexts[suspension_scenario.closed])
        == SECRET_PLAINTEXT
    )


def test_suspended_and_regular_tokens_are_not_interchangeable(suspension_scenario: SuspensionScenario) -> None:
    """Not even with a forged metadata record."""
    kept, sent = (
        suspension_scenario.front_end.records[suspension_scenario.kept],
        base64.b64encode(load_fixed_public_key()).decode(),
    )
    as_ordinary = suspension_scenario.forge_record(
        suspension_scenario.record, suspension_scenario.record.tokens, suspended=None
    )
    as_suspended = suspension_scenario.forge_record(kept, kept.tokens, suspended=suspension_scenario.get_suspension())
    assert (
        suspension_scenario.try_execute("Encrypt", suspension_scenario.closed, as_ordinary, Plaintext=MESSAGE).code
        == INTERNAL_ERROR_CODE
    )
    assert (
        suspension_scenario.try_execute(
            SUSPEND_KEY_OPERATION, suspension_scenario.closed, as_ordinary, PublicKey=sent
        ).code
        == INTERNAL_ERROR_CODE
    )
    suspension_scenario.change(AddDomainKey())
    for record in (as_ordinary, as_suspended, msgspec.structs.replace(kept, tokens=suspension_scenario.record.tokens)):
        assert suspension_scenario.domain.rewrap_record(record).refusal_number == RecordError.number


def _shred_key(life: SuspensionScenario) -> None:
    life.shred()


def _delete_key(life: SuspensionScenario) -> None:
    """End the key after its scheduled deletion."""
    life.execute("ScheduleKeyDeletion", life.closed, PendingWindowInDays=7)
    life.domain.clock.time += WEEK_MS
    life.begin_session()
    said = life.domain.hosts[0].call(AttestDue((life.record.head,)))
    assert isinstance(said, KeysDueForDeletionResponse)
    ended = life.domain.hosts[1].call(EndDue(life.record.head, {}, said.statements[0]))
    assert isinstance(ended, ScheduledDeletionResponse)
    life.front_end.apply(ended.change)
    life.marked = True


@pytest.mark.parametrize("end", [_shred_key, _delete_key])
def test_a_suspended_key_can_be_shredded(
    suspension_scenario: SuspensionScenario, end: Callable[[SuspensionScenario], None]
) -> None:
    """Its receipt lists every domain key that it was sealed under. It cannot be reinstated afterwards."""
    suspension_scenario.renew()
    second = suspension_scenario.domain.state.newest_key_id
    end(suspension_scenario)
    suspension_scenario.renew()
    assert suspension_scenario.read_shredding_status() == "SHRED_COMPLETE"
    body = receipts.verify_receipt(
        collect_receipt(suspension_scenario.domain, suspension_scenario.record),
        verify_domain_states(suspension_scenario.domain.genesis, suspension_scenario.domain.tokens),
    )
    left_behind = [(one.version, one.token, [key.id for key in one.domain_keys]) for one in body.materials]
    assert left_behind == [
        (version, sha256(token), [suspension_scenario.old, second])
        for version, token in suspension_scenario.record.tokens.items()
    ]
    assert (body.key_id, body.sealing_keys_that_may_still_exist) == (suspension_scenario.closed, ())
    attacker = suspension_scenario.make_attacker()
    attacker.owners.add(load_fixed_private_key())
    attacker.attack()
    assert set(attacker.materials) == {suspension_scenario.kept}


def test_no_secret_outlives_the_request() -> None:
    """No module's memory contains the material, the wrapped key or a private key afterwards."""
    life = SuspensionScenario()
    vault = life.domain.hosts[0].module.vault
    key, secrets = vault.open_record(life.record), set()
    for version in life.record.tokens:
        with vault.decrypt_material(key, version) as material:
            secrets.add(bytes(material.view))

    def found() -> set[bytes]:
        left = [*find_reachable_bytes([host.module for host in life.domain.hosts]), *find_reachable_bytes(get_arena())]
        return {secret for secret in secrets if any(secret in one for one in left)}

    life.suspend()
    secrets.add(life.unwrap_lock_key())
    assert not found()
    for owner, code in (("mallory", "ValidationException"), ("alice", "")):
        sent = base64.b64encode(load_fixed_private_key(owner))
        secrets |= {load_fixed_private_key(owner), sent}
        assert life.try_execute(REINSTATE_KEY_OPERATION, life.closed, PrivateKey=sent.decode()).code == code
        assert not found()
