"""Tells the modules whether the changes that they approved were stored."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from keystead import errors
from keystead.core.audit.unstored_changes import NOT_STORED_PREFIX, choose_correction_code
from keystead.core.protocols.module_session.work import WorkItemResult
from keystead.key_requests.ports import SecurityModules


class ChangeResultReporter:
    """Reports to the modules of one region. Stateless."""

    def __init__(self, modules: SecurityModules) -> None:
        """Report to ``modules``."""
        self._modules = modules

    async def confirm(self, outcome: WorkItemResult) -> None:
        """Report that the change in a module's outcome was stored."""
        await self._report(outcome, "")

    async def report_refusal(self, outcome: WorkItemResult, error_code: str) -> None:
        """Report that the change in a module's outcome was not stored."""
        await self._report(outcome, NOT_STORED_PREFIX + error_code)

    @asynccontextmanager
    async def report_errors(self, outcome: WorkItemResult) -> AsyncIterator[None]:
        """Report an error that the ``with`` block raises while it stores the outcome's change, and raise it again."""
        try:
            yield
        except errors.KeysteadError as error:
            await self._report(outcome, choose_correction_code(error))
            raise

    async def _report(self, outcome: WorkItemResult, code: str) -> None:
        # The message of a successful outcome is its ticket. Modules issue none for a use.
        if outcome.message:
            await self._modules.report_change_result(outcome.message, code)
