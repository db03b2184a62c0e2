"""A store of version 0.2 keeps its format until its keys are replaced, and refuses what that format lacks."""

import msgspec
import pytest
from msgspec.structs import replace

from keystead.core.identities.legacy_format import encode_legacy_store
from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.principals import AccessKey, Identity, LongTermKey, add_access_key
from keystead.core.identities.revocations import Revocation
from keystead.core.identities.store import IdentityStore
from keystead.errors import NeedsHigherLevel

ARN = "arn:aws:iam::123456789012:role/app"
LEGACY_IDENTITY_FIELDS = (ARN, "AROAAPP", ("{}",), "{}", {"team": "red"}, (("AKIAONE", b"secret"),), "alias/app")
"""An identity as version 0.2 writes it."""
APP = Identity(ARN, "AROAAPP", ("{}",), "{}", {"team": "red"}, (LongTermKey("AKIAONE", b"secret"),), "alias/app")
POLICY = ManagedPolicy("arn:aws:iam::123456789012:policy/read", "ANPAREAD", (PolicyVersion(1, "{}", 0),), 1, 1)


def test_identities_are_written_as_before() -> None:
    """Byte for byte, without the times at which they and their keys were made."""
    timed = replace(APP, created=7, keys=(LongTermKey("AKIAONE", b"secret", 7),))
    assert encode_legacy_store(IdentityStore((timed,))) == msgspec.msgpack.encode([LEGACY_IDENTITY_FIELDS])


def test_the_legacy_format_is_read() -> None:
    """Versions 0.1 and 0.2 wrote fewer fields."""
    assert msgspec.msgpack.decode(msgspec.msgpack.encode([LEGACY_IDENTITY_FIELDS]), type=tuple[Identity, ...]) == (APP,)


@pytest.mark.parametrize(
    "fields",
    [
        {"trust": "{}"},
        {"longest": 7_200},
        {"description": "Signs"},
        {"policy_names": ("read",)},
        {"managed": (POLICY.arn,)},
        {"boundary": POLICY.arn},
        {"keys": (LongTermKey("AKIAONE", b"secret", active=False),)},
        {"keys": (LongTermKey("AKIAONE", b"", public=b"public"),)},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_fields_that_older_versions_would_ignore_are_rejected(fields: dict[str, object]) -> None:
    """An inactive key would be active for them, a boundary no policy, and an empty secret a secret."""
    with pytest.raises(NeedsHigherLevel):
        encode_legacy_store(IdentityStore((replace(APP, **fields),)))


def test_managed_policies_are_refused() -> None:
    """Even unattached ones, which would be lost."""
    with pytest.raises(NeedsHigherLevel):
        encode_legacy_store(IdentityStore((APP,), policies=(POLICY,)))


def test_session_revocations_are_rejected_in_the_legacy_format() -> None:
    """They would go on."""
    with pytest.raises(NeedsHigherLevel):
        encode_legacy_store(IdentityStore((APP,), ended=(Revocation("AROAAPP", 7),)))


def test_only_long_term_access_keys_have_a_creation_time() -> None:
    """One of a session has none, so that its token keeps its form."""
    (app,) = add_access_key((Identity(ARN.replace("role", "user"), "AIDAAPP"),), ARN.replace("role", "user"), KEY, 7)
    assert app.keys == (LongTermKey(KEY.id, KEY.secret, 7),)
    assert len(msgspec.msgpack.decode(msgspec.msgpack.encode(KEY))) == len(("id", "secret"))


KEY = AccessKey("AKIATWO", b"secret")
