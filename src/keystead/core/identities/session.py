"""Sessions, which are temporary credentials, and the claims that proofs make about a caller."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

import msgspec

from keystead.core.encoding import StrictCodec, shortened
from keystead.core.identities.register import AccessKey, Identity, check_tags
from keystead.core.policy.condition_keys import ignoring_case
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.principals import Principal, principal
from keystead.core.protocols.proof import SESSION_ORIGIN, AttachedClaims
from keystead.errors import FormatError, UsageError
from keystead.identifiers import PARTITION, PrincipalArn

SHORTEST: Final = 900
LONGEST: Final = {"root": 3_600, "user": 129_600, "role": 43_200}
"""Maximum seconds of a session by kind of identity, as in AWS STS."""
SIZE: Final = 4_096
"""Maximum bytes of a session's policies and tags, which are part of its token and so of a request header."""
CHAIN: Final = 43_200
"""Seconds after its first login at which a chain of sessions ends, each of which was made with the one before."""
LINK: Final = 3_600
"""Maximum seconds of a session that was made with one of a role, as in AWS STS."""
_ROLE_ID: Final = "AROA"
_SESSION_KEY_PREFIX: Final = "ASIA"
_MAX_TIME_MS: Final = 253_402_300_799_000
"""The end of the year 9999, the last time that can be formatted."""


