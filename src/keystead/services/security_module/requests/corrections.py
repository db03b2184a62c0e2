"""Lets a front end add to the audit trail that it could not store a change (``spec/audit-trail.md``, section 2)."""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from keystead.core.audit.blocks import RecordBlock
from keystead.core.audit.unstored_changes import CORRECTION_WINDOW_MS
from keystead.core.protocols.aws_json.extension import ENCRYPT_OPERATION, REKEY_BATCH_OPERATION, REKEY_OPERATION
from keystead.core.protocols.module_session.work import WorkItemResult
from keystead.primitives.digest import sha256
from keystead.services.security_module.requests.audit_trail import build_audit_block
from keystead.services.security_module.requests.stages import AuthenticatedRequest, RequestWithDecryptedKeys

MAX_CORRECTABLE_CHANGES: Final = 4_096
_OPERATIONS_THAT_USE_KEYS: Final = frozenset({ENCRYPT_OPERATION, REKEY_OPERATION, REKEY_BATCH_OPERATION})
"""These can create a key, but their result has left the module either way. A front end must not disown a use."""


class CorrectableChanges:
    """The audit records of the most recent changes, by ticket. Owned by the event loop."""

    def __init__(self, record: Callable[[RecordBlock], None]) -> None:
        """``record`` appends a block to the audit trail."""
        self._record = record
        self._blocks: OrderedDict[str, RecordBlock] = OrderedDict()

    def add_ticket(
        self,
        verified: AuthenticatedRequest | WorkItemResult,
        opened: RequestWithDecryptedKeys | WorkItemResult,
        outcome: WorkItemResult,
        now: int,
    ) -> WorkItemResult:
        """Return the outcome of a recorded request, with a ticket if it is a change that has yet to be stored."""
        if isinstance(verified, WorkItemResult) or isinstance(opened, WorkItemResult):
            return outcome
        if not opened.operation.mutates or opened.operation.name in _OPERATIONS_THAT_USE_KEYS:
            return outcome
        block = build_audit_block([verified], [opened], [outcome], (), now)
        # The encoding of a secret body relies on an outcome without a message.
        if block is None or outcome.code or type(outcome.body) is bytearray:
            return outcome
        # Anyone may send control messages, but only the service that submitted the request knows its proof.
        ticket = sha256(verified.item.proof).hex()
        self._blocks[ticket] = block
        self._blocks.move_to_end(ticket)
        if len(self._blocks) > MAX_CORRECTABLE_CHANGES:
            self._blocks.popitem(last=False)
        return replace(outcome, message=ticket)

    def record_correction(self, ticket: str, code: str, now: int) -> bool:
        """Append a copy of a change's record with this code; return False if the ticket is unknown, used or too old.

        The first record stays, and everything but the code is the module's own. Raises NotWrittenDown.
        """
        block = self._blocks.pop(ticket, None)
        if block is None or block.time + CORRECTION_WINDOW_MS < now:
            return False
        self._record(replace(block, time=now, uses=tuple([replace(use, code=code) for use in block.uses])))
        return True
