"""Each bug that is injected into a component violates an invariant that the simulation reports."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import pytest
from msgspec import structs

from keystead.core.domain import succession
from keystead.core.keys.metadata import convert_to_oldest_format
from keystead.core.keys.record import KeyTransaction, VerifiedKeyRecord
from keystead.core.operations import operation
from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.rewrapping import WrappedKeyRecord
from keystead.key_requests.records_cache import RecordsCache
from keystead.primitives.sealing import NONCE_BYTES
from keystead.services.security_module.requests.rewrapping import RecordRewrapper
from keystead.services.security_module.state.module_file import FILE_NAME, EncryptedStateFile
from keystead.services.security_module.state.root_slot import RootSecretsInFiles
from keystead.services.security_module.vault.vault import DomainVault
from tests.simulation import domain_change
from tests.simulation.random_history import run_history
from tests.simulation.slow_repository import SlowRepository
from tests.simulators.invariants import check_invariants
from tests.simulators.loop import HorizonPassed

SEEDS = (1, 11, 26, *range(2, 7))
"""Histories to try until one of them shows the mistake. Only 11 and 26 show a stale cache."""

Break = Callable[[pytest.MonkeyPatch], None]


def inject_lost_writes(patch: pytest.MonkeyPatch) -> None:
    """The repository acknowledges every fourth change without storing it."""
    apply, count = SlowRepository.apply, [0]

    async def forgets(self: SlowRepository, change: KeyTransaction, **_: bool) -> None:
        count[0] += 1
        if count[0] % 4:
            await apply(self, change)

    patch.setattr(SlowRepository, "apply", forgets)


def inject_stale_cache(patch: pytest.MonkeyPatch) -> None:
    """A front end does not read its own writes."""
    patch.setattr(RecordsCache, "invalidate", lambda _self, _change: None)


def inject_ignored_key_state(patch: pytest.MonkeyPatch) -> None:
    """A module ignores the key's state."""
    patch.setattr(operation, "check_key_state", lambda *_: None)


def inject_wrong_plaintext(patch: pytest.MonkeyPatch) -> None:
    """A module encrypts the wrong plaintext."""
    encryptor = DomainVault.make_encryptor

    def wrong(self: DomainVault, key: VerifiedKeyRecord, context: Mapping[str, str]) -> Callable[[Buffer], bytes]:
        encrypt = encryptor(self, key, context)
        return lambda plaintext: encrypt(bytes(plaintext)[::-1] + b"!")

    patch.setattr(DomainVault, "make_encryptor", wrong)


def inject_plaintext_key_storage(patch: pytest.MonkeyPatch) -> None:
    """A module stores a plaintext copy beside its encrypted file."""
    save = EncryptedStateFile.save

    def leaks(self: Any, content: Buffer) -> None:
        save(self, content)
        self._disk.write(f"{FILE_NAME}.copy", bytes(content))

    patch.setattr(EncryptedStateFile, "save", leaks)


def inject_lost_shredding_marks(patch: pytest.MonkeyPatch) -> None:
    """A module that rewraps a record drops the mark for shredding."""
    opened = vars(RecordRewrapper)["_open_record"]

    def forgets(self: RecordRewrapper, resting: WrappedKeyRecord) -> VerifiedKeyRecord:
        key: VerifiedKeyRecord = opened(self, resting)
        return structs.replace(
            key, metadata=convert_to_oldest_format(structs.replace(key.metadata, shredded=0, tombstone=None))
        )

    patch.setattr(RecordRewrapper, "_open_record", forgets)


def inject_retained_root_secrets(patch: pytest.MonkeyPatch) -> None:
    """A module keeps the earlier generations of its root secret."""
    patch.setattr(RootSecretsInFiles, "destroy", lambda *_: None)


def inject_missing_quorum_check(patch: pytest.MonkeyPatch) -> None:
    """Nobody counts signatures, and one operator acts alone."""
    patch.setattr(succession, "require_quorum", lambda *_: None)
    patch.setattr(domain_change, "GOVERNORS", frozenset({"alice"}))


def inject_nonce_reuse(patch: pytest.MonkeyPatch) -> None:
    """A module reuses nonces."""
    patch.setattr(DomainVault, "_next_nonce", lambda _: bytes(NONCE_BYTES))


MISTAKES: dict[str, tuple[Break, str]] = {
    "a write is lost": (inject_lost_writes, "I1"),
    "a front end does not read its own writes": (inject_stale_cache, "I9"),
    "disabled keys serve": (inject_ignored_key_state, "I9"),
    "another plaintext is encrypted": (inject_wrong_plaintext, "I3"),
    "keys rest in clear": (inject_plaintext_key_storage, "I4"),
    "one signature is enough": (inject_missing_quorum_check, "I5"),
    "nonces repeat": (inject_nonce_reuse, "I8"),
    "marks to be shredded are lost in a rotation": (inject_lost_shredding_marks, "I2"),
    "old generations of the root slot stay": (inject_retained_root_secrets, "I2"),
}


@pytest.mark.parametrize("name", MISTAKES)
def test_an_injected_bug_violates_its_invariant(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """In one of a few random histories."""
    broken, invariant = MISTAKES[name]
    broken(monkeypatch)
    found: set[str] = set()
    for seed in SEEDS:
        with suppress(HorizonPassed):  # a bug can keep a history from ending, which then shows nothing
            found |= {violation.invariant for violation in check_invariants(run_history(seed).history).violations}
        if invariant in found:
            return
    pytest.fail(f"only {found} were found")
