"""``keystead shred finish``. It keeps no state: the rotation and the receipts show where it has to continue."""

from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.admin.domain import documents, shred_receipts, signing
from keystead.admin.domain.approval import Approval
from keystead.admin.erasure import drop
from keystead.admin.erasure.outcome import Outcome, WrittenReceipt, build_result, report_if_interrupted
from keystead.admin.erasure.receipt_stores import ReceiptDirectory, ReceiptStore
from keystead.admin.erasure.steps import find_spared_keys
from keystead.admin.erasure.survey import Erasure, describe_held_keys, describe_returned_keys, find_erasures
from keystead.backup.state.continuous_files import read_other_backups
from keystead.core.domain.change_preview import format_module_name, format_short_id
from keystead.core.keys import receipt as receipts
from keystead.host.advice import complete_commands, format_command, select_region
from keystead.host.data_directory import read_region_installations
from keystead.identifiers import DomainKeyId
from keystead.output.progress import show_progress
from keystead.output.result import Dialog, Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory

_MAX_ROTATIONS: Final = 2
"""A rotation that is already running may have rewrapped a key before it was shredded."""
_UNDELETION_STEP: Final = "wait until the deleted keys can no longer be undeleted, or have their owners shred them"


def finish_erasures(data: Path, approval: Approval, output: Path, options: drop.Options, dialog: Dialog) -> Result:
    """Take the erasures of all regions in ``data`` to their receipts; raises OperatorError."""
    documents.read_domain(documents.DomainDocumentLocation(data=data))
    regions = read_region_installations(data)
    output = output.resolve()
    labels = {path: f"{found.region}: " if len(regions) > 1 else "" for path, found in regions.items()}
    runs = {}
    for directory, installation in regions.items():
        with _enter_region(directory, labels[directory]):
            run = _prepare_run(directory, installation.region, approval, options, dialog)
            with chdir(run.data):
                runs[directory] = msgspec.structs.replace(run, agreed=drop.announce_drops(run) or drop.Scope())
    if any(run.agreed.domain_keys for run in runs.values()):
        drop.require_agreement(approval, dialog)
    output.mkdir(parents=True, exist_ok=True)
    total = Outcome()
    for directory, run in runs.items():
        with (
            _enter_region(directory, labels[directory]),
            report_if_interrupted(total, dialog),
            chdir(run.data),
            report_if_interrupted(run.outcome, dialog),
        ):
            finish_region(run, ReceiptDirectory(output, run.data, run.region))
        run.outcome.waiting_for = [labels[directory] + step for step in run.outcome.waiting_for]
        total.add(run.outcome)
        if run.outcome.receipts:
            total.remarks.append(_advise_statement(run.outcome.receipts[0], directory))
    return build_result(total, ", ".join(installation.region for installation in regions.values()), output)


@contextmanager
def _enter_region(directory: Path, label: str) -> Iterator[None]:
    with select_region(directory):
        try:
            yield
        except errors.OperatorError as error:
            # The command line would complete the advice for the first region.
            raise type(error)(label + complete_commands(error.problem), complete_commands(error.next_step)) from None


def _advise_statement(receipt: WrittenReceipt, data: Path) -> Remark:
    statement = Path(receipt.file).with_suffix(".txt")
    command = format_command("shred", "verify", receipt.file, "--statement", statement, data=data)
    return Remark(f"to verify a receipt, and write a statement for a customer: {command}")


def _prepare_run(data: Path, region: str, approval: Approval, options: drop.Options, dialog: Dialog) -> drop.Run:
    key_error = None
    if not (approval.keys or approval.agent_keys or approval.signatures):
        try:
            approval = msgspec.structs.replace(approval, keys=(signing.find_default_key(data),))
        except errors.ForbiddenError as error:
            key_error = error
    if key_error is None:
        approval.check_files()
    try:
        operator = signing.load_submitter_key(data, next(iter(approval.keys), None))
    except errors.ForbiddenError:  # a passphrase or a touch is asked for only at the drop
        operator = signing.load_submitter_key(data, None)
    approve = partial(drop.approve_on_host, approval, Path.cwd(), set())
    return drop.Run(data.resolve(), region, operator, approve, options, dialog, key_error)


def finish_region(run: drop.Run, store: ReceiptStore) -> None:
    """Go as far as possible in the region of the working directory, and fill in ``run.outcome``."""
    outcome = run.outcome
    survey = drop.query_database(find_erasures)
    remaining = _write_receipts(run, survey.erasures, store)
    if not store.is_full and (obstacle := _drop_what_is_due(run, remaining, store)):
        outcome.waiting_for.append(obstacle)
    if unerased := store.list_filed_keys() - {erasure.key for erasure in survey.erasures}:
        outcome.waiting_for += drop.query_database(partial(describe_returned_keys, unerased, drop.read_state()))
    if survey.unidentified:
        outcome.waiting_for.append(
            f"the records of {survey.unidentified} erased keys are damaged, rolled back, or have just changed; "
            f"if this persists, follow the advice of: {format_command('repository', 'losses')}"
        )
    outcome.waiting_for += drop.query_database(describe_held_keys)
    drop_versions = [receipt.dropped_in_version for receipt in outcome.receipts]
    if last_drop_version := max([outcome.last_drop_version, *drop_versions]):
        outcome.backups, warning = drop.find_remaining_copies(run.data, last_drop_version)
        outcome.other_backups = list(read_other_backups(run.data))
        outcome.remarks.append(warning)


