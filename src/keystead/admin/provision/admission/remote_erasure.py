"""``keystead shred finish`` with ``--via`` or ``--namespace``: the drop is signed on the operator's computer."""

from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeAlias

from msgspec.structs import replace

from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.mirror import open_mirror
from keystead.admin.cluster.pod_directory import call_at, open_pod_directory
from keystead.admin.domain import shred_receipts
from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.erasure import command, drop
from keystead.admin.erasure.receipt_stores import has_complete_receipt
from keystead.admin.provision.admission import steps
from keystead.admin.provision.admission.remote_domain import RemoteDomain
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.client.output_file import create_output_file
from keystead.core.domain.change_request import ApprovedRequest
from keystead.core.domain.state import DomainState
from keystead.errors import ForbiddenError
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.identifiers import is_key_id
from keystead.persistence.domain.domain_directory import DomainDirectory

_Progress: TypeAlias = tuple[command.RemoteResult, DomainDirectory]
_Advance: TypeAlias = Callable[[set[str], ApprovedRequest | None], _Progress]
"""Takes the IDs of the keys that need no receipt and any approved drop, and goes on up to the next drop."""


def finish_erasures(via: RemoteHost, approval: Approval, output: Path, *, wait: bool, as_json: bool) -> int:
    """Take a host's erasures to receipts in ``output``; return WAITING if one is not final. Raises OperatorError."""
    approval.check_files()
    with TemporaryDirectory() as scratch:
        domain = RemoteDomain(via, approval, Path(scratch))

        def advance(known: set[str], approved: ApprovedRequest | None) -> _Progress:
            result = via.call(steps.FinishErasures(known, approved, wait), command.RemoteResult)
            domain.refresh()
            return result, domain.documents

        return _follow_erasures(advance, domain.documents, via.destination, approval, output, as_json=as_json)


def finish_erasures_in_pod(cluster: Cluster, approval: Approval, output: Path, *, wait: bool, as_json: bool) -> int:
    """Do the same through the coordinator's pod."""
    approval.check_files()
    with open_pod_directory(cluster, cluster.find_pod(COORDINATOR_SERVICE)) as data, ExitStack() as mirrors:

        def fetch_domain() -> DomainDirectory:
            mirrors.close()
            return read_domain(DomainDocumentLocation(data=mirrors.enter_context(open_mirror(cluster))))

        def advance(known: set[str], approved: ApprovedRequest | None) -> _Progress:
            result = call_at(data, command.continue_for_remote_operator, known, approved, wait=wait)
            return result, fetch_domain()

        return _follow_erasures(advance, fetch_domain(), cluster.namespace, approval, output, as_json=as_json)


def _follow_erasures(
    advance: _Advance, domain: DomainDirectory, place: str, approval: Approval, output: Path, *, as_json: bool
) -> int:
    history = shred_receipts.index_states_by_hash(domain)
    known = _find_keys_with_complete_receipts(output, history)
    total = command.FinishReport()
    approved = None
    while True:
        result, domain = advance(known, approved)
        if result.contents and domain.hash not in history:
            history = shred_receipts.index_states_by_hash(domain)
        known.update(result.contents)
        total.receipts = [receipt for receipt in total.receipts if receipt.key not in result.contents]
        total.receipts += [_save_receipt(history, receipt, result, output) for receipt in result.report.receipts]
        total.backups += [backup for backup in result.report.backups if backup not in total.backups]
        total.waiting_for += [step for step in result.report.waiting_for if step not in total.waiting_for]
        if result.has_more:
            continue
        if result.wanted_drop is None:
            break
        # The host has chosen this change, so the operator sees what this computer makes of it.
        approval.confirm_change(domain, result.wanted_drop, drop.QUESTION)
        try:
            approved = approval.approve(domain, result.wanted_drop)
        except SignaturesMissingError as missing:
            missing.print_next_steps()
            break
        # The drop can complete pending receipts, and changes what is left to do.
        known -= {receipt.key for receipt in total.receipts if receipt.status != "SHRED_COMPLETE"}
        total.backups, total.waiting_for = [], []
    if not as_json:
        command.print_receipts(total)
    return command.print_outcome(total, place, output, as_json=as_json)


def _find_keys_with_complete_receipts(output: Path, history: Mapping[bytes, DomainState]) -> set[str]:
    keys = set()
    for file in output.glob(f"*{shred_receipts.RECEIPT_SUFFIX}"):
        with suppress(ForbiddenError):  # it may be another domain's, and is refused only if it is in the way
            if has_complete_receipt(file, history):
                keys.add(file.stem)
    return keys


def _save_receipt(
    history: Mapping[bytes, DomainState], receipt: command.WrittenReceipt, result: command.RemoteResult, output: Path
) -> command.WrittenReceipt:
    # A compromised host must not write elsewhere on the operator's computer, nor replace a complete receipt.
    file = output / f"{receipt.key}{shred_receipts.RECEIPT_SUFFIX}"
    if not is_key_id(receipt.key) or has_complete_receipt(file, history):
        raise ForbiddenError(f"the host tried to write {file}", "find out whether it is compromised")
    output.mkdir(parents=True, exist_ok=True)
    with create_output_file(file, overwrite=True, advice="") as target:
        target.write(result.contents.get(receipt.key, b""))
    status = "SHRED_COMPLETE" if has_complete_receipt(file, history) else "SHRED_PENDING"
    return replace(receipt, file=str(file), status=status)
