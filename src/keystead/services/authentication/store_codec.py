"""Encodes and decodes the identity store one entry at a time.

A single call of msgspec for the whole store would hold the interpreter lock for milliseconds, and so stop the thread
that signs proofs.
"""

from collections.abc import Callable
from typing import Final, Generic, TypeVar

import msgspec
from msgspec.structs import asdict, replace

from keystead.core.encoding import StrictCodec, shortened
from keystead.core.identities.managed_policies import ManagedPolicy
from keystead.core.identities.register import Identity
from keystead.core.identities.sealing_keys import StoredRegister
from keystead.errors import FormatError

_FIELDS_BEFORE_HISTORY: Final = 10
_NAME: Final = "a register of identities"
_ARN_PARTS: Final = 6
_KINDS: Final = frozenset({"root", "user", "role"})
EntryType = TypeVar("EntryType", Identity, ManagedPolicy)


class _RawStore(StoredRegister, frozen=True, array_like=True):
    """The store with its long lists still encoded."""

    identities: tuple[msgspec.Raw, ...] = ()  # type: ignore[assignment]
    policies: tuple[msgspec.Raw, ...] = ()  # type: ignore[assignment]


_encoder: Final = msgspec.msgpack.Encoder()
_codec: Final[StrictCodec[StoredRegister]] = StrictCodec(_RawStore, _NAME, shortened(_RawStore, _FIELDS_BEFORE_HISTORY))


def encode_store(stored: StoredRegister) -> bytes:
    """Return the canonical encoding."""
    identities = tuple([msgspec.Raw(_encoder.encode(identity)) for identity in stored.identities])
    policies = tuple([msgspec.Raw(_encoder.encode(policy)) for policy in stored.policies])
    return _codec.encode(replace(stored, identities=identities, policies=policies))


class StoreDecoder:
    """Decodes versions of one store, on any thread. Entries that did not change are the same objects as before."""

    def __init__(self) -> None:
        """Start with empty caches."""
        self._identities = _EntryDecoder(Identity, is_valid_identity)
        self._policies = _EntryDecoder(ManagedPolicy, _is_valid_policy)

    def decode(self, content: bytes) -> StoredRegister:
        """Return the store; raises FormatError unless it is canonical and a service could run on it."""
        fields = asdict(_codec.decode(content))
        if not fields["session_keys"] or not fields["bucket_keys"]:
            raise FormatError(f"{_NAME} must have keys for sessions and buckets")
        fields["identities"] = self._identities.decode_all(fields["identities"])
        fields["policies"] = self._policies.decode_all(fields["policies"])
        return StoredRegister(**fields)


class _EntryDecoder(Generic[EntryType]):
    def __init__(self, kind: type[EntryType], is_valid: Callable[[EntryType], bool]) -> None:
        self._codec: StrictCodec[EntryType] = StrictCodec(kind, f"an entry of {_NAME}")
        self._is_valid: Callable[[EntryType], bool] = is_valid
        self._previous: dict[bytes, EntryType] = {}

    def decode_all(self, entries: tuple[msgspec.Raw, ...]) -> tuple[EntryType, ...]:
        previous, encodings = self._previous, [bytes(entry) for entry in entries]
        decoded = {encoded: previous.get(encoded) or self._decode(encoded) for encoded in encodings}
        self._previous = decoded
        return tuple([decoded[encoded] for encoded in encodings])

    def _decode(self, encoded: bytes) -> EntryType:
        entry = self._codec.decode(encoded)
        if not self._is_valid(entry):
            raise FormatError(f"{_NAME} has an entry with a malformed ARN or inconsistent fields")
        return entry


def is_valid_identity(identity: Identity) -> bool:
    """Whether the properties of an identity can be computed."""
    has_arn = len(identity.arn.split(":", _ARN_PARTS - 1)) == _ARN_PARTS
    return has_arn and identity.kind in _KINDS and len(identity.policy_names) <= len(identity.policies)


def _is_valid_policy(policy: ManagedPolicy) -> bool:
    has_arn = len(policy.arn.split(":", _ARN_PARTS - 1)) == _ARN_PARTS
    return has_arn and any(version.number == policy.default for version in policy.versions)
