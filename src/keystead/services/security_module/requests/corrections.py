"""Records in the audit trail which changes a front end has stored (``spec/audit-trail.md``, section 2)."""

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from keystead.core.audit.blocks import RecordBlock
from keystead.core.audit.unstored_changes import UNCONFIRMED_CODE
from keystead.core.audit.writing import AuditTrail
from keystead.core.protocols.module_session.work import WorkItemResult
from keystead.errors import NotWrittenDown
from keystead.primitives.digest import sha256
from keystead.services.security_module.requests.audit_trail import build_audit_block
from keystead.services.security_module.requests.stages import AuthenticatedRequest, RequestWithDecryptedKeys

MAX_UNCONFIRMED_CHANGES: Final = 4_096
CONFIRMATION_TIMEOUT_MS: Final = 10_000


class UnconfirmedChanges:
    """Awaits a front end's report for each change, and corrects the unconfirmed ones. Owned by the event loop."""

    def __init__(self, trail: AuditTrail) -> None:
        """Take over the changes that ``trail`` has left unconfirmed."""
        self._trail = trail
        self._blocks = trail.unconfirmed
        self._inherited = frozenset(self._blocks)
        """Changes from before the restart. Their tickets are lost, so no report can arrive."""
        self._has_unwritten_confirmations = False

    def add_ticket(
        self, verified: AuthenticatedRequest, opened: RequestWithDecryptedKeys, outcome: WorkItemResult, now: int
    ) -> WorkItemResult:
        """Return the outcome of a recorded change, with a ticket if the front end has yet to store something."""
        block = build_audit_block([verified], [opened], [outcome], (), now)
        if block is None or outcome.code:
            return outcome
        # The encoding of a secret body relies on an outcome without a message.
        if (outcome.change is None and not outcome.replication_message) or type(outcome.body) is bytearray:
            self._has_unwritten_confirmations = True
            return outcome
        # Anyone may send control messages, but only the service that submitted the request knows its proof.
        ticket = sha256(verified.item.proof).hex()
        self.await_report(ticket, block)
        return replace(outcome, message=ticket)

    def await_report(self, ticket: str, block: RecordBlock) -> None:
        """Expect a report on the change that ``block`` has recorded."""
        self._blocks[ticket] = block
        if len(self._blocks) > MAX_UNCONFIRMED_CHANGES:
            self._correct(next(iter(self._blocks)), UNCONFIRMED_CODE)

    def record_result(self, ticket: str, code: str) -> bool:
        """Confirm a change, or correct it with ``code``; return False if no such report is awaited.

        Raises NotWrittenDown.
        """
        if ticket not in self._blocks or ticket in self._inherited:
            return False
        if code:
            self._correct(ticket, code)
        else:
            del self._blocks[ticket]
            self._has_unwritten_confirmations = True
        self.write_confirmations_if_idle()
        return True

    def write_confirmations_if_idle(self) -> None:
        """Write the confirmations unless more are about to arrive, so that concurrent changes share one sync."""
        if not self._blocks:
            with suppress(NotWrittenDown):  # ``settle`` tries again
                self._write_confirmations()

    def settle(self, now: int) -> None:
        """Correct the changes whose reports are overdue, and write the confirmations; raises NotWrittenDown."""
        for ticket, block in list(self._blocks.items()):
            # The clock may have been set back.
            if ticket in self._inherited or abs(now - block.time) > CONFIRMATION_TIMEOUT_MS:
                self._correct(ticket, UNCONFIRMED_CODE)
        self._write_confirmations()

    def _write_confirmations(self) -> None:
        if self._has_unwritten_confirmations:
            self._trail.record_confirmations()
            self._has_unwritten_confirmations = False

    def _correct(self, ticket: str, code: str) -> None:
        """Append a copy of a change's record. The first record stays, and all but the code is the module's own."""
        block = self._blocks[ticket]
        uses = tuple([replace(use, code=code) for use in block.uses])
        # With the current time, readers would not find the record that this corrects after a long downtime.
        self._trail.record(replace(block, time=max(block.time, self._trail.last_record_time), uses=uses))
        del self._blocks[ticket]
