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

QuotaSelector: TypeAlias = Callable[[Any], str]
"""Returns the name of the quota that a request counts against."""

SYMMETRIC_QUOTA: Final = "CryptographicOperationsSymmetric"
RSA_QUOTA: Final = "CryptographicOperationsRsa"
ECC_QUOTA: Final = "CryptographicOperationsEcc"
ML_DSA_QUOTA: Final = "CryptographicOperationsMlDsa"
ML_KEM_QUOTA: Final = "CryptographicOperationsMlKem"
CREATE_KEY_QUOTA: Final = "CreateKey"
"""Limits the rate of new keys, including those that other operations create."""
KEY_STORE_REQUESTS_QUOTA: Final = "CustomKeyStore"
"""Limits the requests to each custom key store, in addition to the account's quotas."""
KMIP_REQUESTS_QUOTA: Final = "KmipRequests"
"""Limits the reads of KMIP objects."""
KMIP_CHANGES_QUOTA: Final = "KmipChanges"
"""Limits the requests that create, change or destroy KMIP objects."""

MAX_KEYS_PER_ACCOUNT: Final = 100_000
"""Per region, counting keys in any state."""
SHARED_QUOTA_RATES: Final[Mapping[str, float]] = MappingProxyType(
    {
        SYMMETRIC_QUOTA: 10_000.0,
        RSA_QUOTA: 1_000.0,
        ECC_QUOTA: 1_000.0,
        ML_DSA_QUOTA: 1_000.0,
        ML_KEM_QUOTA: 1_000.0,
        KEY_STORE_REQUESTS_QUOTA: 1_800.0,
        KMIP_REQUESTS_QUOTA: 5_000.0,
        KMIP_CHANGES_QUOTA: 100.0,
        "GenerateDataKeyPairEcc": 100.0,
        "GenerateDataKeyPairMlDsa": 100.0,
        "GenerateDataKeyPairMlKem": 100.0,
        "GenerateDataKeyPairRsa2048": 20.0,
        "GenerateDataKeyPairRsa3072": 4.0,
        "GenerateDataKeyPairRsa4096": 1.0,
    }
)
"""Requests per second, by quota, for the quotas that several operations share."""
_QUOTAS_BY_ALGORITHM_PREFIX: Final = (
    ("RSA", RSA_QUOTA),
    ("ECDSA", ECC_QUOTA),
    ("ED25519", ECC_QUOTA),
    ("SM2", ECC_QUOTA),
    ("ML_DSA", ML_DSA_QUOTA),
)
_ROUNDING_TOLERANCE_SECONDS: Final = 1e-9


def build_throttling_error(limit: str) -> ServiceError:
    """Return the error for a request over quota: the message of AWS KMS, followed by a description of the limit."""
    return ServiceError(
        "ThrottlingException",
        f"You have exceeded the rate at which you may call KMS. Reduce the frequency of your calls. {limit}",
    )


def select_fixed_quota(quota: str) -> QuotaSelector:
    """Return a function that assigns every request to the rate quota named ``quota``."""
    return lambda _request: quota


def select_quota_by_algorithm(request: Any) -> str:  # noqa: ANN401, any request with an algorithm
    """Return the quota of the first algorithm that the request names; symmetric if it names none."""
    kind: type[Struct] = type(request)
    for member in _get_algorithm_field_names(kind):
        if name := getattr(request, member):
            for prefix, quota in _QUOTAS_BY_ALGORITHM_PREFIX:
                if name.startswith(prefix):
                    return quota
    return SYMMETRIC_QUOTA


@cache
def _get_algorithm_field_names(request: type[Struct]) -> tuple[str, ...]:
    """Return the members of a request that name algorithms."""
    return tuple(member for member in request.__struct_fields__ if member.endswith("_algorithm"))


def select_quota_by_key_pair_spec(request: Any) -> str:  # noqa: ANN401, a request for a data key pair
    """Return the name of the request quota for generating a data key pair.

    RSA has a separate quota for each key size. ECC, ML-DSA and ML-KEM each have a single quota for all of their key
    specs.
    """
    family, _, size = request.key_pair_spec.partition("_")
    if family == "RSA":
        return f"GenerateDataKeyPairRsa{size}"
    if family == "ML":
        return "GenerateDataKeyPairMlDsa" if size.startswith("DSA") else "GenerateDataKeyPairMlKem"
    return "GenerateDataKeyPairEcc"


def spend_quota(due: float, now: float, rate: float) -> float | None:
    """Count one request against a rate limit. Return the next value of ``due``, or None if the limit is exceeded.

    This is the generic cell rate algorithm (ITU-T I.371). ``due`` is the time at which all earlier requests will have
    been paid off, in seconds on the same clock as ``now``; pass 0 at first. A burst may contain one second's worth of
    requests, and at least one request.
    """
    due = max(due, now) + 1 / rate
    return None if due > now + max(1.0, 1 / rate) + _ROUNDING_TOLERANCE_SECONDS else due
