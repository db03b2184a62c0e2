"""``keystead shred verify`` with an installation, or a copy of the domain's documents."""

from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import msgspec

from keystead import errors
from keystead.admin.cluster.key_records import fetch_key_record
from keystead.admin.cluster.kubectl import get_selected_cluster
from keystead.admin.cluster.pod_directory import Directory, open_pod_directory
from keystead.admin.domain import files, shred_receipts
from keystead.admin.domain.documents import DomainDocumentLocation
from keystead.admin.erasure.statement import build_short_statement
from keystead.client.receipts import build_short_report
from keystead.core.keys.short_statement import ShortStatement, verify_statement
from keystead.host.exit_status import ExitStatus
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.output.result import Remark, Result
from keystead.primitives import presence


def find_record_reader() -> shred_receipts.RecordReader | None:
    """Return how to read a key's record if the data directory does not lead to the database."""
    cluster = get_selected_cluster()
    return None if cluster is None else partial(fetch_key_record, cluster)


def _has_same_statement(file: Path, new: ShortStatement) -> bool:
    """Return whether a file has a statement that the same modules have signed, and that says the same as ``new``."""
    if presence.is_file(file):
        with suppress(OSError, errors.Refusal):
            earlier = verify_statement(file.read_bytes(), [new.summary.fingerprint])
            return _list_assertions(earlier) == _list_assertions(new)
    return False


def _list_assertions(statement: ShortStatement) -> tuple[object, ...]:
    summary, dates = statement.summary, statement.claims.dates
    # That the last copy is gone is dated with the day of writing, and stays true afterwards.
    claims = (statement.claims.notes, dates.completed_by, dates.backups_kept_until, bool(dates.last_copy_gone_by))
    return summary.key_arn, summary.marked, summary.is_complete, summary.given_up, claims


def write_short_statement(
    source: DomainDocumentLocation, file: Path, output: Path, notes: tuple[str, ...], *, is_last_copy_gone: bool
) -> Result:
    """Verify the receipt in ``file``, and write its statement; raises OperatorError."""
    if source.directory is not None:
        raise errors.UsageError(
            "the modules sign a statement that discloses nothing, and --domain-directory does not lead to them",
            "run this command on a host, or with --namespace; or add --format 2, which discloses the domain's history",
        )
    receipt = shred_receipts.read_verified_receipt(source, file, find_record_reader())
    with ExitStack() as stack:
        place: Directory = receipt.source.data
        if cluster := get_selected_cluster():
            place = stack.enter_context(open_pod_directory(cluster, cluster.find_pod(COORDINATOR_SERVICE)))
        content, statement = build_short_statement(receipt, place, notes, is_last_copy_gone=is_last_copy_gone)
    is_written = _has_same_statement(output, statement)
    if not is_written:
        files.write_new_file(output, content)
    verdict = f"{output} already has this statement" if is_written else f"wrote {output}"
    short, is_complete = build_short_report(statement), statement.summary.is_complete
    # The modules may know by now that an erasure is complete, although its receipt is pending.
    report = msgspec.structs.asdict(receipt.report) | {"status": short.status}
    report |= {"statement_fingerprint": short.statement_fingerprint} | ({"outstanding": []} if is_complete else {})
    remark = Remark(
        f"{verdict}: the erasure of {short.key} is {'complete' if is_complete else 'NOT complete'}",
        [
            "send it as an attachment; it verifies against this fingerprint, which the customer must get another way: "
            + short.statement_fingerprint
        ],
    )
    status = ExitStatus.DONE if is_complete else ExitStatus.WAITING
    return Result(report=report, changed=not is_written, headlines=[remark], status=status)
