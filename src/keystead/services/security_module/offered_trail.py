"""Serves the module's audit trail to the archiver and to the event reader (``spec/event-lookup.md``)."""

from collections.abc import Callable

from keystead.core.audit import archiving
from keystead.core.audit.writing import AuditTrail
from keystead.core.ports import Clock
from keystead.core.protocols.event_lookup import STATEMENTS, AccountStatement
from keystead.errors import Refusal
from keystead.services.security_module.module import SecurityModule
from keystead.transport.offered_trail import ArchiverConnection, Terms


class TrailConnection(ArchiverConnection):
    """An archiver's connection that also handles the requests of the event reader."""

    def __init__(
        self,
        module: SecurityModule,
        trail: AuditTrail,
        clock: Clock,
        terms: Terms,
        refused: Callable[[Refusal], object],
        removed: Callable[[int], object],
    ) -> None:
        """Serve the audit trail of ``module``. The other arguments are those of the base class."""
        super().__init__(trail, clock, terms, refused, removed)
        self._module = module

    def _answer(self, request: archiving.Request) -> archiving.Answer:
        match request:
            case archiving.ReadWritten(part, start):
                return self._written(part, start)
            case archiving.ReadAccountEnd(account):
                return archiving.AccountEndStated(self._end_of(account))
            case _:
                return super()._answer(request)

    def _written(self, part: int, start: int) -> archiving.WrittenContent:
        module = self._module
        first, newest = module.trail.usage().oldest, module.trail.newest
        is_here = 0 < first <= part <= newest
        content = module.trail.read_written(part, start, archiving.CHUNK) if is_here else b""
        return archiving.WrittenContent(module.identity.id, first, newest, content)

    def _end_of(self, account: str) -> bytes:
        """Sign where an account's events end, so that front ends notice if an event reader (T18) omits some (M43)."""
        module = self._module
        # Find the end first: doing so can update ``accounts_since``.
        end = module.trail.end_of(account)
        stated = AccountStatement(module.identity.id, module.clock.now(), account, end, module.trail.accounts_since)
        return STATEMENTS.encode(stated, module.identity.signing.sign_ed25519)
