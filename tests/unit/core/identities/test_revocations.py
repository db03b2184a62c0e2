"""What ends sessions before they expire."""

import pytest

from keystead.core.identities.principals import AccessKey, Identity
from keystead.core.identities.revocations import MAX_SESSION_DURATION_MS, Revocation, RevocationChecker, add_revocation
from keystead.core.identities.session import StsSession

NOW = 1_700_000_000_000
IDENTITIES = (
    Identity("arn:aws:iam::123456789012:user/alice", "AIDAALICE", keys=(AccessKey("AKIAALICE", b""),)),
    Identity("arn:aws:iam::123456789012:role/app", "AROAAPP"),
    Identity("arn:aws:iam::123456789012:role/deploy", "AROADEPLOY"),
)
CHAINED_SESSION_FIELDS = {
    "key": AccessKey("ASIASECOND", b""),
    "arn": "arn:aws:iam::123456789012:role/deploy",
    "unique_id": "AROADEPLOY",
    "name": "web",
    "issued": NOW,
    "expires": NOW + 3_600_000,
    "origin": "AKIAALICE",
    "first": NOW - 1_000,
    "chain": ("AROAAPP",),
}
"""A session of a role, made with one of another role, which a user took with her access key."""


def is_session_revoked(ended=(), register=IDENTITIES, **members):
    """Whether the session has ended, given what the register says."""
    keys = [key.id for identity in register for key in identity.keys]
    return RevocationChecker({*keys, *[identity.unique_id for identity in register]}, ended).is_revoked(
        StsSession(**(CHAINED_SESSION_FIELDS | members))
    )


@pytest.mark.parametrize("name", ["AKIAALICE", "AROADEPLOY", "AROAAPP", "ASIASECOND"])
def test_revoking_any_name_in_the_chain_revokes_an_earlier_session(name):
    """The first login counts: whoever takes the same role again within a chain does not escape."""
    assert not is_session_revoked()
    assert is_session_revoked((Revocation(name, NOW - 999),))
    assert not is_session_revoked((Revocation(name, NOW - 1_000),))
    assert not is_session_revoked((Revocation("AROAOTHER", NOW),))


@pytest.mark.parametrize("gone", [0, 1])
def test_a_session_is_revoked_when_an_identity_in_its_chain_is_removed(gone):
    """With the user or her access key, and with a role in its chain."""
    assert is_session_revoked(register=IDENTITIES[:gone] + IDENTITIES[gone + 1 :])


def test_a_session_that_an_operator_opened_needs_no_access_key():
    assert not is_session_revoked(origin="", first=0, chain=())


def test_the_latest_revocation_applies_and_is_pruned_when_no_session_is_left():
    ended = add_revocation(add_revocation((), "AKIAALICE", NOW, NOW), "AKIAALICE", NOW - 5, NOW)
    assert ended == (Revocation("AKIAALICE", NOW),)
    assert add_revocation(ended, "AROAAPP", NOW, NOW + MAX_SESSION_DURATION_MS - 1) == (
        *ended,
        Revocation("AROAAPP", NOW),
    )
    assert add_revocation(ended, "AROAAPP", NOW, NOW + MAX_SESSION_DURATION_MS) == (Revocation("AROAAPP", NOW),)
