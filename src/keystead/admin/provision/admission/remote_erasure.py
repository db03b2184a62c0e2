"""``keystead shred finish --via``: the host does the work, and the drop is signed on the operator's computer."""

from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from keystead.admin.domain import shred_receipts
from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.erasure import command, drop
from keystead.admin.provision.admission import steps
from keystead.admin.provision.admission.remote_domain import RemoteDomain
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.client.output_file import create_output_file
from keystead.errors import ForbiddenError
from keystead.identifiers import is_key_id


def finish_erasures(via: RemoteHost, approval: Approval, output: Path, *, wait: bool, as_json: bool) -> int:
    """Take a host's erasures to receipts in ``output``; return WAITING if one is not final. Raises OperatorError."""
    approval.check_files()
    total = command.FinishReport()
    with TemporaryDirectory() as scratch:
        domain = RemoteDomain(via, approval, Path(scratch))
        approved = None
        while True:
            files = output.glob(f"*{shred_receipts.RECEIPT_SUFFIX}")
            step = steps.FinishErasures({file.stem: file.read_bytes() for file in files}, approved, wait)
            result: command.RemoteResult = via.call(step, command.RemoteResult)
            domain.refresh()
            total.receipts = [receipt for receipt in total.receipts if receipt.key not in result.contents]
            total.receipts += [_save_receipt(domain, receipt, result, output) for receipt in result.report.receipts]
            total.backups, total.waiting_for = result.report.backups, result.report.waiting_for
            if result.wanted_drop is None:
                break
            # The host has chosen this change, so the operator sees what this computer makes of it.
            domain.confirm(result.wanted_drop, drop.QUESTION)
            try:
                approved = approval.approve(domain.documents, result.wanted_drop)
            except SignaturesMissingError as missing:
                missing.print_next_steps()
                break
    if not as_json:
        command.print_receipts(total)
    return command.print_outcome(total, via.destination, output, as_json=as_json)


def _save_receipt(
    domain: RemoteDomain, receipt: command.WrittenReceipt, result: command.RemoteResult, output: Path
) -> command.WrittenReceipt:
    # A compromised host must not write elsewhere on the operator's computer, nor replace a complete receipt.
    history = shred_receipts.index_states_by_hash(domain.documents)
    file = output / f"{receipt.key}{shred_receipts.RECEIPT_SUFFIX}"
    if not is_key_id(receipt.key) or command.has_complete_receipt(file, history):
        raise ForbiddenError(f"the host tried to write {file}", "find out whether it is compromised")
    output.mkdir(parents=True, exist_ok=True)
    with create_output_file(file, overwrite=True, advice="") as target:
        target.write(result.contents.get(receipt.key, b""))
    status = "SHRED_COMPLETE" if command.has_complete_receipt(file, history) else "SHRED_PENDING"
    return replace(receipt, file=str(file), status=status)
