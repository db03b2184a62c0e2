"""Encodes and decodes the identity store one entry at a time.

A single call of msgspec for the whole store would hold Python's global interpreter lock for milliseconds, and so stall
the thread that authenticates requests.
"""

from collections.abc import Callable
from typing import Any, Final

import msgspec
from msgspec.structs import asdict, replace

from keystead.core.encoding import StrictCodec, build_default_omitting_encoder
from keystead.core.identities.issuers import LEGACY_ISSUER_FIELD_COUNT, Issuer
from keystead.core.identities.managed_policies import ManagedPolicy
from keystead.core.identities.principals import Identity
from keystead.core.identities.splice import TupleDiff, diff_tuples
from keystead.core.identities.store import IdentityStore
from keystead.errors import FormatError

_REQUIRED_FIELD_COUNT_OF_STORE: Final = 10
"""Number of fields that are always written. The field ``history`` follows them, and is omitted if it is unset."""
_REQUIRED_FIELD_COUNT_OF_IDENTITY: Final = 13
"""Number of fields that are always written. The field ``certificates`` follows them, and is omitted if it is empty."""
_FORMAT_NAME: Final = "an identity store"
_MSGPACK_NIL: Final = b"\xc0"
_ARN_PART_COUNT: Final = 6
_IDENTITY_KINDS: Final = frozenset({"root", "user", "role"})


class _RawStore(IdentityStore, frozen=True, array_like=True):
    """The store with its identities and managed policies still encoded."""

    identities: tuple[msgspec.Raw, ...] = ()  # type: ignore[assignment]
    policies: tuple[msgspec.Raw, ...] = ()  # type: ignore[assignment]


_encoder: Final = msgspec.msgpack.Encoder()
_encode_fields: Final = build_default_omitting_encoder(_RawStore, _REQUIRED_FIELD_COUNT_OF_STORE)
_encode_identity: Final = build_default_omitting_encoder(Identity, _REQUIRED_FIELD_COUNT_OF_IDENTITY)
_encode_issuer: Final = build_default_omitting_encoder(Issuer, LEGACY_ISSUER_FIELD_COUNT)


def _encode_raw_store(stored: IdentityStore) -> bytes:
    issuers = tuple([msgspec.Raw(_encode_issuer(issuer)) for issuer in stored.issuers])
    return _encode_fields(replace(stored, issuers=issuers))


_codec: Final[StrictCodec[IdentityStore]] = StrictCodec(_RawStore, _FORMAT_NAME, _encode_raw_store)


def encode_store(stored: IdentityStore) -> bytes:
    """Return the canonical encoding."""
    identities = tuple([msgspec.Raw(_encode_identity(identity)) for identity in stored.identities])
    policies = tuple([msgspec.Raw(_encoder.encode(policy)) for policy in stored.policies])
    return _codec.encode(replace(stored, identities=identities, policies=policies))


class StoreCodec:
    """Encodes and decodes versions of one identity store, on any thread, reusing the objects of unchanged entries."""

    def __init__(self) -> None:
        """Start with empty caches."""
        self._identities = _EntryCodec(Identity, _encode_identity, is_valid_identity)
        self._policies = _EntryCodec(ManagedPolicy, _encoder.encode, _is_valid_policy)

    def encode(self, stored: IdentityStore) -> tuple[bytes, IdentityStore]:
        """Return the canonical encoding, and the store as ``decode`` would return it; raises like ``decode``."""
        identities, encoded_identities = self._identities.encode_all(stored.identities)
        policies, encoded_policies = self._policies.encode_all(stored.policies)
        rest = _codec.encode(replace(stored, identities=(), policies=(*map(msgspec.Raw, encoded_policies),)))
        fields: dict[str, Any] = _decode_fields(rest) | {"identities": identities, "policies": policies}
        # The identities are the first field, so rest[1] is their empty array. Unlike msgspec, join releases the
        # interpreter lock while it copies.
        header = _encoder.encode([None] * len(identities)).removesuffix(_MSGPACK_NIL * len(identities))
        return b"".join((rest[:1], header, *encoded_identities, rest[2:])), IdentityStore(**fields)

    def decode(self, content: bytes) -> IdentityStore:
        """Decode the identity store; raises FormatError if it is not canonically encoded or is unusable."""
        fields = _decode_fields(content)
        fields["identities"] = self._identities.decode_all(fields["identities"])
        fields["policies"] = self._policies.decode_all(fields["policies"])
        return IdentityStore(**fields)


def _decode_fields(content: bytes) -> dict[str, Any]:
    fields = asdict(_codec.decode(content))
    if not fields["session_keys"] or not fields["bucket_keys"]:
        raise FormatError("the identity store has no key for encrypting session tokens or S3 bucket settings")
    return fields


class _EntryCodec[EntryType: (Identity, ManagedPolicy)]:
    def __init__(
        self, kind: type[EntryType], encode: Callable[[EntryType], bytes], is_valid: Callable[[EntryType], bool]
    ) -> None:
        self._codec: StrictCodec[EntryType] = StrictCodec(kind, f"an entry of {_FORMAT_NAME}", encode)
        self._is_valid: Callable[[EntryType], bool] = is_valid
        self._latest: tuple[tuple[EntryType, ...], tuple[bytes, ...]] = (), ()
        """The entries of the latest version, and their encodings."""

    def encode_all(self, entries: tuple[EntryType, ...]) -> tuple[tuple[EntryType, ...], tuple[bytes, ...]]:
        """Encode the entries, and check each new encoding by decoding it again; raises FormatError.

        Returns two tuples: the entries after this round trip, and their encodings.
        """
        known, encodings = self._latest
        changed = diff_tuples(known, entries)
        added = tuple([self._codec.encode(entry) for entry in changed.added])
        encoded = TupleDiff(changed.start, encodings[changed.start : changed.start + len(changed.removed)], added)
        latest = self._latest = encoded.apply_to_tuple(known, self._decode), encoded.apply_to_tuple(encodings, bytes)
        return latest

    def decode_all(self, raw_entries: tuple[msgspec.Raw, ...]) -> tuple[EntryType, ...]:
        known = {encoded: entry for entry, encoded in zip(*self._latest, strict=True)}
        encodings = tuple([bytes(entry) for entry in raw_entries])
        entries = tuple([known.get(encoded) or self._decode(encoded) for encoded in encodings])
        self._latest = entries, encodings
        return entries

    def _decode(self, encoded: bytes) -> EntryType:
        entry = self._codec.decode(encoded)
        if not self._is_valid(entry):
            raise FormatError(f"{_FORMAT_NAME} has an entry with a malformed ARN or inconsistent fields")
        return entry


def is_valid_identity(identity: Identity) -> bool:
    """Whether an identity has a well-formed root, user or role ARN, and no more policy names than policies."""
    has_arn = len(identity.arn.split(":", _ARN_PART_COUNT - 1)) == _ARN_PART_COUNT
    return has_arn and identity.kind in _IDENTITY_KINDS and len(identity.policy_names) <= len(identity.policies)


def _is_valid_policy(policy: ManagedPolicy) -> bool:
    has_arn = len(policy.arn.split(":", _ARN_PART_COUNT - 1)) == _ARN_PART_COUNT
    return has_arn and any(version.number == policy.default for version in policy.versions)
