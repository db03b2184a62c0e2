"""Sessions (temporary credentials), and the facts about a caller that the authentication service passes to modules."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

import msgspec

from keystead.core.encoding import StrictCodec, build_default_omitting_encoder
from keystead.core.identities.principals import AccessKey, Identity, check_tags
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.principals import build_principal
from keystead.core.protocols.proof import (
    ACCESS_KEY_CONTEXT_KEY,
    ORIGIN_ACCESS_KEY_CONTEXT_KEY,
    ORIGINAL_CALLER_CONTEXT_KEY,
    IdentityPolicyClaims,
)
from keystead.errors import FormatError, UsageError
from keystead.identifiers import PARTITION, PrincipalArn

MIN_SESSION_SECONDS: Final = 900
MAX_SESSION_SECONDS: Final = {"root": 3_600, "user": 129_600, "role": 43_200}
"""The limit for each kind of identity, as in AWS STS."""
MAX_POLICIES_AND_TAGS_BYTES: Final = 4_096
"""Limit for a session's policies and tags, which are part of its token and therefore of a request header."""
MAX_ROLE_CHAIN_LIFETIME_SECONDS: Final = 43_200
"""A role chain, in which each session is obtained with the previous one, ends this long after its first login."""
MAX_CHAINED_SESSION_SECONDS: Final = 3_600
"""Limit for a session that was obtained with a role session, as in AWS STS."""
_ROLE_ID_PREFIX: Final = "AROA"
_SESSION_KEY_PREFIX: Final = "ASIA"
_MAX_TIMESTAMP_MS: Final = 253_402_300_799_000
"""The end of the year 9999, the last time that can be formatted."""


def format_iso_time(moment: int) -> str:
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
    def chain_started_at(self) -> int:
        """When the first session of the role chain was issued."""
        return self.first or self.issued

    @property
    def revocation_identifiers(self) -> tuple[str, ...]:
        """The identifiers by which this session can be revoked.

        A revocation applies to the session if it names any of these:

        - the credential that started the role chain;
        - the identity provider whose token started the role chain, written as its name followed by a vertical bar;
        - the session's user or role;
        - the session's own access key;
        - an earlier principal in the role chain.
        """
        issuer, separator, _ = self.origin.partition("|")
        return (self.origin, issuer + separator, self.unique_id, self.key.id, *self.chain)

    @property
    def policies_and_tags_size(self) -> int:
        """The size that counts against ``MAX_POLICIES_AND_TAGS_BYTES``."""
        later_principals = self.chain[1:]  # the first entry is always present and is not counted
        texts = (*self.policies, *self.tags.keys(), *self.tags.values(), *self.transitive, *later_principals)
        return sum([len(text.encode()) for text in texts])

    @property
    def max_duration_seconds(self) -> int:
        """The maximum session duration, limited by the remaining lifetime of the role chain."""
        return min(
            self.max_seconds_under_role_chaining,
            (self.chain_started_at + MAX_ROLE_CHAIN_LIFETIME_SECONDS * 1000 - self.issued) // 1000,
        )

    @property
    def max_seconds_under_role_chaining(self) -> int:
        """The duration limit: one hour if this session was obtained with another role's session, otherwise 12 hours.

        Unlike ``max_duration_seconds``, this limit ignores the time that has passed since the first session in the
        chain.
        """
        return (
            MAX_CHAINED_SESSION_SECONDS
            if any(unique_id.startswith(_ROLE_ID_PREFIX) for unique_id in self.chain)
            else MAX_ROLE_CHAIN_LIFETIME_SECONDS
        )


_LEGACY_FIELD_COUNT: Final = 9
"""Number of fields that every session has. Later fields are omitted if they have their defaults."""
SESSION_CODEC: Final[StrictCodec[StsSession]] = StrictCodec(
    StsSession, "a session", build_default_omitting_encoder(StsSession, _LEGACY_FIELD_COUNT)
)


def check_session(session: StsSession, identity: Identity) -> None:
    """Raise UsageError if the session is not valid for the identity."""
    seconds, limit = (session.expires - session.issued) // 1000, MAX_SESSION_SECONDS[identity.kind]
    if session.first:
        limit = min(limit, session.max_duration_seconds)
    if not MIN_SESSION_SECONDS <= seconds <= limit:
        raise UsageError(
            f"a session duration of {seconds} seconds is out of range",
            f"set --duration to between {MIN_SESSION_SECONDS} and {limit} seconds",
        )
    if identity.kind != "role":
        if session.name or session.policies or session.tags:
            raise UsageError(f"{identity.arn} is not a role", "leave out --name, --policy and --tag")
        return
    check_tags(session.tags)
    if session.policies_and_tags_size > MAX_POLICIES_AND_TAGS_BYTES:
        raise UsageError(
            "the session's policies and tags are too long",
            f"shorten them to at most {MAX_POLICIES_AND_TAGS_BYTES} bytes in total",
        )
    try:
        build_principal(format_principal_arn(identity, session), role=identity.arn)
    except FormatError:
        raise UsageError(
            f"{session.name!r} is not a valid session name", "specify --name with letters and digits"
        ) from None


