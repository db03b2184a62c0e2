"""Automatic key rotation, compared with a simple reference model, while clocks jump and modules disagree."""

from dataclasses import dataclass, field

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, invariant, rule

from keystead.core.keys.metadata import DAY_MS
from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.versions import rotate_due_key
from keystead.errors import ConflictError, RotationNotDue, ServiceError
from keystead.identifiers import KeyId
from tests.effort import choose_repetitions
from tests.simulators.operations import START_TIME_MS, SimulatedService

MODULE_COUNT = 2
ROTATION_PERIODS_DAYS = st.sampled_from((None, 90, 91, 2560))
CLOCK_JUMPS_DAYS = st.sampled_from((-400, -90, -1, 0, 1, 89, 90, 400, 3000))


@dataclass
class ModelKey:
    """The model's state of one key."""

    state: str = "Enabled"
    period: int = 0
    due: int = 0
    kinds: list[str] = field(default_factory=lambda: ["CREATED"])
    days: list[int] = field(default_factory=list)
    """The days that it was rotated for."""


class RotationLifeCycle(RuleBasedStateMachine):
    """Requests, sweeps and clock changes in any order; a new version may be stored late or never."""

    keys: Bundle[KeyId] = Bundle("keys")
    made: Bundle[tuple[KeyId, int, KeyTransaction, int]] = Bundle("made")

    def __init__(self) -> None:
        super().__init__()
        self.service = SimulatedService()
        self.clocks = [START_TIME_MS + 4000 * DAY_MS] * MODULE_COUNT
        self.model: dict[KeyId, ModelKey] = {}
        self.ciphertexts: list[tuple[KeyId, int, bytes]] = []

    def try_call(self, operation: str, key_id: KeyId, module: int, **members: object) -> str:
        """Return the error that a module answers with, or ``ok``."""
        self.service.clock = self.clocks[module]
        try:
            self.service.call(operation, key_id=key_id, **members)
        except ServiceError as error:
            return error.code
        return "ok"

    @rule(target=keys)
    def create(self) -> KeyId:
        """Create a key without automatic rotation."""
        self.service.clock = self.clocks[0]
        key_id = self.service.create()
        self.model[key_id] = ModelKey()
        return key_id

    @rule(module=st.integers(0, MODULE_COUNT - 1), days=CLOCK_JUMPS_DAYS)
    def shift_clock(self, module: int, days: int) -> None:
        """Move a module's clock forward or back."""
        self.clocks[module] = max(START_TIME_MS + DAY_MS, self.clocks[module] + days * DAY_MS)

    @rule(key_id=keys, module=st.integers(0, MODULE_COUNT - 1), period=ROTATION_PERIODS_DAYS)
    def enable(self, key_id: KeyId, module: int, period: int | None) -> None:
        """Enable rotation; the period starts at the time of the module that executes the request."""
        model = self.model[key_id]
        outcome = self.try_call("EnableKeyRotation", key_id, module, rotation_period_in_days=period)
        assert outcome == ("ok" if model.state == "Enabled" else "DisabledException")
        if outcome == "ok":
            model.period = period or 365
            model.due = self.clocks[module] + model.period * DAY_MS

    @rule(key_id=keys)
    def disable(self, key_id: KeyId) -> None:
        """Disable rotation, which removes the date."""
        model = self.model[key_id]
        outcome = self.try_call("DisableKeyRotation", key_id, 0)
        assert outcome == ("ok" if model.state == "Enabled" else "DisabledException")
        if outcome == "ok":
            model.period = model.due = 0

    @rule(key_id=keys, state=st.sampled_from(("Enabled", "Disabled")))
    def enable_or_disable_key(self, key_id: KeyId, state: str) -> None:
        """Enable or disable the key, which keeps its date."""
        assert self.try_call("EnableKey" if state == "Enabled" else "DisableKey", key_id, 0) == "ok"
        self.model[key_id].state = state

    @rule(key_id=keys, module=st.integers(0, MODULE_COUNT - 1))
    def rotate_on_demand(self, key_id: KeyId, module: int) -> None:
        """Rotate now, which keeps the date; refused near or after the date."""
        model = self.model[key_id]
        if model.state != "Enabled":
            expected = "DisabledException"
        elif model.kinds.count("ON_DEMAND") == 25:
            expected = "LimitExceededException"
        else:
            expected = "ConflictException" if 0 < model.due <= self.clocks[module] + DAY_MS // 72 else "ok"
        assert self.try_call("RotateKeyOnDemand", key_id, module) == expected
        if expected == "ok":
            model.kinds.append("ON_DEMAND")

    @rule(target=made, key_id=keys, module=st.integers(0, MODULE_COUNT - 1))
    def prepare_due_rotation(self, key_id: KeyId, module: int) -> tuple[KeyId, int, KeyTransaction, int]:
        """Have a module make a version, which it does exactly if the key is due by its clock; do not store it yet."""
        model, now = self.model[key_id], self.clocks[module]
        is_from_wrong_clock = model.due - now > (2 * model.period + 1) * DAY_MS
        due = model.state == "Enabled" and (0 < model.due <= now or is_from_wrong_clock)
        key = self.service.open(self.service.records[key_id])
        try:
            change = rotate_due_key(self.service.vault, key, now)
        except RotationNotDue:
            assert not due
            return key_id, 0, KeyTransaction(()), now
        assert due
        return key_id, key.metadata.generation, change, now

    @rule(found=made)
    def store(self, found: tuple[KeyId, int, KeyTransaction, int]) -> None:
        """Store the version, which succeeds once at most, and only if the key is unchanged."""
        key_id, generation, change, now = found
        if not change.keys:
            return
        model, fresh = self.model[key_id], self.service.read_key_metadata(key_id).generation == generation
        try:
            self.service.apply(change)
        except ConflictError:
            assert not fresh
            return
        assert fresh
        model.kinds.append("AUTOMATIC")
        model.days.append(model.due)
        kept = model.due + model.period * DAY_MS
        model.due = kept if model.due <= now < kept else now + model.period * DAY_MS

    @rule(key_id=keys)
    def encrypt(self, key_id: KeyId) -> None:
        """Encrypt under the newest version, due or not."""
        if self.model[key_id].state == "Enabled":
            ciphertext = self.service.encrypt(key_id)
            self.ciphertexts.append((key_id, len(self.model[key_id].kinds), ciphertext))

    @invariant()
    def check_service_agrees_with_model(self) -> None:
        """Status, rotations and ciphertexts agree with the model, and no key rotated twice for one date."""
        for key_id, model in self.model.items():
            told = self.service.call("GetKeyRotationStatus", key_id=key_id)
            assert told.key_rotation_enabled is bool(model.period)
            assert told.rotation_period_in_days == (model.period or None)
            assert told.next_rotation_date == (model.due / 1000 if model.due else None)
            listed = self.service.call("ListKeyRotations", key_id=key_id).rotations
            assert [one.rotation_type for one in listed] == model.kinds[1:]
        for key_id, version, ciphertext in self.ciphertexts[-3:]:
            if self.model[key_id].state == "Enabled":
                answer = self.service.call("Decrypt", ciphertext_blob=ciphertext)
                material = self.service.read_key_metadata(key_id).versions[version - 1].material_id.hex()
                assert (answer.plaintext, answer.key_material_id) == (b"attack at dawn", material)


TestRotationLife = RotationLifeCycle.TestCase
TestRotationLife.settings = settings(max_examples=choose_repetitions(30, 1_500), stateful_step_count=40, deadline=None)
