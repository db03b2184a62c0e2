"""Quotas of an account in one region: request rates, and the number of keys.

The rates come from the AWS KMS Developer Guide, "Request quotas"; where a shared quota differs by region, this is the
lowest value. Most operations have their own quota, named after the operation, whose rate is in the operation's row.
"""

from collections.abc import Callable, Mapping
from functools import cache
from types import MappingProxyType
from typing import Any, Final, TypeAlias

from msgspec import Struct

from keystead.errors import ServiceError

QuotaOf: TypeAlias = Callable[[Any], str]
"""Returns the name of the quota that a request counts against."""

SYMMETRIC: Final = "CryptographicOperationsSymmetric"
RSA: Final = "CryptographicOperationsRsa"
ECC: Final = "CryptographicOperationsEcc"
ML_DSA: Final = "CryptographicOperationsMlDsa"
ML_KEM: Final = "CryptographicOperationsMlKem"
CREATE_KEY: Final = "CreateKey"
"""Limits the rate of new keys, including those that other operations create."""
KEY_STORE: Final = "CustomKeyStore"
"""Limits the requests to each custom key store, in addition to the account's quotas."""

MOST_KEYS: Final = 100_000
"""Per region, counting keys in any state."""
SHARED: Final[Mapping[str, float]] = MappingProxyType(
    {
        SYMMETRIC: 10_000.0,
        RSA: 1_000.0,
        ECC: 1_000.0,
        ML_DSA: 1_000.0,
        ML_KEM: 1_000.0,
        KEY_STORE: 1_800.0,
        "GenerateDataKeyPairEcc": 100.0,
        "GenerateDataKeyPairMlKem": 100.0,
        "GenerateDataKeyPairRsa2048": 20.0,
        "GenerateDataKeyPairRsa3072": 4.0,
        "GenerateDataKeyPairRsa4096": 1.0,
    }
)
"""Requests per second, by quota, for the quotas that several operations share."""
_FAMILIES: Final = (("RSA", RSA), ("ECDSA", ECC), ("ED25519", ECC), ("SM2", ECC), ("ML_DSA", ML_DSA))
_ROUNDING: Final = 1e-9


def throttled() -> ServiceError:
    """Return the error for a request over quota."""
    return ServiceError(
        "ThrottlingException",
        "You have exceeded the rate at which you may call KMS. Reduce the frequency of your calls.",
    )


def always(quota: str) -> QuotaOf:
    """Return a selector that counts every request against ``quota``."""
    return lambda _request: quota


def by_algorithm(request: Any) -> str:  # noqa: ANN401, any request with an algorithm
    """Return the quota of the first algorithm that the request names; symmetric if it names none."""
    kind: type[Struct] = type(request)
    for member in _algorithms(kind):
        if name := getattr(request, member):
            for beginning, quota in _FAMILIES:
                if name.startswith(beginning):
                    return quota
    return SYMMETRIC


@cache
def _algorithms(request: type[Struct]) -> tuple[str, ...]:
    """Return the members of a request that name algorithms."""
    return tuple(member for member in request.__struct_fields__ if member.endswith("_algorithm"))


def by_key_pair_spec(request: Any) -> str:  # noqa: ANN401, a request for a data key pair
    """Return the quota of generating a key pair. RSA has one for each size; the other families have one each."""
    family, _, size = request.key_pair_spec.partition("_")
    if family == "RSA":
        return f"GenerateDataKeyPairRsa{size}"
    return "GenerateDataKeyPairMlKem" if family == "ML" else "GenerateDataKeyPairEcc"


def spend(due: float, now: float, rate: float) -> float | None:
    """Return the new state of a quota after one more request, or None if the request exceeds the quota.

    This is the generic cell rate algorithm (ITU-T I.371). ``due`` is the state that the previous call returned,
    initially 0, in seconds on the same clock as ``now``. It allows bursts of one second's worth of requests, and at
    least one request.
    """
    due = max(due, now) + 1 / rate
    return None if due > now + max(1.0, 1 / rate) + _ROUNDING else due
