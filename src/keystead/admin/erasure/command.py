"""``keystead shred finish``. It keeps no state: the rotation and the receipts show where it has to continue."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager, redirect_stdout
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.admin.domain import documents, shred_receipts, signing
from keystead.admin.domain.approval import Approval
from keystead.admin.erasure import copies, drop
from keystead.admin.erasure.receipt_stores import ReceiptBatch, ReceiptDirectory, ReceiptStore
from keystead.admin.erasure.steps import find_spared_keys
from keystead.admin.erasure.survey import Erasure, describe_held_keys, describe_returned_keys, find_erasures
from keystead.backup.full.create import require_installation
from keystead.backup.state.continuous_files import read_other_backups
from keystead.core.domain import change_request
from keystead.core.domain.change_preview import format_module_name, format_short_id
from keystead.core.domain.state import DomainState
from keystead.core.keys import receipt as receipts
from keystead.host.advice import complete_commands, format_command, format_remote_command, select_region
from keystead.host.data_directory import DOMAIN_DIRECTORY, read_region_installations
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.persistence.domain.domain_directory import DomainDirectory

_MAX_ROTATIONS: Final = 2
"""A rotation that is already running may have rewrapped a key before it was shredded."""
_UNDELETION_STEP: Final = "wait until the deleted keys can no longer be undeleted, or have their owners shred them"


class WrittenReceipt(msgspec.Struct, frozen=True):
    """A receipt that this run has written."""

    key: str
    names: Sequence[str]
    file: str
    status: str
    dropped_in_version: int


class FinishReport(msgspec.Struct):
    """The output of ``keystead shred finish --json``."""

    receipts: list[WrittenReceipt] = []
    backups: list[copies.RetainedBackup] = []
    waiting_for: list[str] = []
    other_backups: list[str] = []
    """The domain's files in the backup target that do not expire with this host's backups."""


class RemoteCall(msgspec.Struct, kw_only=True):
    """The request that an operator on another computer sends to a host."""

    wait: bool
    retired_keys: bool
    known: set[str] = set()
    """The IDs of the keys that need no receipt."""
    filed: set[str] = set()
    """The IDs of the keys that have a receipt, even one that no longer verifies."""
    destroyed_tokens: dict[str, set[bytes]] = {}
    """For the multi-Region keys in ``known``, the digests of the key tokens in their receipts."""
    approved: change_request.ApprovedRequest | None = None
    confirmed: Sequence[DomainKeyId] = ()
    """The domain keys that the operator has agreed to drop, beginning with that of ``approved``."""


class RemoteResult(msgspec.Struct):
    """What a host has done for an operator on another computer."""

    report: FinishReport
    contents: dict[str, bytes] = {}
    """The new receipts, by key ID."""
    wanted_drop: drop.PlannedDrop | None = None
    newest_token: tuple[bytes, dict[ModuleId, bytes]] | None = None
    """With its promises. Within a series of drops, it saves fetching all documents again."""
    has_more: bool = False
    """Whether the host stopped because no more receipts fit."""


def finish_erasures(
    data: Path, approval: Approval, output: Path, *, wait: bool, retired_keys: bool, as_json: bool
) -> int:
    """Take the erasures of all regions in ``data`` to their receipts; return WAITING if one is not final.

    Raises OperatorError.
    """
    documents.read_domain(documents.DomainDocumentLocation(data=data))
    regions = {path: installation.region for path, installation in read_region_installations(data).items()}
    output = output.resolve()
    total = FinishReport()
    for directory, region in regions.items():
        label = f"{region}: " if len(regions) > 1 else ""
        with select_region(directory):
            try:
                options = _build_options(directory, region, approval, wait=wait, retired_keys=retired_keys)
                output.mkdir(parents=True, exist_ok=True)
                report = _finish_region(options, ReceiptDirectory(output, options.data, region), as_json=as_json)
            except errors.OperatorError as error:
                # The command line would complete the advice for the first region.
                raise type(error)(
                    label + complete_commands(error.problem), complete_commands(error.next_step)
                ) from None
        if report.receipts and not as_json:
            _advise_verification(report.receipts[0], directory)
        total.receipts += report.receipts
        total.backups += report.backups
        total.other_backups += report.other_backups
        total.waiting_for += [label + step for step in report.waiting_for]
    return print_outcome(total, ", ".join(regions.values()), output, as_json=as_json)


def _advise_verification(receipt: WrittenReceipt, data: Path) -> None:
    directory = data / DOMAIN_DIRECTORY
    options = ("--domain-directory", directory, "--domain", require_installation(data).domain)
    command = format_remote_command("shred", "verify", receipt.file, *options)
    print_message(f"anyone with a copy of the public documents in {directory} can verify a receipt: {command}")
    print_message("for one file that a customer can read and verify, add --statement FILE to that command")


def _build_options(data: Path, region: str, approval: Approval, *, wait: bool, retired_keys: bool) -> drop.Options:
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
    approve = partial(drop.approve_on_host, approval, Path.cwd(), region, set())
    return drop.Options(
        data.resolve(), region, operator, approve, wait=wait, retired_keys=retired_keys, key_error=key_error
    )


def continue_for_remote_operator(data: Path, call: RemoteCall) -> RemoteResult:
    """Go on up to a drop that the operator has not approved. Raises OperatorError."""
    result = RemoteResult(FinishReport())

    def approve(domain: DomainDirectory, plan: drop.PlannedDrop) -> change_request.ApprovedRequest | None:
        if call.approved is not None and change_request.CODEC.decode(call.approved.request).change == plan.change:
            return call.approved
        result.wanted_drop = plan
        if domain.token and plan.change.key in call.confirmed[1:]:
            promises = domain.files.read_promises_to_install_token(domain.state.version, domain.state.active_member_ids)
            result.newest_token = (domain.token, promises)
        return None

    region = require_installation(data).region
    operator = signing.load_submitter_key(data, None)
    options = drop.Options(data.resolve(), region, operator, approve, wait=call.wait, retired_keys=call.retired_keys)
    if call.approved is not None:
        with _enter_region(options):
            if obstacle := drop.drop_keys(options, call.confirmed):
                result.report.waiting_for.append(obstacle)
                return result
            drop.back_up_new_secrets(options.data)
    batch = ReceiptBatch(call.known, call.filed, call.destroyed_tokens)
    result.report = _finish_region(options, batch, as_json=True)
    result.contents, result.has_more = batch.contents, batch.is_full
    return result


def print_receipts(report: FinishReport) -> None:
    """Print a line for each new receipt."""
    for receipt in report.receipts:
        print_lines(f"{', '.join(receipt.names) or receipt.key}  {receipt.status}  {receipt.file}")


def print_outcome(total: FinishReport, place: str, output: Path, *, as_json: bool) -> int:
    """Print what is left to do, and return the exit status."""
    if as_json:
        print_json(total)
    if total.waiting_for:
        print_message("run this command again after these steps:", *total.waiting_for)
    elif not total.receipts:
        print_message(f"no erasure is pending in {place}, and {output} lacks no receipt")
    return ExitStatus.WAITING if total.waiting_for else ExitStatus.DONE


@contextmanager
def _enter_region(options: drop.Options) -> Iterator[None]:
    with chdir(options.data), redirect_stdout(sys.stderr):  # noqa: TID251 - the results of the backup and the drop are progress here
        yield


def _finish_region(options: drop.Options, store: ReceiptStore, *, as_json: bool) -> FinishReport:
    with _enter_region(options):
        report = _advance_erasures(options, store)
        report.waiting_for += drop.query_database(describe_held_keys)
    if not as_json:
        print_receipts(report)
    if report.receipts:
        last_drop = max(receipt.dropped_in_version for receipt in report.receipts)
        with _enter_region(options):
            report.backups = drop.print_remaining_copies(options.data, last_drop)
        report.other_backups = list(read_other_backups(options.data))
    return report


def _advance_erasures(options: drop.Options, store: ReceiptStore) -> FinishReport:
    report = FinishReport()
    survey = drop.query_database(find_erasures)
    remaining = _write_receipts(options, survey.erasures, store, report)
    if not store.is_full and (obstacle := _drop_what_is_due(options, remaining, store, report)):
        report.waiting_for.append(obstacle)
    if unerased := store.list_filed_keys() - {erasure.key for erasure in survey.erasures}:
        report.waiting_for += drop.query_database(partial(describe_returned_keys, unerased, drop.read_state()))
    if survey.unidentified:
        report.waiting_for.append(
            f"the records of {survey.unidentified} erased keys are damaged, rolled back, or have just changed; "
            f"if this persists, follow the advice of: {format_command('repository', 'losses')}"
        )
    return report


def _drop_what_is_due(
    options: drop.Options, remaining: list[Erasure], store: ReceiptStore, report: FinishReport
) -> str:
    """Rotate, drop and write receipts. Return what the rest waits for; empty if nothing is left."""
    spared = find_spared_keys(remaining)
    unneeded = drop.find_replaced_keys().difference(spared) if options.retired_keys else frozenset()
    obstacle = ""
    for _ in range(_MAX_ROTATIONS):
        # A deleted key is no reason for a drop while its owner may still want it back.
        due = [erasure for erasure in remaining if not erasure.reversible_until]
        needs_drop = due or unneeded
        if not needs_drop or (obstacle := drop.rotate_and_drop(options, due)):
            break
        remaining = _write_receipts(options, remaining, store, report)
        unneeded &= drop.read_state().retired_key_ids
    if remaining:
        print_message(f"these erasures in {options.region} are not final:", *map(Erasure.describe, remaining))
    if obstacle or not all(erasure.reversible_until for erasure in remaining):
        return obstacle or "another rotation is needed"
    _print_retired_keys(options, spared)
    return _UNDELETION_STEP if remaining else ""


def _print_retired_keys(options: drop.Options, spared: dict[DomainKeyId, Erasure]) -> None:
    retired = drop.read_state().retired_key_ids
    for key in sorted(retired.intersection(spared)):
        print_message(f"the retired domain key {format_short_id(key)} is kept for {spared[key].describe()}")
    if count := len(retired.difference(spared)):
        print_message(
            f"retired domain keys in {options.region}: {count}; to drop them, repeat this command with --retired-keys"
        )


def _write_receipts(
    options: drop.Options, erasures: Sequence[Erasure], store: ReceiptStore, report: FinishReport
) -> list[Erasure]:
    """Write the missing receipts that the modules sign, and return the erasures that need a drop first."""
    domain = documents.read_domain(documents.DomainDocumentLocation(data=options.data))
    remaining = []
    for erasure in erasures:
        if store.is_full:
            return []  # the operator's next call continues
        is_complete = store.has_receipt(erasure.key)
        if erasure.needs_drop(domain.state):
            remaining.append(erasure)
        elif not is_complete:
            try:
                _write_receipt(options, domain.state, erasure, store, report)
            except errors.DomainKeyNotDropped:
                remaining.append(erasure)
            except errors.NeverHadMaterial:
                print_message(f"{erasure.describe()} never had key material here, so it gets no receipt")
            except errors.NotShredded as refusal:
                report.waiting_for.append(f"{erasure.describe()}: {refusal}")
        else:
            report.waiting_for += _describe_outdated_receipt(erasure, store)
    return remaining


def _describe_outdated_receipt(erasure: Erasure, store: ReceiptStore) -> list[str]:
    """Return a step if the key's receipt is that of an earlier replica with the same ID."""
    destroyed = store.find_destroyed_tokens(erasure.key) if erasure.key.startswith("mrk-") else None
    if destroyed is None or erasure.tokens <= destroyed:
        return []
    return [f"{erasure.key} was replicated here again after its receipt; move that away to get a new one"]


def _write_receipt(
    options: drop.Options, state: DomainState, erasure: Erasure, store: ReceiptStore, report: FinishReport
) -> None:
    """Raises NotShredded if the modules sign no receipt yet."""
    encoded, signatures = shred_receipts.sign_receipt(state, options.operator, erasure.key)
    file = store.save(erasure.key, receipts.encode_receipt(encoded, signatures))
    body = receipts.decode_receipt_body(encoded)
    holders = [format_module_name(holder.module, state) for holder in body.sealing_keys_that_may_still_exist]
    version = receipts.find_version_of_last_drop(body, state)
    status = "SHRED_PENDING" if holders else "SHRED_COMPLETE"
    report.receipts.append(WrittenReceipt(erasure.key, erasure.names, file, status, version))
    advice = f"record that the old sealing keys of {', '.join(holders)} are destroyed; "
    advice += shred_receipts.OUTSTANDING_KEYS_ADVICE
    if holders and advice not in report.waiting_for:
        report.waiting_for.append(advice)