def is_usable(session: StsSession, identity: Identity, key_retired_at: int) -> bool:
    """Whether a session that was decrypted from a session token may be used.

    Anyone with a copy of the encryption key could have forged the token, so the checks made at the session's creation
    are repeated.

    ``key_retired_at`` is when that key was replaced, or 0. If the key was replaced, root sessions, MFA sessions and
    sessions issued after the replacement are rejected.
    """
    if not _is_consistent(session):
        return False
    try:
        check_session(session, identity)
    except UsageError:
        return False
    if identity.kind == "root" and session.issued < identity.created:
        # The session belongs to an earlier, deleted root user of this account. Both have the account id as their unique
        # id.
        return False
    is_privileged = identity.kind == "root" or session.second_factor
    return not key_retired_at or (session.issued <= key_retired_at and not is_privileged)


def _is_consistent(session: StsSession) -> bool:
    """Whether the service could have created a session with these fields."""
    return (
        # If the chain's start were in the future, its 12-hour limit and every revocation (``end-sessions``) would miss
        # it.
        0 <= session.chain_started_at <= session.issued <= session.expires <= _MAX_TIMESTAMP_MS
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
        "expires": format_iso_time(session.expires),
        "mfaAuthenticated": "true" if session.second_factor else "false",
        "transitiveTagKeys": ", ".join(session.transitive),
    }
    tags = {f"tag:{key}": value for key, value in session.tags.items()}
    return {name: value for name, value in details.items() if value} | tags


def format_principal_arn(identity: Identity, session: StsSession | None) -> PrincipalArn:
    """Return the ARN of the caller that uses these credentials."""
    if identity.kind != "role" or session is None:
        return PrincipalArn(identity.arn)
    name = identity.arn.rpartition("/")[2]
    return PrincipalArn(f"arn:{PARTITION}:sts::{identity.account}:assumed-role/{name}/{session.name}")


def collect_caller_id_and_policies(identity: Identity, session: StsSession | None) -> IdentityPolicyClaims | None:
    """Return the caller's unique id, role and policies, to send to a security module; None for a root user."""
    if identity.kind == "root":
        return None
    role = identity.arn if identity.kind == "role" else ""
    session_policies = () if session is None else session.policies
    return IdentityPolicyClaims(identity.unique_id, role, identity.policies, identity.boundary, session_policies)


def build_credential_conditions(identity: Identity, session: StsSession | None) -> dict[str, str]:
    """Return the condition keys that depend on the credentials alone."""
    tags = {**_normalize_tag_keys(identity.tags), **({} if session is None else _normalize_tag_keys(session.tags))}
    conditions = {f"aws:principaltag/{key}": value for key, value in tags.items()}
    if identity.kind != "root":
        conditions["aws:userid"] = (
            f"{identity.unique_id}:{session.name}" if session and session.name else identity.unique_id
        )
    if session is not None:
        conditions["aws:tokenissuetime"] = format_iso_time(session.issued)
        conditions["aws:multifactorauthpresent"] = "true" if session.second_factor else "false"
        if session.source_identity:
            conditions["aws:sourceidentity"] = session.source_identity
        # The caller chooses the name of a session, so the audit trail also needs a verified identity.
        if "|" in session.origin:
            conditions[ORIGINAL_CALLER_CONTEXT_KEY] = session.origin
        elif session.chain:
            conditions[ORIGINAL_CALLER_CONTEXT_KEY] = session.chain[0]
    return conditions


def describe_access_keys(access_key_id: str, session: StsSession | None) -> dict[str, str]:
    """Return the entries of a caller's claims that name its access key, and the one that started its role chain."""
    entries = {ACCESS_KEY_CONTEXT_KEY: access_key_id}
    if session is not None and session.origin and "|" not in session.origin:
        entries[ORIGIN_ACCESS_KEY_CONTEXT_KEY] = session.origin
    return entries


def _normalize_tag_keys(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags with normalized keys, because condition keys are case-insensitive."""
    return {fold_case(key): value for key, value in tags.items()}
