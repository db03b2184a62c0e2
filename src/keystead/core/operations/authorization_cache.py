"""A cache of allowed requests.

A decision depends on the authorization request and on the condition keys that policies read, such as the encryption
context or the source IP address. A request that is equal in all of these is allowed without evaluation. The key's
sealed metadata is part of the cache key, so an entry does not apply once the policy, grants or state change.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Final, Generic, TypeVar

from keystead.core.operations.context import AuthorizationRequest
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.request import RequestContext

T = TypeVar("T")
_REQUEST_OVERHEAD_BYTES: Final = 512
"""Upper bound of an authorization request's size without its keys and attached policies."""
_CONDITION_VALUES_OVERHEAD_BYTES: Final = 256
"""Upper bound of the overhead of a few condition values."""


class SizeLimitedCache(Generic[T]):
    """A FIFO cache with a size limit in bytes.

    It uses an OrderedDict, because a plain dict has to scan over all deleted entries to find its first one.
    """

    __slots__ = ("_limit", "_values", "cached_bytes")

    def __init__(self, limit: int) -> None:
        """Create an empty cache that holds at most ``limit`` bytes."""
        self._limit = limit
        self._values: OrderedDict[Hashable, tuple[T, int]] = OrderedDict()
        self.cached_bytes = 0
        """The size of all entries."""

    def get(self, name: Hashable) -> T | None:
        """Return the cached value, or None."""
        found = self._values.get(name)
        return None if found is None else found[0]

    def put(self, name: Hashable, value: T, size: int) -> None:
        """Add or replace a value of this size in bytes."""
        if name in self._values:
            self.cached_bytes -= self._values.pop(name)[1]
        self._values[name] = (value, size)
        self.cached_bytes += size
        while self.cached_bytes > self._limit:
            self.cached_bytes -= self._values.popitem(last=False)[1][1]


class AuthorizationCache:
    """The requests that one authorizer has allowed, up to a size limit."""

    def __init__(self, limit: int) -> None:
        """Allow ``limit`` bytes for condition values, and three times as much for authorization requests."""
        # With the default limit, this is as large as the module's cache of key records, because each entry holds
        # references to such records.
        self._requests: SizeLimitedCache[_ConditionKeyDependencies] = SizeLimitedCache(3 * limit)
        self._allowed: SizeLimitedCache[bool] = SizeLimitedCache(limit)

    @property
    def cached_bytes(self) -> int:
        """The size of all entries."""
        return self._requests.cached_bytes + self._allowed.cached_bytes

    def allows(
        self, authorization: AuthorizationRequest, request_context: Callable[[], Sequence[RequestContext]]
    ) -> bool:
        """Whether an identical request was already allowed, with the same values for all relevant condition keys.

        ``request_context`` is called only if policies read any condition keys.
        """
        keys_read = self._requests.get(authorization)
        if keys_read is None:
            return False
        return (
            not keys_read.any_read
            or self._allowed.get((keys_read, keys_read.read_values(request_context()))) is not None
        )

    def add(self, authorization: AuthorizationRequest, request_context: Sequence[RequestContext]) -> None:
        """Cache the decision that a request is allowed.

        ``request_context`` has one entry for each permission that the request needs. Each entry records which condition
        keys the policies read, and their values.
        """
        keys_read = self._requests.get(authorization) or _ConditionKeyDependencies(() for _ in request_context)
        if not keys_read.includes_all_keys_read(request_context):
            keys_read = keys_read.merge(request_context)
        self._requests.put(authorization, keys_read, _estimate_size(authorization))
        if keys_read.any_read:
            values = keys_read.read_values(request_context)
            size = _CONDITION_VALUES_OVERHEAD_BYTES + sum(map(len, map(str, values)))
            self._allowed.put((keys_read, values), True, size)  # noqa: FBT003


class _ConditionKeyDependencies:
    """For each required permission, the condition keys that decisions on one authorization request depend on."""

    __slots__ = ("any_read", "names")

    def __init__(self, names: Iterable[Iterable[str]]) -> None:
        self.names: Final = tuple([tuple(keys) for keys in names])
        self.any_read: Final = any(self.names)

    def includes_all_keys_read(self, request_context: Sequence[RequestContext]) -> bool:
        return all(
            context.keys_read.issubset(names) for context, names in zip(request_context, self.names, strict=True)
        )

    def merge(self, request_context: Sequence[RequestContext]) -> "_ConditionKeyDependencies":
        return _ConditionKeyDependencies(
            context.keys_read.union(names) for context, names in zip(request_context, self.names, strict=True)
        )

    def read_values(self, request_context: Sequence[RequestContext]) -> tuple[ConditionValue, ...]:
        return tuple(
            [
                context.get(name, ())
                for context, names in zip(request_context, self.names, strict=True)
                for name in names
            ]
        )


def _estimate_size(authorization: AuthorizationRequest) -> int:
    attached = authorization.attached
    caller_policies = () if attached is None else (*attached.policies, attached.boundary, *attached.session_policies)
    return (
        _REQUEST_OVERHEAD_BYTES
        + sum(key.size for key in authorization.keys)
        + sum(map(len, (*caller_policies, *authorization.account_policies)))
    )
