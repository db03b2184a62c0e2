"""Finds the dates of an erasure statement of format 2, which no module signs (``spec/erasure-statement.md``)."""

from collections.abc import Iterator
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
    if body.sealing_keys_that_may_still_exist:
        return Claims()
    now = HostClock().now()
    # Copying a file can give it any time.
    written = [time for time in _iter_times_of_receipts(receipt, data, body, domain) if body.marked <= time <= now]
    expiries: dict[str, int] = {}
    if data is not None:
        with suppress(OSError, errors.OperatorError):  # the statement then says that it gives no date
            expiries = predict_expiry_of_backups(data, find_version_of_last_drop(body, domain.state))
    # A backup can outlast its expiry, and a past date would suggest that it is gone.
    kept_until = max(now, body.marked, *expiries.values()) if expiries else 0
    return Claims(min(written, default=0) // DAY_MS, kept_until // DAY_MS)


def _iter_times_of_receipts(
    receipt: Path, data: Path | None, body: ShreddingReceiptBody, domain: DomainDirectory
) -> Iterator[int]:
    """Yield when the given receipt and the host's own copy were written, which is after the erasure was complete."""
    if presence.is_file(receipt):
        yield _read_modification_time(receipt)
    if data is not None:
        tokens = frozenset(material.token for material in body.materials)
        with suppress(OSError):
            with chdir(data):
                has_copy = shred_receipts.read_kept_receipt(KeyId(body.key_id), tokens, domain) is not None
            if has_copy:
                yield _read_modification_time(data / COORDINATOR_SERVICE / KEPT_RECEIPTS_DIRECTORY / body.key_id)


def _read_modification_time(file: Path) -> int:
    return file.stat().st_mtime_ns // 1_000_000
