"""Request quotas and rate limiting."""

from fractions import Fraction
from math import inf
from typing import Any, Literal, get_args, get_origin, get_type_hints

import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.operations.operation import Operation
from keystead.core.operations.quotas import (
    ECC_QUOTA,
    ML_DSA_QUOTA,
    ML_KEM_QUOTA,
    RSA_QUOTA,
    SHARED_QUOTA_RATES,
    SYMMETRIC_QUOTA,
    select_quota_by_algorithm,
    select_quota_by_key_pair_spec,
    spend_quota,
)
from keystead.core.operations.table import OPERATIONS, REQUEST_QUOTAS
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from tools.render_operations import SAMPLE_MEMBERS

QUOTA_CASES: dict[str, tuple[str, dict[str, Any], str]] = {
    "encryption without an algorithm": ("Encrypt", {}, SYMMETRIC_QUOTA),
    "symmetric encryption": ("Encrypt", {"encryption_algorithm": "SYMMETRIC_DEFAULT"}, SYMMETRIC_QUOTA),
    "RSA encryption": ("Encrypt", {"encryption_algorithm": "RSAES_OAEP_SHA_256"}, RSA_QUOTA),
    "RSA decryption": ("Decrypt", {"encryption_algorithm": "RSAES_OAEP_SHA_1"}, RSA_QUOTA),
    "SM2 decryption": ("Decrypt", {"encryption_algorithm": "SM2PKE"}, ECC_QUOTA),
    "re-encryption": ("ReEncrypt", {}, SYMMETRIC_QUOTA),
    "re-encryption from RSA": ("ReEncrypt", {"source_encryption_algorithm": "RSAES_OAEP_SHA_256"}, RSA_QUOTA),
    "re-encryption to RSA": (
        "ReEncrypt",
        {"source_encryption_algorithm": "SYMMETRIC_DEFAULT", "destination_encryption_algorithm": "RSAES_OAEP_SHA_1"},
        RSA_QUOTA,
    ),
    "an RSA signature": ("Sign", {"signing_algorithm": "RSASSA_PSS_SHA_256"}, RSA_QUOTA),
    "an ECDSA signature": ("Sign", {"signing_algorithm": "ECDSA_SHA_384"}, ECC_QUOTA),
    "an Ed25519 signature": ("Verify", {"signing_algorithm": "ED25519_SHA_512"}, ECC_QUOTA),
    "an ML-DSA signature": ("Verify", {"signing_algorithm": "ML_DSA_SHAKE_256"}, ML_DSA_QUOTA),
    "an agreement": ("DeriveSharedSecret", {}, ECC_QUOTA),
    "an encapsulation": ("Encapsulate", {}, ML_KEM_QUOTA),
    "a decapsulation": ("Decapsulate", {}, ML_KEM_QUOTA),
    "a MAC": ("GenerateMac", {}, SYMMETRIC_QUOTA),
    "random bytes": ("GenerateRandom", {}, SYMMETRIC_QUOTA),
    "an RSA pair": ("GenerateDataKeyPair", {"key_pair_spec": "RSA_3072"}, "GenerateDataKeyPairRsa3072"),
    "a P-256 pair": (
        "GenerateDataKeyPairWithoutPlaintext",
        {"key_pair_spec": "ECC_NIST_P256"},
        "GenerateDataKeyPairEcc",
    ),
    "an Ed25519 pair": ("GenerateDataKeyPair", {"key_pair_spec": "ECC_NIST_EDWARDS25519"}, "GenerateDataKeyPairEcc"),
    "an ML-DSA pair": ("GenerateDataKeyPair", {"key_pair_spec": "ML_DSA_65"}, "GenerateDataKeyPairMlDsa"),
    "an SM2 pair": ("GenerateDataKeyPair", {"key_pair_spec": "SM2"}, "GenerateDataKeyPairEcc"),
    "a new key": ("CreateKey", {}, "CreateKey"),
    "the end of a key": ("Keystead.ShredKey", {}, "Keystead.ShredKey"),
}


