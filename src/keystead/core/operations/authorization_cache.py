"""A cache of allowed requests.

A decision depends on the authorization request and on the condition keys that policies read, such as the encryption
context or the source IP address. A request that is equal in all of these is allowed without evaluation. A digest of
the key's metadata is part of the cache key, so an entry does not apply once the policy, grants or state change.

That digest omits the last use. A policy reads it only through a condition key, whose value is compared like any other.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from keystead.core.operations.context import AuthorizationRequest
from keystead.core.policy.condition_keys import ConditionValue, ConditionValues
from keystead.core.policy.request import RequestContext
from keystead.core.protocols.proof import estimate_policy_texts_bytes
from keystead.primitives.cache import Cache, CacheBudget, estimate_strings_bytes

_REQUEST_OVERHEAD_BYTES: Final = 500
_KEY_OVERHEAD_BYTES: Final = 800
"""Covers the name under which the request refers to the key."""
_ENCRYPTION_CONTEXT_KEY_PREFIXES: Final = ("kms:encryptioncontext:", "kms:encryptioncontextkeys")


class AuthorizationCache:
    """The requests that one authorizer has allowed."""

    def __init__(self, memory: CacheBudget) -> None:
        self._requests: Cache[Hashable, _ConditionKeyDependencies] = Cache("decisions", memory)
        self._allowed: Cache[Hashable, bool] = Cache("condition_values", memory)

    def find(self, authorization: AuthorizationRequest) -> _ConditionKeyDependencies | None:
        """Return the condition keys that policies read when they allowed this request; None if they never did."""
        return self._requests.get(_build_cache_key(authorization))

    def allows(self, keys_read: _ConditionKeyDependencies, values: Sequence[ConditionValues]) -> bool:
        """Whether the request for which ``find`` returned ``keys_read`` was already allowed with these values."""
        return self._allowed.get((keys_read, keys_read.read_values(values))) is not None

    def add(self, authorization: AuthorizationRequest, request_context: Sequence[RequestContext]) -> None:
        """Cache the decision that a request is allowed.

        ``request_context`` has one entry for each permission that the request needs. Each entry records which condition
        keys the policies read, and their values.
        """
        cache_key = _build_cache_key(authorization)
        known = self._requests.peek(cache_key)
        if known is None:
            keys_read = _ConditionKeyDependencies(context.keys_read for context in request_context)
        elif known.includes_all_keys_read(request_context):
            keys_read = known
        else:
            keys_read = known.merge(request_context)
        if keys_read is not known:
            self._requests.put(cache_key, keys_read, _estimate_size(authorization) + keys_read.memory_bytes)
        if keys_read.any_read:
            values = keys_read.read_values(request_context)
            size = keys_read.memory_bytes + _estimate_values_size(values)
            self._allowed.put((keys_read, values), True, size)  # noqa: FBT003


class _ConditionKeyDependencies:
    """For each required permission, the condition keys that decisions on one authorization request depend on."""

    __slots__ = ("any_read", "memory_bytes", "names", "reads_only_encryption_context")

    def __init__(self, names: Iterable[Iterable[str]]) -> None:
        self.names: Final = tuple([tuple(keys) for keys in names])
        self.any_read: Final = any(self.names)
        all_names = [name for keys in self.names for name in keys]
        self.reads_only_encryption_context: Final = all(
            name.startswith(_ENCRYPTION_CONTEXT_KEY_PREFIXES) for name in all_names
        )
        self.memory_bytes: Final = 250 + estimate_strings_bytes(all_names)

    def includes_all_keys_read(self, request_context: Sequence[RequestContext]) -> bool:
        return all(
            context.keys_read.issubset(names) for context, names in zip(request_context, self.names, strict=True)
        )

    def merge(self, request_context: Sequence[RequestContext]) -> _ConditionKeyDependencies:
        return _ConditionKeyDependencies(
            context.keys_read.union(names) for context, names in zip(request_context, self.names, strict=True)
        )

    def read_values(self, request_context: Sequence[ConditionValues]) -> tuple[ConditionValue, ...]:
        return tuple(
            [
                context.get(name, ())
                for context, names in zip(request_context, self.names, strict=True)
                for name in names
            ]
        )


def _build_cache_key(authorization: AuthorizationRequest) -> Hashable:
    """Return the request with each key record reduced to its state and the names of its supplied parts.

    The parts were verified against their digests in the metadata. An entry must not keep an evicted record alive.
    """
    keys = tuple([(key.state_digest or key.sealed, *key.tokens, *key.attachments) for key in authorization.keys])
    return replace(authorization, keys=keys)


def _estimate_size(authorization: AuthorizationRequest) -> int:
    return (
        _REQUEST_OVERHEAD_BYTES
        + len(authorization.principal)
        + sum(_KEY_OVERHEAD_BYTES + len(key.sealed) + 40 * len(key.tokens) for key in authorization.keys)
        + estimate_policy_texts_bytes(authorization.attached, authorization.account_policies)
    )


def _estimate_values_size(values: Iterable[ConditionValue]) -> int:
    return sum(64 + estimate_strings_bytes([value] if isinstance(value, str) else value) for value in values)
