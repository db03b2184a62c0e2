"""Relates audit records to the access keys that signed their requests (``spec/audit-trail.md``, section 1)."""

from collections import defaultdict
from collections.abc import Iterable

from keystead.core.audit.reading import AuditEntry
from keystead.core.keys.kmip import VIA_SERVICE_VALUE_FOR_KMIP
from keystead.core.protocols.proof import ACCESS_KEY_CONTEXT_KEY, VIA_SERVICE_CONDITION_KEY, CallerClaims


def is_access_key_missing(claims: CallerClaims) -> bool:
    """Whether an access key signed the request, but the record does not name it, as before format level 6."""
    is_kmip = claims.context.get(VIA_SERVICE_CONDITION_KEY) == VIA_SERVICE_VALUE_FOR_KMIP
    return claims.principal.startswith("arn:") and not is_kmip and not claims.access_keys


def follow_sessions(access_key: str, entries: Iterable[AuditEntry]) -> frozenset[str]:
    """Return an access key with those of all sessions that were obtained with it, directly or through other sessions.

    The entries may be in any order, because the clocks of hosts differ.
    """
    sessions = defaultdict[str, list[str]](list)
    for entry in entries:
        if entry.standing.action.startswith("sts:") and not entry.use.code:
            caller = entry.standing.context.get(ACCESS_KEY_CONTEXT_KEY, "")
            sessions[caller] += [details["accessKeyId"] for details in entry.use.contexts if "accessKeyId" in details]
    found = set()
    pending = [access_key]
    while pending:
        current = pending.pop()
        found.add(current)
        pending += sessions.pop(current, ())
    return frozenset(found)


def list_created_access_keys(entry: AuditEntry) -> list[str]:
    """Return the long-term access keys that a request created."""
    if not entry.standing.action.startswith("iam:"):
        return []
    changes = [change for details in entry.use.contexts for change in details.get("accessKeys", "").split(", ")]
    return [change.removesuffix(" created") for change in changes if change.endswith(" created")]
