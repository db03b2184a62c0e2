"""Finds the dates of an erasure statement, which no module checks (``spec/erasure-statement.md``)."""

from contextlib import chdir, suppress
from pathlib import Path

from keystead import errors
from keystead.admin.domain import shred_receipts
from keystead.admin.erasure.copies import predict_expiry_of_backups
from keystead.core.backup.catalog import DAY_MS
from keystead.core.keys.erasure_text import Claims
from keystead.core.keys.receipt import ShreddingReceiptBody, find_version_of_last_drop
from keystead.host.data_directory import KEPT_RECEIPTS_DIRECTORY
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.system import HostClock
from keystead.identifiers import KeyId
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives import presence


def find_claims(receipt: Path, data: Path | None, body: ShreddingReceiptBody, domain: DomainDirectory) -> Claims:
    """Return the dates that this computer knows for a verified receipt. ``data`` is None away from the host."""
    return build_claims(find_time_of_completion(read_time_of_file(receipt), data, body, domain), data, body, domain)


def build_claims(completed: int, data: Path | None, body: ShreddingReceiptBody, domain: DomainDirectory) -> Claims:
    """Return the dates of an erasure that was complete at ``completed``, which is 0 if that is unknown."""
    if body.sealing_keys_that_may_still_exist:
        return Claims()
    expiries: dict[str, int] = {}
    if data is not None:
        with suppress(OSError, errors.OperatorError):  # the statement then says that it gives no date
            expiries = predict_expiry_of_backups(data, find_version_of_last_drop(body, domain.state))
    # A backup can outlast its expiry, and a past date would suggest that it is gone.
    kept_until = max(HostClock().now(), body.marked, *expiries.values()) if expiries else 0
    return Claims(completed // DAY_MS, kept_until // DAY_MS)


def find_time_of_completion(
    written: int, data: Path | None, body: ShreddingReceiptBody, domain: DomainDirectory
) -> int:
    """Return the earlier of ``written`` and the time of the host's own copy of the receipt; 0 if neither is possible.

    A complete receipt is written only after the erasure.
    """
    times = [written]
    if data is not None:
        tokens = frozenset(material.token for material in body.materials)
        with suppress(OSError):
            with chdir(data):
                has_copy = shred_receipts.read_kept_receipt(KeyId(body.key_id), tokens, domain) is not None
            if has_copy:
                times.append(read_time_of_file(data / COORDINATOR_SERVICE / KEPT_RECEIPTS_DIRECTORY / body.key_id))
    now = HostClock().now()
    # Copying a file can give it any time.
    return min((time for time in times if body.marked <= time <= now), default=0)


def read_time_of_file(file: Path) -> int:
    """Return when a file was written; 0 for a pipe."""
    return file.stat().st_mtime_ns // 1_000_000 if presence.is_file(file) else 0
