"""Sessions (temporary credentials), and the claims that proofs make about a caller."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

import msgspec

from keystead.core.encoding import StrictCodec, shortened
from keystead.core.identities.register import AccessKey, Identity, check_tags
from keystead.core.policy.condition_keys import ignoring_case
from keystead.core.policy.principals import principal
from keystead.core.protocols.proof import SESSION_ORIGIN, AttachedClaims
from keystead.errors import FormatError, UsageError
from keystead.identifiers import PARTITION, PrincipalArn

SHORTEST: Final = 900
LONGEST: Final = {"root": 3_600, "user": 129_600, "role": 43_200}
"""The limit for each kind of identity, as in AWS STS."""
SIZE: Final = 4_096
"""Limit for a session's policies and tags, which are part of its token and therefore of a request header."""
CHAIN: Final = 43_200
"""A role chain, in which each session is obtained with the previous one, ends this long after its first login."""
LINK: Final = 3_600
"""Limit for a session that was obtained with a role session, as in AWS STS."""
_ROLE_ID: Final = "AROA"
_SESSION_KEY_PREFIX: Final = "ASIA"
_MAX_TIME_MS: Final = 253_402_300_799_000
"""The end of the year 9999, the last time that can be formatted."""


def iso_time(moment: int) -> str:
    """Format milliseconds since the Unix epoch as an ISO 8601 time in whole seconds, as AWS does."""
    return datetime.fromtimestamp(moment // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class StsSession(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The content of a session token."""

    key: AccessKey
    arn: str
    """The identity's ARN."""
    unique_id: str
    """The identity's unique id. Sessions do not pass to a new identity with the same name."""
    name: str = ""
    """The role session name; empty unless the identity is a role."""
    issued: int
    """Milliseconds since the Unix epoch, like ``expires``."""
    expires: int
    second_factor: bool = False
    """Whether the caller authenticated with MFA."""
    policies: tuple[str, ...] = ()
    tags: Mapping[str, str] = {}
    origin: str = ""
    """The credential that started the role chain: an access key id, or ``issuer|subject`` of a token.

    Empty for a session that an operator created, which is its own origin.
    """
    first: int = 0
    """When the first session of the role chain was issued; 0 if this is the first."""
    chain: tuple[str, ...] = ()
    """The unique ids of the principals whose access keys and sessions led to this one, without duplicates."""
    transitive: tuple[str, ...] = ()
    """The keys of the transitive tags, which later sessions in the role chain inherit."""
    source_identity: str = ""
    """The source identity, as set by the first session in the role chain that had one."""

    @property
    def began(self) -> int:
        """When the first session of the role chain was issued."""
        return self.first or self.issued

    @property
    def past(self) -> tuple[str, ...]:
        """All names by which an operator can revoke the session: origin, identity, access key and chain members.

        ``issuer|`` stands for all sessions obtained with that issuer's tokens.
        """
        issuer, mark, _ = self.origin.partition("|")
        return (self.origin, issuer + mark, self.unique_id, self.key.id, *self.chain)

    @property
    def size(self) -> int:
        """The size that counts against ``MAX_PACKED_BYTES``."""
        further = self.chain[1:]  # every assumed role has a first entry, so that one is free
        texts = (*self.policies, *self.tags.keys(), *self.tags.values(), *self.transitive, *further)
        return sum([len(text.encode()) for text in texts])

    @property
    def longest(self) -> int:
        """The longest duration that the rest of the role chain's lifetime allows."""
        return min(self.longest_link, (self.began + CHAIN * 1000 - self.issued) // 1000)

    @property
    def longest_link(self) -> int:
        """The longest duration regardless of the chain's age: one hour after role chaining, otherwise 12 hours."""
        return LINK if any(one.startswith(_ROLE_ID) for one in self.chain) else CHAIN


_BEFORE_CHAINS: Final = 9
"""Number of fields that a session has in versions 0.1 and 0.2."""
SESSION: Final[StrictCodec[StsSession]] = StrictCodec(StsSession, "a session", shortened(StsSession, _BEFORE_CHAINS))


def check_session(session: StsSession, identity: Identity) -> None:
    """Raise UsageError if the session is not valid for the identity."""
    seconds, longest = (session.expires - session.issued) // 1000, LONGEST[identity.kind]
    if session.first:
        longest = min(longest, session.longest)
    if not SHORTEST <= seconds <= longest:
        raise UsageError(
            f"a session duration of {seconds} seconds is out of range", f"give {SHORTEST} to {longest} with --duration"
        )
    if identity.kind != "role":
        if session.name or session.policies or session.tags:
            raise UsageError(f"{identity.arn} is not a role", "leave out --name, --policy and --tag")
        return
    check_tags(session.tags)
    if session.size > SIZE:
        raise UsageError("policies and tags of the session are too long", f"shorten them to {SIZE} bytes together")
    try:
        principal(session_principal(identity, session), role=identity.arn)
    except FormatError:
        raise UsageError(
            f"{session.name!r} is not a valid session name", "specify --name with letters and digits"
        ) from None


def is_usable(session: StsSession, identity: Identity, closed: int) -> bool:
    """Whether a decrypted session may be used. It is validated again, as it was at its creation.

    Anyone with a copy of the sealing key could have forged the token. ``key_retired_at`` is when that key was replaced,
    or 0. A retired key is not accepted for sessions issued later, for root sessions or for MFA sessions.
    """
    if not _is_consistent(session):
        return False
    try:
        check_session(session, identity)
    except UsageError:
        return False
    if identity.kind == "root" and session.issued < identity.created:
        return False  # the session belongs to a deleted root user, whose unique id was also the account id
    is_strong = identity.kind == "root" or session.second_factor
    return not closed or (session.issued <= closed and not is_strong)


def _is_consistent(session: StsSession) -> bool:
    """Whether the service could have created a session with these fields."""
    return (
        # A first login in the future would give the chain no end, and escape every ``end-sessions``.
        0 <= session.began <= session.issued <= session.expires <= _MAX_TIME_MS
        and session.key.id.startswith(_SESSION_KEY_PREFIX)
        and session.tags.keys() >= set(session.transitive)
    )


def describe_session(session: StsSession) -> dict[str, str]:
    """Return the details of a new session for the audit trail, omitting empty values."""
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
    """Return the caller's unique id, role and policies as proofs contain them; None for a root user."""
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
        # The caller chooses the name of a session, so the audit trail also needs a verified identity.
        if "|" in session.origin:
            known[SESSION_ORIGIN] = session.origin
        elif session.chain:
            known[SESSION_ORIGIN] = session.chain[0]
    return known


def _by_key(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags with normalized keys, because condition keys are case-insensitive."""
    return {ignoring_case(key): value for key, value in tags.items()}
