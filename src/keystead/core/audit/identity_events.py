"""Audit events about identities: who created a session or changed the identity store (``spec/audit-trail.md``).

They never contain a secret, a token or the text of a policy.
"""

from collections.abc import Mapping, Sequence
from typing import Final, TypeAlias

import msgspec

from keystead.core.audit.blocks import AuditRecord, RecordBlock, encode_audited_claims
from keystead.core.protocols.proof import CallerClaims
from keystead.identifiers import OperatorId

IDENTITY_STORE_RESOURCE: Final = "register"
"""Used in place of an ARN for the identity store as a whole."""
CLI_ACTION_PREFIX: Final = "keystead"
"""Prefix of actions performed on the host itself, like ``iam`` for AWS IAM requests."""
OS_USER_NAME_PREFIX: Final = "host:"
"""Prefix of the name of an operating system user, who has no ARN."""
DEACTIVATED_ACCESS_KEY_CODE: Final = "AccessKeyDeactivated"
"""The code of an attempt with a deactivated access key. The caller gets the error for an unknown access key."""
AffectedResources: TypeAlias = Mapping[str, Mapping[str, str]]
"""Details of each created, changed or used resource, by ARN or ``IDENTITY_STORE_RESOURCE``."""


class IdentityAuditEvent(msgspec.Struct, frozen=True):
    """A successful or failed operation on identities."""

    id: bytes
    """The request ID; a random ID for a CLI command."""
    standing: CallerClaims
    """The caller, origin and action. Unlike KMS actions, the action has a prefix, as in ``iam:CreateUser``."""
    concerned: AffectedResources = {}
    code: str = ""
    """The error code; empty if it succeeded."""


def build_event_for_local_action(request_id: bytes, user: str, name: str, service: OperatorId) -> IdentityAuditEvent:
    """Return the audit event for a local action, such as a CLI command, as opposed to an API request.

    ``user`` is who performed the action, normally an operating system user. ``service`` is the ID of the authentication
    service that records the event.
    """
    return IdentityAuditEvent(
        request_id, CallerClaims(f"{OS_USER_NAME_PREFIX}{user}", "", "", f"{CLI_ACTION_PREFIX}:{name}", service, {})
    )


def is_identity_event(claims: CallerClaims) -> bool:
    """Return whether an entry of an audit trail is about identities, and not about keys."""
    return ":" in claims.action


def build_audit_block_from_events(events: Sequence[IdentityAuditEvent], now: int) -> RecordBlock:
    """Return the audit trail block that records these events."""
    names: dict[str, int] = {}
    uses = [
        AuditRecord(
            event.id,
            index,
            tuple([names.setdefault(name, len(names)) for name in event.concerned]),
            tuple(event.concerned.values()),
            event.code,
        )
        for index, event in enumerate(events)
    ]
    claims = [encode_audited_claims(event.standing) for event in events]
    return RecordBlock(now, tuple(claims), tuple(names), tuple(uses))
