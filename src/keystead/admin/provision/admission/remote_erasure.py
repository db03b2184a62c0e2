"""``keystead shred finish`` with ``--via`` or ``--namespace``: the drop is signed on the operator's computer."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec.structs import replace

from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.mirror import open_mirror
from keystead.admin.cluster.pod_directory import call_at, open_pod_directory
from keystead.admin.domain import files, shred_receipts
from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.erasure import drop
from keystead.admin.erasure.outcome import Outcome, WrittenReceipt, build_result, report_if_interrupted
from keystead.admin.erasure.receipt_stores import has_complete_receipt
from keystead.admin.provision.admission import steps
from keystead.admin.provision.admission.erasure_calls import RemoteCall, RemoteResult, continue_for_remote_operator
from keystead.admin.provision.admission.remote_domain import RemoteDomain
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.core.domain.change_preview import format_short_id
from keystead.errors import ForbiddenError, Refusal
from keystead.host.output_file import PUBLIC_FILE_MODE, create_output_file
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.identifiers import DomainKeyId, is_key_id
from keystead.output.result import Dialog, Result
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives import presence

_MAX_SUPPLIED_RECEIPTS_PER_CALL: Final = 200


def finish_erasures(via: RemoteHost, approval: Approval, output: Path, options: drop.Options, dialog: Dialog) -> Result:
    """Take a host's erasures to receipts in ``output``; raises OperatorError."""
    approval.check_files()
    with TemporaryDirectory() as scratch:
        domain = RemoteDomain(via, approval, Path(scratch))

        def fetch_domain() -> DomainDirectory:
            domain.refresh()
            return domain.documents

        def advance(call: RemoteCall) -> RemoteResult:
            result: RemoteResult = via.call(steps.FinishErasures(call), RemoteResult)
            return result

        total = _follow_erasures(advance, fetch_domain, domain.documents, approval, output, options, dialog)
    return build_result(total, via.destination, output)


def finish_erasures_in_pod(
    cluster: Cluster, approval: Approval, output: Path, options: drop.Options, dialog: Dialog
) -> Result:
    """Do the same through the coordinator's pod."""
    approval.check_files()
    with open_pod_directory(cluster, cluster.find_pod(COORDINATOR_SERVICE)) as data, ExitStack() as mirrors:

        def fetch_domain() -> DomainDirectory:
            mirrors.close()
            return read_domain(DomainDocumentLocation(data=mirrors.enter_context(open_mirror(cluster))))

        def advance(call: RemoteCall) -> RemoteResult:
            return call_at(data, continue_for_remote_operator, call)

        total = _follow_erasures(advance, fetch_domain, fetch_domain(), approval, output, options, dialog)
    return build_result(total, cluster.namespace, output)


def _follow_erasures(
    advance: Callable[[RemoteCall], RemoteResult],
    fetch_domain: Callable[[], DomainDirectory],
    domain: DomainDirectory,
    approval: Approval,
    output: Path,
    options: drop.Options,
    dialog: Dialog,
) -> Outcome:
    stems = {file.stem for file in presence.glob(output, f"*{shred_receipts.RECEIPT_SUFFIX}")}
    filed = {key for key in stems if not key.startswith("mrk-")}  # such a receipt may be from another region
    call = RemoteCall(options, _find_keys_with_complete_receipts(output, domain), filed)
    unsupplied = set(call.known)
    first_keys = {DomainKeyId(entry.id) for entry in domain.state.domain_keys}
    total = Outcome()
    with report_if_interrupted(total, dialog):
        while True:
            result = advance(call)
            if call.agreed is None:
                call.agreed = result.announced or drop.Scope()
                if result.announced:
                    drop.require_agreement(approval, dialog)
                    continue
            domain = _append_token(domain, result) or fetch_domain()
            call.approved = None
            call.known.update(result.contents)
            total.receipts = [receipt for receipt in total.receipts if receipt.key not in result.contents]
            saved = [_save_receipt(domain, receipt, result, output) for receipt in result.outcome.receipts]
            total.add(replace(result.outcome, receipts=saved))
            wanted = sorted(result.wanted_receipts & unsupplied)[:_MAX_SUPPLIED_RECEIPTS_PER_CALL]
            unsupplied.difference_update(wanted)
            call.supplied_receipts = {key: files.read_document(_locate_receipt(output, key)) for key in wanted}
            if result.has_more or (wanted and result.wanted_drop is None):
                continue
            if result.wanted_drop is None:
                return total
            agreed = call.agreed.domain_keys & first_keys if result.wanted_drop.is_agreed else ()
            call.confirmed = _confirm_drops(approval, domain, result.wanted_drop, [*call.confirmed, *agreed], dialog)
            try:
                call.approved = approval.approve(domain, result.wanted_drop.change)
            except SignaturesMissingError as missing:
                total.remarks.append(missing.describe_next_steps())
                return total
            # The drop can complete pending receipts, and changes what is left to do.
            call.known -= {receipt.key for receipt in total.receipts if receipt.status != "SHRED_COMPLETE"}
            total.backups, total.waiting_for, total.unfinished = [], [], []
            unsupplied = set(call.known)


def _locate_receipt(output: Path, key: str) -> Path:
    return output / f"{key}{shred_receipts.RECEIPT_SUFFIX}"


def _append_token(domain: DomainDirectory, result: RemoteResult) -> DomainDirectory | None:
    """Return the domain after the host's newest token; None unless that verifies as the next version."""
    if result.newest_token is not None:
        with suppress(Refusal):
            domain.files.write_installed_domain_token(domain.state.version + 1, *result.newest_token)
            domain.refresh()
            return domain
    return None


def _confirm_drops(
    approval: Approval,
    domain: DomainDirectory,
    plan: drop.PlannedDrop,
    confirmed: Sequence[DomainKeyId],
    dialog: Dialog,
) -> list[DomainKeyId]:
    """Return the domain keys to drop, after asking unless an earlier answer covers them; raises ForbiddenError."""
    keys = [DomainKeyId(plan.change.key), *plan.later_keys]
    # The host has chosen this change. It must not use an earlier answer to drop other keys, or to remove members.
    if plan.change.parked or not set(keys).issubset(confirmed):
        if plan.later_keys:
            dialog.report_progress(f"the question covers these domain keys: {', '.join(map(format_short_id, keys))}")
        approval.confirm_change(domain, plan.change, drop.QUESTION)
    return keys


def _find_keys_with_complete_receipts(output: Path, domain: DomainDirectory) -> set[str]:
    keys = set()
    for file in presence.glob(output, f"*{shred_receipts.RECEIPT_SUFFIX}"):
        with suppress(ForbiddenError):  # it may be another domain's, and is refused only if it is in the way
            if has_complete_receipt(file, domain):
                keys.add(file.stem)
    return keys


def _save_receipt(
    domain: DomainDirectory, receipt: WrittenReceipt, result: RemoteResult, output: Path
) -> WrittenReceipt:
    # A compromised host must not write elsewhere on the operator's computer, nor replace a complete receipt.
    file = _locate_receipt(output, receipt.key)
    if not is_key_id(receipt.key) or has_complete_receipt(file, domain):
        raise ForbiddenError(f"the host tried to write {file}", "find out whether it is compromised")
    output.mkdir(parents=True, exist_ok=True)
    with create_output_file(file, overwrite=True, advice="", mode=PUBLIC_FILE_MODE) as target:
        target.write(result.contents.get(receipt.key, b""))
    status = "SHRED_COMPLETE" if has_complete_receipt(file, domain) else "SHRED_PENDING"
    return replace(receipt, file=str(file), status=status)
