"""The input of policy evaluation: principal, action, resource, and request context."""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from types import MappingProxyType
from typing import Final

import msgspec

from keystead.core.policy.condition_keys import ConditionValue, ConditionValues
from keystead.core.policy.grants import NewGrant
from keystead.core.policy.known_keys import PROVIDER_NAMES_ENTRY
from keystead.core.policy.principals import PROVIDER_ARN_MARKER, Principal
from keystead.identifiers import MULTI_REGION_PREFIX, PARTITION, AccountId

_EMPTY_MAPPING: Final[Mapping[str, str]] = MappingProxyType({})
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

ANY_KEY_WILDCARD: Final = "*"
"""Stands for the id of a key that does not exist yet; the action must be allowed on all keys of the account."""
WILDCARD_FOR_MULTI_REGION_KEY_IDS: Final = f"{MULTI_REGION_PREFIX}*"
"""Also checked for a new multi-Region key, so that a Deny on all multi-Region keys applies to it."""
_PRINCIPAL_TYPES: Final = {
    "root": "Account",
    "user": "User",
    "assumed-role": "AssumedRole",
    "federated-user": "FederatedUser",
}


class EvaluationRequest(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """One action on one resource, to be evaluated."""

    principal: Principal
    action: str
    """Such as ``kms:Encrypt``."""
    resource: str
    """The ARN of a key or alias, a wildcard ARN for a new key, or ``*`` for an operation without a resource."""
    resource_account: AccountId
    """The account that owns the resource; the principal's own if there is none."""
    context: ConditionValues = _EMPTY_MAPPING
    encryption_context: Mapping[str, str] = _EMPTY_MAPPING
    """The encryption context as the client sent it. Grant constraints need it because they are case-sensitive."""
    new_grant: NewGrant | None = None
    """For ``kms:CreateGrant``, the operations and constraint of the requested grant."""
    is_creators_right: bool = False
    """Whether the action names or tags the key that this same request creates, with the default key policy."""


class RequestContext:
    """A request's condition keys, computed on demand because most policies read none.

    It records which keys were read. Requests that differ only in keys that were not read get the same decision.
    """

    __slots__ = ("_computed", "_sources", "keys_read")

    def __init__(self, *sources: Callable[[], Mapping[str, ConditionValue]]) -> None:
        """Store the functions that compute condition keys; earlier sources take precedence over later ones."""
        self._sources = iter(sources)
        self._computed: dict[str, ConditionValue] = {}
        self.keys_read: set[str] = set()
        """The condition keys that were read."""

    def get(self, key: str, default: tuple[()], /) -> ConditionValue:
        """Return the value of a condition key, or the default if the request has none."""
        self.keys_read.add(key)
        while key not in self._computed:
            source = next(self._sources, None)
            if source is None:
                return default
            self._computed = {**source(), **self._computed}
        return self._computed[key]


def get_time_conditions(now: int) -> Mapping[str, ConditionValue]:
    """Return the date and time condition keys for ``now``, in milliseconds since the epoch."""
    return _build_time_conditions(now // 1000)


@lru_cache(maxsize=1)
def _build_time_conditions(second: int) -> Mapping[str, ConditionValue]:
    moment = _EPOCH + timedelta(seconds=second)
    return {"aws:currenttime": moment.strftime("%Y-%m-%dT%H:%M:%SZ"), "aws:epochtime": str(second)}


def get_principal_conditions(principal: Principal) -> Mapping[str, ConditionValue]:
    """Return the condition keys derived from a principal's ARN. They override values from other sources."""
    kind = principal.arn.split(":", 5)[5].partition("/")[0]
    role = next((name for name in principal.general if ":role/" in name), None)
    values: dict[str, ConditionValue] = {
        "aws:principalarn": role or principal.arn,
        "aws:principalaccount": principal.account,
        "aws:principaltype": _PRINCIPAL_TYPES[kind],
        "aws:principalisawsservice": "false",
        "aws:viaawsservice": "false",
        "kms:calleraccount": principal.account,
    }
    if principal.provider:
        arn = f"arn:{PARTITION}:iam::{principal.account}{PROVIDER_ARN_MARKER}{principal.provider}"
        values[PROVIDER_NAMES_ENTRY] = (principal.provider, arn)
    if kind == "user":
        values["aws:username"] = principal.arn.rpartition("/")[2]
    if kind == "root":
        values["aws:userid"] = principal.account
    return values