def iso_time(moment: int) -> str:
    """Return a time in milliseconds since the Unix epoch as AWS writes it, without the fraction."""
    return datetime.fromtimestamp(moment // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def caller_of(arn: str, attached: AttachedClaims | None) -> Principal:
    """Return the calling principal with all of its names; FormatError for an ARN that cannot make requests."""
    if attached is None:
        return principal(arn)
    return principal(arn, role=attached.role or None, unique_id=attached.unique_id, bounded=bool(attached.boundary))


def attached_policies(
    attached: AttachedClaims | None, account_policies: tuple[str, ...]
) -> tuple[tuple[PolicyKind, str], ...]:
    """Return the policies attached to the caller and to its account, each with its kind."""
    of_account = tuple([(PolicyKind.ACCOUNT, text) for text in account_policies])
    if attached is None:
        return of_account
    return (
        *of_account,
        *((PolicyKind.IDENTITY, text) for text in attached.policies),
        *((PolicyKind.BOUNDARY, text) for text in (attached.boundary,) if text),
        *((PolicyKind.SESSION, text) for text in attached.session_policies),
    )


class StsSession(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The content of a session token."""

    key: AccessKey
    arn: str
    """The identity's ARN."""
    unique_id: str
    """The identity's unique id. Sessions do not pass to a new identity with the same name."""
    name: str = ""
    """The name of a role session; empty for others."""
    issued: int
    """Milliseconds since the Unix epoch, like ``expires``."""
    expires: int
    second_factor: bool = False
    """Whether the caller authenticated with MFA."""
    policies: tuple[str, ...] = ()
    tags: Mapping[str, str] = {}
    origin: str = ""
    """What the first session of its chain was made with: the id of an access key, or ``issuer|subject`` of a token.

    Empty for sessions that an operator opened, which are their own origin.
    """
    first: int = 0
    """When the first session of its chain began; 0 if it is the first."""
    chain: tuple[str, ...] = ()
    """Unique ids of the principals whose access keys and sessions led to this one, each once."""
    transitive: tuple[str, ...] = ()
    """Keys of the tags that sessions made with this one inherit."""
    source_identity: str = ""
    """Who is behind it, as the first session with one said."""

    @property
    def began(self) -> int:
        """When the first session of its chain began."""
        return self.first or self.issued

    @property
    def past(self) -> tuple[str, ...]:
        """All names by which operators can end it: its origin, identity and access key, and what led to it.

        ``issuer|`` stands for all that an issuer's tokens led to.
        """
        issuer, mark, _ = self.origin.partition("|")
        return (self.origin, issuer + mark, self.unique_id, self.key.id, *self.chain)

    @property
    def size(self) -> int:
        """Bytes of all that counts against ``SIZE``."""
        further = self.chain[1:]  # whoever takes a role has one, which takes nothing away from his policies
        texts = (*self.policies, *self.tags.keys(), *self.tags.values(), *self.transitive, *further)
        return sum([len(text.encode()) for text in texts])

    @property
    def longest(self) -> int:
        """The maximum seconds that its chain leaves for it."""
        return min(self.longest_link, (self.began + CHAIN * 1000 - self.issued) // 1000)

    @property
    def longest_link(self) -> int:
        """The maximum seconds of such a session at the beginning of its chain."""
        return LINK if any(one.startswith(_ROLE_ID) for one in self.chain) else CHAIN


_BEFORE_CHAINS: Final = 9
"""The fields of sessions in versions 0.1 and 0.2."""
SESSION: Final[StrictCodec[StsSession]] = StrictCodec(StsSession, "a session", shortened(StsSession, _BEFORE_CHAINS))


def check_session(session: StsSession, identity: Identity) -> None:
    """Raise UsageError if the session is not valid for the identity."""
    seconds, longest = (session.expires - session.issued) // 1000, LONGEST[identity.kind]
    if session.first:
        longest = min(longest, session.longest)
    if not SHORTEST <= seconds <= longest:
        raise UsageError(f"{seconds} seconds are not possible", f"give {SHORTEST} to {longest} with --duration")
    if identity.kind != "role":
        if session.name or session.policies or session.tags:
            raise UsageError(f"{identity.arn} is no role", "leave out --name, --policy and --tag")
        return
    check_tags(session.tags)
    if session.size > SIZE:
        raise UsageError("policies and tags of the session are too long", f"shorten them to {SIZE} bytes together")
    try:
        principal(session_principal(identity, session), role=identity.arn)
    except FormatError:
        raise UsageError(f"{session.name!r} is no name of a session", "give --name, letters and digits") from None


def is_usable(session: StsSession, identity: Identity, closed: int) -> bool:
    """Whether a session that was opened may be used: it is judged as when it was made.

    Whoever has a copy of the key that seals tokens may have made it. ``closed`` is when that key was replaced, 0 if it
    was not. Then it makes no new sessions, none of a root user, and none with a second factor.
    """
    if not _is_consistent(session):
        return False
    try:
        check_session(session, identity)
    except UsageError:
        return False
    if identity.kind == "root" and session.issued < identity.created:
        return False  # of a former root user, who had the same unique id: the account
    is_strong = identity.kind == "root" or session.second_factor
    return not closed or (session.issued <= closed and not is_strong)


def _is_consistent(session: StsSession) -> bool:
    """Whether the service could have made a session with these fields."""
    return (
        # A first login in the future would give the chain no end, and escape every ``end-sessions``.
        0 <= session.began <= session.issued <= session.expires <= _MAX_TIME_MS
        and session.key.id.startswith(_SESSION_KEY_PREFIX)
        and session.tags.keys() >= set(session.transitive)
    )


def describe_session(session: StsSession) -> dict[str, str]:
    """Return the details of a new session for the identity trail, without empty ones."""
    details = {
        "accessKeyId": session.key.id,
        "sessionName": session.name,
        "origin": session.origin,
        "sourceIdentity": session.source_identity,
        "expires": iso_time(session.expires),
        "mfaAuthenticated": "true" if session.second_factor else "false",
        "transitiveTagKeys": ", ".join(session.transitive),
    }
    tags = {f"tag:{key}": value for key, value in session.tags.items()}
    return {name: value for name, value in details.items() if value} | tags


def session_principal(identity: Identity, session: StsSession | None) -> PrincipalArn:
    """Return the ARN of the caller that uses these credentials."""
    if identity.kind != "role" or session is None:
        return PrincipalArn(identity.arn)
    name = identity.arn.rpartition("/")[2]
    return PrincipalArn(f"arn:{PARTITION}:sts::{identity.account}:assumed-role/{name}/{session.name}")


def attached_claims(identity: Identity, session: StsSession | None) -> AttachedClaims | None:
    """Return the claims about policies attached to the caller."""
    if identity.kind == "root":
        return None
    role = identity.arn if identity.kind == "role" else ""
    session_policies = () if session is None else session.policies
    return AttachedClaims(identity.unique_id, role, identity.policies, identity.boundary, session_policies)


def request_context(identity: Identity, session: StsSession | None) -> dict[str, str]:
    """Return the condition keys that depend on the credentials alone."""
    tags = {**_by_key(identity.tags), **({} if session is None else _by_key(session.tags))}
    known = {f"aws:principaltag/{key}": value for key, value in tags.items()}
    if identity.kind != "root":
        known["aws:userid"] = f"{identity.unique_id}:{session.name}" if session and session.name else identity.unique_id
    if session is not None:
        known["aws:tokenissuetime"] = iso_time(session.issued)
        known["aws:multifactorauthpresent"] = "true" if session.second_factor else "false"
        if session.source_identity:
            known["aws:sourceidentity"] = session.source_identity
        # The caller chooses the name of a session, so audit trails need somebody whom the service has verified.
        if "|" in session.origin:
            known[SESSION_ORIGIN] = session.origin
        elif session.chain:
            known[SESSION_ORIGIN] = session.chain[0]
    return known


def _by_key(tags: Mapping[str, str]) -> dict[str, str]:
    """Return tags by normalized name, because condition keys ignore case."""
    return {ignoring_case(key): value for key, value in tags.items()}