def make_sample_request(operation: str, **members: Any) -> Any:
    """Return a request with these members and the required ones."""
    shape = MODEL[operation].input
    names = shape.__struct_fields__
    needed = {name: value for name, value in SAMPLE_MEMBERS.items() if name in names} | members
    return shape(**{name: value for name, value in needed.items() if name not in _ALGORITHMS or name in members})


_ALGORITHMS = {"encryption_algorithm", "source_encryption_algorithm", "destination_encryption_algorithm"}


@pytest.mark.parametrize(("operation", "members", "quota"), QUOTA_CASES.values(), ids=QUOTA_CASES.keys())
def test_requests_count_against_the_right_quota(operation: str, members: dict[str, Any], quota: str) -> None:
    """Cryptographic operations by algorithm, key pairs by spec, others by name."""
    assert OPERATIONS[operation].get_quota_name(make_sample_request(operation, **members)) == quota


@pytest.mark.parametrize("operation", OPERATIONS)
def test_every_operation_has_a_quota(operation: str) -> None:
    """With a rate."""
    assert REQUEST_QUOTAS[OPERATIONS[operation].get_quota_name(make_sample_request(operation))] > 0


@pytest.mark.parametrize("row", OPERATIONS.values(), ids=OPERATIONS)
def test_each_operation_has_its_own_or_a_shared_quota(row: Operation) -> None:
    """Never both."""
    assert (row.rate is None) != (row.quota is None)
    assert row.name not in SHARED_QUOTA_RATES


def list_allowed_values(operation: str, member: str) -> tuple[str, ...]:
    """Return the values that the model allows for a member."""
    hint = get_type_hints(MODEL[operation].input)[member]
    literal = next((one for one in get_args(hint) if get_origin(one) is Literal), hint)
    names: tuple[str, ...] = get_args(literal)
    assert len(names) > 3
    return names


@pytest.mark.parametrize(("operation", "member"), [("Encrypt", "encryption_algorithm"), ("Sign", "signing_algorithm")])
def test_every_algorithm_has_a_quota(operation: str, member: str) -> None:
    """A new algorithm does not count as symmetric by accident."""
    for name in list_allowed_values(operation, member):
        family = select_quota_by_algorithm(make_sample_request(operation, **{member: name}))
        assert (family == SYMMETRIC_QUOTA) == (name == "SYMMETRIC_DEFAULT"), name


def test_every_key_pair_spec_has_a_quota() -> None:
    """And each quota for key pairs is used."""
    quotas = {
        select_quota_by_key_pair_spec(make_sample_request("GenerateDataKeyPair", key_pair_spec=one))
        for one in list_allowed_values("GenerateDataKeyPair", "key_pair_spec")
    }
    assert quotas == {name for name in REQUEST_QUOTAS if name.startswith("GenerateDataKeyPair")}


@given(st.integers(1, 200), st.lists(st.integers(0, 400), min_size=1, max_size=300))
def test_bursts_are_limited_to_one_second(rate: int, pauses: list[int]) -> None:
    """Compared with an exact count of arrivals in every interval."""
    due, now, whole = 0.0, Fraction(1000), Fraction(rate)
    passed: list[Fraction] = []
    for pause in pauses:
        now += Fraction(pause, 1000)
        whole = min(Fraction(rate), whole + rate * Fraction(pause, 1000))
        answer = spend_quota(due, float(now), float(rate))
        assert (answer is not None) == (whole >= 1)
        if answer is not None:
            due, whole = answer, whole - 1
            passed.append(now)
    for place, begin in enumerate(passed):
        for count, end in enumerate(passed[place:], start=1):
            assert count <= rate * (end - begin + 1)


def test_rates_below_one_per_second_allow_single_requests() -> None:
    """At one in four seconds, the next passes after four seconds."""
    due = spend_quota(0.0, 1000.0, 0.25)
    assert due == 1004.0
    assert spend_quota(due, 1003.9, 0.25) is None
    assert spend_quota(due, 1004.0, 0.25) == 1008.0


def test_an_infinite_rate_never_throttles() -> None:
    """However many requests there are."""
    due: float | None = 0.0
    for _ in range(1000):
        assert due is not None
        due = spend_quota(due, 1000.0, inf)
    assert due == 1000.0