def _drop_what_is_due(run: drop.Run, remaining: list[Erasure], store: ReceiptStore) -> str:
    """Rotate, drop and write receipts. Return what the rest waits for; empty if nothing is left."""
    spared = find_spared_keys(remaining)
    unneeded = drop.find_replaced_keys().difference(spared) if run.options.retired_keys else frozenset()
    obstacle = ""
    for _ in range(_MAX_ROTATIONS):
        # A deleted key is no reason for a drop while its owner may still want it back.
        due = [erasure for erasure in remaining if not erasure.reversible_until]
        needs_drop = due or unneeded
        if not needs_drop or (obstacle := drop.rotate_and_drop(run, due)):
            break
        remaining = _write_receipts(run, remaining, store)
        unneeded &= drop.read_state().retired_key_ids
    if remaining:
        names = [erasure.describe() for erasure in remaining]
        run.outcome.unfinished.append(Remark(f"these erasures in {run.region} are not final:", names))
    if obstacle or not all(erasure.reversible_until for erasure in remaining):
        return obstacle or "another rotation is needed"
    _note_retired_keys(run, spared)
    return _UNDELETION_STEP if remaining else ""


def _note_retired_keys(run: drop.Run, spared: dict[DomainKeyId, Erasure]) -> None:
    retired = drop.read_state().retired_key_ids
    for key in sorted(retired.intersection(spared)):
        run.note(f"the retired domain key {format_short_id(key)} is kept for {spared[key].describe()}")
    if count := len(retired.difference(spared)):
        run.note(f"retired domain keys in {run.region}: {count}; to drop them, repeat this command with --retired-keys")


def _write_receipts(run: drop.Run, erasures: Sequence[Erasure], store: ReceiptStore) -> list[Erasure]:
    """Write the missing receipts that the modules sign, and return the erasures that need a drop first."""
    domain = documents.read_domain(documents.DomainDocumentLocation(data=run.data))
    remaining = []
    counted = show_progress(
        erasures, run.dialog, lambda done: f"handled the receipts of {done} of {len(erasures)} keys"
    )
    for erasure in counted:
        if store.is_full:
            return []  # the operator's next call continues
        has_receipt = store.has_receipt(erasure.key)
        if erasure.needs_drop(domain.state):
            remaining.append(erasure)
        elif has_receipt:
            _check_earlier_receipt(run, domain, erasure, store)
        else:
            try:
                _write_receipt(run, domain, erasure, store)
            except errors.DomainKeyNotDropped:
                remaining.append(erasure)
            except errors.NeverHadMaterial:
                run.note(f"{erasure.describe()} never had key material here, so it gets no receipt")
            except errors.NotShredded as refusal:
                run.outcome.waiting_for.append(f"{erasure.describe()}: {refusal}")
    return remaining


def _check_earlier_receipt(run: drop.Run, domain: DomainDirectory, erasure: Erasure, store: ReceiptStore) -> None:
    """Ask for a new receipt if this one is of an earlier replica, and keep a copy of it if ``status`` needs one."""
    is_multi_region = erasure.key.startswith("mrk-")
    needs_copy = not (erasure.is_complete or erasure.find_proof(domain))
    encoded = store.fetch_receipt(erasure.key) if is_multi_region or needs_copy else None
    if encoded is None:
        return
    body = receipts.decode_receipt_body(receipts.RECEIPT_CODEC.decode(encoded).body)
    if is_multi_region and not erasure.tokens <= {material.token for material in body.materials}:
        step = f"{erasure.key} was replicated here again after its receipt; move that away to get a new one"
        run.outcome.waiting_for.append(step)
    elif needs_copy and shred_receipts.proves_erasure(encoded, erasure.key, erasure.tokens, domain):
        shred_receipts.keep_receipt(erasure.key, encoded)


def _write_receipt(run: drop.Run, domain: DomainDirectory, erasure: Erasure, store: ReceiptStore) -> None:
    """Raises NotShredded if the modules sign no receipt yet."""
    state = domain.state
    encoded = None if erasure.is_complete else erasure.find_proof(domain)
    if encoded is None:
        encoded = receipts.encode_receipt(*shred_receipts.sign_receipt(state, run.operator, erasure.key))
    file = store.save(erasure.key, encoded)
    body = receipts.decode_receipt_body(receipts.RECEIPT_CODEC.decode(encoded).body)
    holders = [format_module_name(holder.module, state) for holder in body.sealing_keys_that_may_still_exist]
    version = receipts.find_version_of_last_drop(body, state)
    status = "SHRED_PENDING" if holders else "SHRED_COMPLETE"
    run.outcome.receipts.append(WrittenReceipt(erasure.key, erasure.names, file, status, version))
    advice = f"record that {', '.join(holders)} can no longer decrypt the old domain key; "
    advice += shred_receipts.OUTSTANDING_KEYS_ADVICE
    if not holders:
        shred_receipts.keep_receipt(erasure.key, encoded)
    elif advice not in run.outcome.waiting_for:
        run.outcome.waiting_for.append(advice)
