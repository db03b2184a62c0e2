"""Audit events about identities: who created a session or changed the identity store (``spec/audit-trail.md``).

They never contain a secret, a token or the text of a policy.
"""

from collections.abc import Mapping, Sequence
from typing import Final, TypeAlias

import msgspec

from keystead.core.audit.blocks import Use, UseBlock, recorded_claims
from keystead.core.protocols.proof import StandingClaims
from keystead.identifiers import OperatorId

REGISTER: Final = "register"
"""Used in place of an ARN for the identity store as a whole."""
HOST: Final = "keystead"
"""Prefix of actions performed on the host itself, like ``iam`` for AWS IAM requests."""
HOST_USER: Final = "host:"
"""Prefix of the name of an operating system user, who has no ARN."""
Concerned: TypeAlias = Mapping[str, Mapping[str, str]]
"""Details of each created, changed or used resource, by ARN or ``IDENTITY_STORE_RESOURCE``."""


class Act(msgspec.Struct, frozen=True):
    """A successful or failed operation on identities."""

    id: bytes
    """The request id; a random one for a command."""
    standing: StandingClaims
    """The caller, origin and action. Unlike KMS actions, the action has a prefix, as in ``iam:CreateUser``."""
    concerned: Concerned = {}
    code: str = ""
    """The error code; empty if it succeeded."""


def act_of_host(request_id: bytes, user: str, name: str, service: OperatorId) -> Act:
    """Return the audit event for a command that an operating system user ran on the host.

    ``service`` is the operator that signs the audit trail.
    """
    return Act(request_id, StandingClaims(f"{HOST_USER}{user}", "", "", f"{HOST}:{name}", service, {}))


def is_about_identities(standing: StandingClaims) -> bool:
    """Return whether an entry of an audit trail is about identities, and not about keys."""
    return ":" in standing.action


def acts_block(acts: Sequence[Act], now: int) -> UseBlock:
    """Return the audit trail block that records these events."""
    names: dict[str, int] = {}
    uses = [
        Use(
            act.id,
            place,
            tuple([names.setdefault(name, len(names)) for name in act.concerned]),
            tuple(act.concerned.values()),
            act.code,
        )
        for place, act in enumerate(acts)
    ]
    return UseBlock(now, tuple([recorded_claims(act.standing) for act in acts]), tuple(names), tuple(uses))
