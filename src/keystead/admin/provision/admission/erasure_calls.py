"""The host's end of ``keystead shred finish`` with ``--via`` or ``--namespace``.

Both ends refuse another version of Keystead before they exchange these messages.
"""

from collections.abc import Sequence
from contextlib import chdir
from pathlib import Path

import msgspec

from keystead.admin.domain import signing
from keystead.admin.erasure import drop
from keystead.admin.erasure.command import finish_region
from keystead.admin.erasure.outcome import Outcome, report_if_interrupted
from keystead.admin.erasure.receipt_stores import ReceiptBatch
from keystead.backup.full.create import require_installation
from keystead.core.domain import change_request
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.output.printing import TerminalDialog
from keystead.persistence.domain.domain_directory import DomainDirectory


class RemoteCall(msgspec.Struct):
    """The request that an operator on another computer sends to a host."""

    options: drop.Options
    known: set[str] = set()
    """The IDs of the keys that need no receipt."""
    filed: set[str] = set()
    """The IDs of the keys that have a receipt, even one that no longer verifies."""
    supplied_receipts: dict[str, bytes] = {}
    """Some of those that the host has asked for, by key ID."""
    approved: change_request.ApprovedRequest | None = None
    confirmed: Sequence[DomainKeyId] = ()
    """The domain keys that the operator has agreed to drop, beginning with that of ``approved``."""
    agreed: drop.Scope | None = None
    """The drops and erasures that the operator has confirmed; None until the host could announce them."""


class RemoteResult(msgspec.Struct):
    """What a host has done for an operator on another computer."""

    outcome: Outcome
    contents: dict[str, bytes] = {}
    """The new receipts, by key ID."""
    wanted_receipts: set[str] = set()
    """The keys whose receipts the host has to see, because they may be outdated, or it needs a copy."""
    wanted_drop: drop.PlannedDrop | None = None
    newest_token: tuple[bytes, dict[ModuleId, bytes]] | None = None
    """With its promises. Within a series of drops, it saves fetching all documents again."""
    announced: drop.Scope | None = None
    """The drops and erasures that the operator must confirm before the host does anything."""
    has_more: bool = False
    """Whether the host stopped because no more receipts fit."""


def continue_for_remote_operator(data: Path, call: RemoteCall) -> RemoteResult:
    """Go on up to a drop that the operator has not approved. Raises OperatorError."""

    def approve(_: drop.Run, domain: DomainDirectory, plan: drop.PlannedDrop) -> change_request.ApprovedRequest | None:
        if call.approved is not None and change_request.CODEC.decode(call.approved.request).change == plan.change:
            return call.approved
        result.wanted_drop = plan
        if domain.token and plan.change.key in call.confirmed[1:]:
            promises = domain.files.read_promises_to_install_token(domain.state.version, domain.state.active_member_ids)
            result.newest_token = (domain.token, promises)
        return None

    region = require_installation(data).region
    operator = signing.load_submitter_key(data, None)
    # The operator sees this process's standard error.
    run = drop.Run(
        data.resolve(), region, operator, approve, call.options, TerminalDialog(), agreed=call.agreed or drop.Scope()
    )
    result = RemoteResult(run.outcome)
    batch = ReceiptBatch(call.known, call.filed, call.supplied_receipts)
    with chdir(run.data), report_if_interrupted(run.outcome, run.dialog):
        if call.agreed is None and (scope := drop.announce_drops(run)):
            return RemoteResult(run.outcome, announced=scope)
        if call.approved is not None:
            if obstacle := drop.drop_keys(run, call.confirmed):
                run.outcome.waiting_for.append(obstacle)
                return result
            drop.back_up_new_secrets(run)
        finish_region(run, batch)
    result.contents, result.wanted_receipts, result.has_more = batch.contents, batch.wanted, batch.is_full
    return result
