"""Counts audit records by hour, account, key, operation, and the service that acted for the caller."""

import re
from collections.abc import Iterable
from typing import Final

import msgspec

from keystead.core.audit.identity_events import is_about_identities
from keystead.core.audit.reading import AuditEntry
from keystead.core.protocols.aws_json.extension import BATCHES
from keystead.core.protocols.proof import VIA_SERVICE

HOUR: Final = 3_600_000
_NUMBER: Final = re.compile(r"\b\d+\b")
"""Matches the number of a failed item in the error code of a batch."""


class UsageGroup(msgspec.Struct, frozen=True, order=True, gc=False):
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


class Counts(msgspec.Struct, gc=False):
    """The numbers of all and of failed operations in a usage group."""

    uses: int = 0
    """Number of requests; each item of a batch counts as one."""
    failed: int = 0
    """How many of them failed."""


def counted(entries: Iterable[AuditEntry]) -> dict[UsageGroup, Counts]:
    """Count the key operations among these audit entries.

    Each request is recorded once, by one module, before the caller gets a response. The counts are therefore exact even
    after crashes, and do not depend on when they are computed.
    """
    found: dict[UsageGroup, Counts] = {}
    for entry in entries:
        standing, use = entry.standing, entry.use
        if is_about_identities(standing):
            continue
        hour, service = entry.time // HOUR * HOUR, standing.context.get(VIA_SERVICE, "")
        is_batch = standing.action in BATCHES and bool(use.contexts)
        uses, failed = (len(use.contexts), len(_NUMBER.findall(use.code))) if is_batch else (1, int(bool(use.code)))
        for key in entry.keys or ("",):
            counts = found.setdefault(UsageGroup(hour, standing.account, key, service, standing.action), Counts())
            counts.uses += uses
            counts.failed += failed
    return found
