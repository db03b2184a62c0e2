"""Validation of sessions, and the claims about them."""

from contextlib import nullcontext
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from keystead.core.identities.principals import AccessKey, Identity
from keystead.core.identities.session import (
    MAX_POLICIES_AND_TAGS_BYTES,
    SESSION_CODEC,
    StsSession,
    build_credential_conditions,
    check_session,
    format_principal_arn,
    is_usable,
)
from keystead.errors import UsageError

IDENTITIES = {
    kind: Identity(f"arn:aws:iam::123456789012:{kind}{name}", "ID")
    for kind, name in (("root", ""), ("user", "/a"), ("role", "/a"))
}
STATEMENT = '{"Statement":{"Effect":"Allow","Action":"kms:*","Resource":"*"}}'


def make_session(kind: str, seconds: int = 900, **members: Any) -> tuple[StsSession, Identity]:
    """Return a session of an identity of this kind."""
    identity = IDENTITIES[kind]
    name = {"name": "web"} if kind == "role" else {}
    fields = {"issued": 5, "expires": 5 + seconds * 1000, **name, **members}
    return StsSession(key=AccessKey("ASIA", b"secret"), arn=identity.arn, unique_id="ID", **fields), identity


@pytest.mark.parametrize(("kind", "longest"), [("root", 3_600), ("user", 129_600), ("role", 43_200)])
def test_sessions_have_a_maximum_duration(kind: str, longest: int) -> None:
    """As in AWS STS."""
    for seconds in (900, longest):
        check_session(*make_session(kind, seconds))
    for seconds in (899, longest + 1):
        with pytest.raises(UsageError, match="seconds"):
            check_session(*make_session(kind, seconds))


def test_sessions_of_a_former_root_user_do_not_pass_to_the_next_one() -> None:
    """Both have the number of the account as their unique id."""
    session, root = make_session("root")
    assert is_usable(session, replace(root, created=session.issued), 0)
    assert not is_usable(session, replace(root, created=session.issued + 1), 0)


@pytest.mark.parametrize("members", [{"name": "web"}, {"policies": (STATEMENT,)}, {"tags": {"team": "red"}}])
def test_only_role_sessions_have_names_policies_and_tags(members: dict[str, Any]) -> None:
    """Other sessions are refused with them."""
    check_session(*make_session("role", **members))
    check_session(*make_session("user", second_factor=True))
    for kind in ("root", "user"):
        with pytest.raises(UsageError, match="is not a role"):
            check_session(*make_session(kind, **members))


@pytest.mark.parametrize(
    "members",
    [{"name": ""}, {"name": "a b"}, {"policies": ("x" * (MAX_POLICIES_AND_TAGS_BYTES + 1),)}, {"tags": {"aws:a": ""}}],
)
def test_role_sessions_have_valid_names_and_limits(members: dict[str, Any]) -> None:
    """Values at the limits are accepted."""
    check_session(*make_session("role", policies=("x" * MAX_POLICIES_AND_TAGS_BYTES,)))
    with pytest.raises(UsageError):
        check_session(*make_session("role", **members))


@pytest.mark.parametrize(
    ("kind", "arn", "user_id"),
    [
        ("root", "arn:aws:iam::123456789012:root", None),
        ("user", "arn:aws:iam::123456789012:user/a", "ID"),
        ("role", "arn:aws:sts::123456789012:assumed-role/a/web", "ID:web"),
    ],
)
def test_only_role_sessions_have_their_own_arn(kind: str, arn: str, user_id: str | None) -> None:
    """With temporary credentials, other identities keep theirs."""
    session, identity = make_session(kind)
    assert format_principal_arn(identity, session) == arn
    assert build_credential_conditions(identity, session).get("aws:userid") == user_id


def test_sessions_without_a_chain_are_written_as_in_version_0_2() -> None:
    """Its services read them while an upgrade lasts, and their own sessions stay valid."""
    session, _ = make_session("role", policies=(STATEMENT,), tags={"team": "red"})
    written = SESSION_CODEC.encode(session)
    assert len(msgspec.msgpack.decode(written)) == 9
    assert SESSION_CODEC.decode(written) == session
    chained, _ = make_session("role", origin="AKIA", first=3, source_identity="alice")
    assert SESSION_CODEC.decode(SESSION_CODEC.encode(chained)) == chained


@pytest.mark.parametrize(
    ("chain", "began", "longest"),
    [
        (("AROAOTHER",), 0, 3_600),  # a role took the role
        (("AIDAALICE",), 0, 43_200),  # a user did, with a second factor
        (("AIDAALICE",), 10, 7_200),
        (("AIDAALICE", "AROAOTHER"), 11.5, 1_800),
    ],
)
def test_a_chain_ends_twelve_hours_after_its_first_login(chain: tuple[str, ...], began: float, longest: int) -> None:
    """And each link that a role makes after an hour."""
    members = {"chain": chain, "issued": 50_000_000, "first": 50_000_000 - int(began * 3_600_000)}
    for seconds, is_valid in ((longest, True), (longest + 1, False)):
        session, identity = make_session("role", **members, expires=50_000_000 + seconds * 1000)
        with nullcontext() if is_valid else pytest.raises(UsageError, match="seconds"):
            check_session(session, identity)
