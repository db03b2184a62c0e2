"""The life cycle of keys, compared with a simple reference model (``docs/reference/key-states.md``)."""

from dataclasses import dataclass, field
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, consumes, invariant, rule

from keystead.errors import ServiceError
from keystead.identifiers import KeyId
from tests.effort import choose_repetitions
from tests.simulators.operations import SimulatedService

ALIASES = st.sampled_from(("alias/a", "alias/b", "alias/c"))
CONTEXTS = st.sampled_from((None, {"a": "1"}, {"a": "2"}))
SECOND_MS = 1_000
HOUR_MS = 3_600_000
MAX_ELAPSED_DAYS = 6


@dataclass
class ModelKey:
    """The model's state of one key."""

    state: str = "Enabled"
    versions: int = 1
    description: str = ""
    tags: dict[str, str] = field(default_factory=dict)
    changes: int = 1
    used: int = 0
    """When a use was noted, and for what."""
    used_for: str | None = None
    old_uses: dict[int, int] = field(default_factory=dict)
    """When a use of each older version was noted."""


@dataclass(frozen=True)
class Ciphertext:
    """A ciphertext and its expected plaintext."""

    key_id: KeyId
    version: int
    context: dict[str, str] | None
    plaintext: bytes
    ciphertext: bytes


class KeyLifeCycle(RuleBasedStateMachine):
    """Requests in any order; service and model must agree on each outcome."""

    keys: Bundle[KeyId] = Bundle("keys")
    ciphertexts: Bundle[Ciphertext] = Bundle("ciphertexts")

    def __init__(self) -> None:
        super().__init__()
        self.service = SimulatedService()
        self.latest = self.service.clock + MAX_ELAPSED_DAYS * 24 * HOUR_MS
        self.model: dict[KeyId, ModelKey] = {}
        self.names: dict[str, KeyId] = {}

    def try_call(self, operation: str, **members: Any) -> str:
        """Return the service's error, or ``ok``."""
        self.service.clock += SECOND_MS
        try:
            self.service.call(operation, **members)
        except ServiceError as error:
            return error.code
        return "ok"

    def predict_use_outcome(self, key_id: KeyId) -> str:
        """Return the expected outcome of using the key."""
        errors = {"Disabled": "DisabledException", "PendingDeletion": "KMSInvalidStateException"}
        return errors.get(self.model[key_id].state, "ok")

    def predict_change_outcome(self, key_id: KeyId) -> str:
        """Return the expected outcome of changing the key."""
        return "KMSInvalidStateException" if self.model[key_id].state == "PendingDeletion" else "ok"

    def record_use(self, operation: str, *keys: KeyId, opened: Ciphertext | None = None) -> None:
        """Record a successful use, at most one per hour of the key and of each older version that opens something."""
        now = self.service.clock
        for key_id in set(keys):
            model = self.model[key_id]
            is_old = opened is not None and opened.key_id == key_id and opened.version < model.versions
            old = {opened.version: now} if is_old and now - model.old_uses.get(opened.version, 0) >= HOUR_MS else {}
            if old or now - model.used >= HOUR_MS:
                model.used, model.used_for = now, operation
                model.old_uses |= old
                model.changes += 1

    @rule(hours=st.integers(1, 30))
    def wait(self, hours: int) -> None:
        """Advance the clock, but never until a deletion is due."""
        self.service.clock += min(hours * HOUR_MS, self.latest - self.service.clock)

    @rule(target=keys)
    def create(self) -> KeyId:
        """Create a key."""
        key_id = self.service.create()
        assert key_id not in self.model
        self.model[key_id] = ModelKey()
        return key_id

    @rule(target=ciphertexts, key_id=keys, context=CONTEXTS, plaintext=st.binary(min_size=1, max_size=8))
    def encrypt(self, key_id: KeyId, context: dict[str, str] | None, plaintext: bytes) -> Any:
        """Encrypt under the newest version, if the key is enabled."""
        expected = self.predict_use_outcome(key_id)
        members: dict[str, Any] = {"key_id": key_id, "plaintext": plaintext, "encryption_context": context}
        if expected != "ok":
            assert self.try_call("Encrypt", **members) == expected
            return Ciphertext(key_id, 0, context, plaintext, b"")
        ciphertext = self.service.encrypt(key_id, plaintext, encryption_context=context)
        self.record_use("Encrypt", key_id)
        return Ciphertext(key_id, self.model[key_id].versions, context, plaintext, ciphertext)

    @rule(sealed=ciphertexts, context=CONTEXTS)
    def decrypt(self, sealed: Ciphertext, context: dict[str, str] | None) -> None:
        """Decrypt, which succeeds if the key is enabled and the context is right."""
        if not sealed.ciphertext:
            return
        members: dict[str, Any] = {"ciphertext_blob": sealed.ciphertext, "encryption_context": context}
        expected = self.predict_use_outcome(sealed.key_id)
        if expected == "ok" and context == sealed.context:
            answer = self.service.call("Decrypt", **members)
            self.record_use("Decrypt", sealed.key_id, opened=sealed)
            versions = self.service.read_key_metadata(sealed.key_id).versions
            assert answer.plaintext == sealed.plaintext
            assert answer.key_material_id == versions[sealed.version - 1].material_id.hex()
        else:
            assert self.try_call("Decrypt", **members) == (
                "InvalidCiphertextException" if expected == "ok" else expected
            )

    @rule(key_id=keys)
    def rotate(self, key_id: KeyId) -> None:
        """Add a version, 25 at most."""
        model, expected = self.model[key_id], self.predict_use_outcome(key_id)
        if expected == "ok" and model.versions > 25:
            expected = "LimitExceededException"
        assert self.try_call("RotateKeyOnDemand", key_id=key_id) == expected
        if expected == "ok":
            model.versions += 1
            model.changes += 1

    @rule(key_id=keys, state=st.sampled_from(("Enabled", "Disabled")))
    def enable_or_disable_key(self, key_id: KeyId, state: str) -> None:
        """Enable or disable a key, unless it is pending deletion."""
        model, expected = self.model[key_id], self.predict_change_outcome(key_id)
        assert self.try_call("EnableKey" if state == "Enabled" else "DisableKey", key_id=key_id) == expected
        if expected == "ok":
            model.state = state
            model.changes += 1

    @rule(key_id=keys, days=st.sampled_from((6, 7, 30, 31, None)))
    def schedule_deletion(self, key_id: KeyId, days: int | None) -> None:
        """Schedule a deletion once, within the allowed period."""
        expected = self.predict_change_outcome(key_id)
        if expected == "ok" and days in (6, 31):
            expected = "ValidationException"
        assert self.try_call("ScheduleKeyDeletion", key_id=key_id, pending_window_in_days=days) == expected
        if expected == "ok":
            self.model[key_id].state = "PendingDeletion"
            self.model[key_id].changes += 1

    @rule(key_id=keys)
    def cancel_deletion(self, key_id: KeyId) -> None:
        """Cancel a deletion, which leaves the key disabled."""
        expected = "ok" if self.model[key_id].state == "PendingDeletion" else "KMSInvalidStateException"
        assert self.try_call("CancelKeyDeletion", key_id=key_id) == expected
        if expected == "ok":
            self.model[key_id].state = "Disabled"
            self.model[key_id].changes += 1

    @rule(key_id=keys, description=st.sampled_from(("", "one", "other")))
    def update_description(self, key_id: KeyId, description: str) -> None:
        """Replace the description."""
        expected = self.predict_change_outcome(key_id)
        assert self.try_call("UpdateKeyDescription", key_id=key_id, description=description) == expected
        if expected == "ok":
            self.model[key_id].description = description
            self.model[key_id].changes += 1

    @rule(name=ALIASES, key_id=keys)
    def create_alias(self, name: str, key_id: KeyId) -> None:
        """Create an alias with an unused name."""
        expected = self.predict_change_outcome(key_id)
        if expected == "ok" and name in self.names:
            expected = "AlreadyExistsException"
        assert self.try_call("CreateAlias", alias_name=name, target_key_id=key_id) == expected
        if expected == "ok":
            self.names[name] = key_id
            self.model[key_id].changes += 1

    @rule(name=ALIASES, key_id=keys)
    def update_alias(self, name: str, key_id: KeyId) -> None:
        """Point an existing alias to another key."""
        expected = self.predict_change_outcome(key_id) if name in self.names else "NotFoundException"
        assert self.try_call("UpdateAlias", alias_name=name, target_key_id=key_id) == expected
        if expected == "ok":
            for changed in {self.names[name], key_id}:
                self.model[changed].changes += 1
            self.names[name] = key_id

    @rule(name=ALIASES)
    def delete_alias(self, name: str) -> None:
        """Delete an existing alias, whatever the state of its key."""
        expected = "ok" if name in self.names else "NotFoundException"
        assert self.try_call("DeleteAlias", alias_name=name) == expected
        if expected == "ok":
            self.model[self.names.pop(name)].changes += 1

    @rule(sealed=consumes(ciphertexts), key_id=keys)
    def reencrypt(self, sealed: Ciphertext, key_id: KeyId) -> None:
        """Reencrypt under another key; both must be usable."""
        if not sealed.ciphertext:
            return
        members: dict[str, Any] = {
            "ciphertext_blob": sealed.ciphertext,
            "source_encryption_context": sealed.context,
            "destination_key_id": key_id,
        }
        refusals = [
            code for code in (self.predict_use_outcome(sealed.key_id), self.predict_use_outcome(key_id)) if code != "ok"
        ]
        if refusals:
            assert self.try_call("ReEncrypt", **members) == refusals[0]
        else:
            moved = self.service.call("ReEncrypt", **members).ciphertext_blob
            self.record_use("ReEncrypt", sealed.key_id, key_id, opened=sealed)
            assert self.service.decrypt(moved, key_id=key_id) == sealed.plaintext

    @invariant()
    def check_service_agrees_with_model(self) -> None:
        """Lists, descriptions, aliases and last uses agree with the model for every key."""
        assert [entry.key_id for entry in self.service.call("ListKeys").keys] == sorted(self.model)
        aliases = {entry.alias_name: entry.target_key_id for entry in self.service.call("ListAliases").aliases}
        assert aliases == self.names
        for key_id, model in self.model.items():
            told = self.service.call("DescribeKey", key_id=key_id).key_metadata
            assert (told.key_state, told.enabled) == (model.state, model.state == "Enabled")
            assert told.description == model.description
            assert (told.deletion_date is None) == (model.state != "PendingDeletion")
            last = self.service.call("GetKeyLastUsage", key_id=key_id).key_last_usage
            assert (last.operation, last.timestamp or 0) == (model.used_for, model.used / SECOND_MS)
            metadata = self.service.read_key_metadata(key_id)
            assert (len(metadata.versions), metadata.generation) == (model.versions, model.changes)


TestKeyLife = KeyLifeCycle.TestCase
TestKeyLife.settings = settings(max_examples=choose_repetitions(20, 1_000), stateful_step_count=40, deadline=None)
