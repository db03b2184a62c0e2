"""Counts audit records by hour, account, key, operation, and the service that acted for the caller."""

import re
from collections.abc import Iterable
from typing import Final

import msgspec

from keystead.core.audit.identity_events import is_identity_event
from keystead.core.audit.reading import AuditEntry
from keystead.core.protocols.aws_json.extension import BATCH_OPERATIONS
from keystead.core.protocols.proof import VIA_SERVICE_CONDITION_KEY

HOUR_MS: Final = 3_600_000
_BATCH_ITEM_NUMBER_PATTERN: Final = re.compile(r"\b\d+\b")
"""Matches the number of a failed item in the error code of a batch."""


class KeyUsageDimensions(msgspec.Struct, frozen=True, order=True, gc=False):
    """The dimensions by which key usage is grouped."""

    hour: int
    """Start of the hour, in milliseconds since the Unix epoch."""
    account: str
    """The caller's account."""
    key: str
    """The key's ARN; empty for operations without a key."""
    service: str
    """The service that acted for the caller, such as ``s3.us-east-1.amazonaws.com``; empty if there was none."""
    operation: str


class UsageCounts(msgspec.Struct, gc=False):
    """The numbers of all and of failed operations in a usage group."""

    uses: int = 0
    """Number of requests; each item of a batch counts as one."""
    failed: int = 0
    """How many of them failed."""


def count_usage(entries: Iterable[AuditEntry]) -> dict[KeyUsageDimensions, UsageCounts]:
    """Count the key operations among these audit entries.

    Each request is recorded exactly once, by one module, and the record is on disk before the caller gets a response. A
    crash therefore cannot lose the record of an answered request, and the counts do not depend on when they are
    computed.
    """
    usage: dict[KeyUsageDimensions, UsageCounts] = {}
    for entry in entries:
        claims, use = entry.standing, entry.use
        if is_identity_event(claims):
            continue
        hour, service = entry.time // HOUR_MS * HOUR_MS, claims.context.get(VIA_SERVICE_CONDITION_KEY, "")
        is_batch = claims.action in BATCH_OPERATIONS and bool(use.contexts)
        uses, failed = (
            (len(use.contexts), len(_BATCH_ITEM_NUMBER_PATTERN.findall(use.code)))
            if is_batch
            else (1, int(bool(use.code)))
        )
        for key in entry.keys or ("",):
            counts = usage.setdefault(
                KeyUsageDimensions(hour, claims.account, key, service, claims.action), UsageCounts()
            )
            counts.uses += uses
            counts.failed += failed
    return usage
