"""Audits correctly signed attempts with deactivated access keys, at a limited rate (``spec/identity-trail.md``)."""

import asyncio
from collections.abc import Callable
from typing import Final

from keystead.core.audit.identity_events import DEACTIVATED_ACCESS_KEY_CODE, IdentityAuditEvent
from keystead.core.identities.request_quotas import RequestLimiter
from keystead.core.ports import Clock, Randomness
from keystead.core.protocols.proof import CallerClaims
from keystead.core.request_ids import RequestIdGenerator
from keystead.errors import NotWrittenDown, ServiceError
from keystead.services.authentication.audit_trail import IdentityAuditTrail
from keystead.services.authentication.authenticator import RejectedAttempt
from keystead.services.authentication.snapshot import Credential

_PER_ACCESS_KEY_QUOTA: Final = "access key"
"""Keeps one forgotten application that retries in a loop from using up the limit of its account."""
_PER_ACCOUNT_QUOTA: Final = "account"
"""Keeps an account, which can create and deactivate any number of access keys, from filling the disk."""
_MAX_RECORDS_PER_SECOND: Final = {_PER_ACCESS_KEY_QUOTA: 1 / 60, _PER_ACCOUNT_QUOTA: 1 / 10}
_BURST_SECONDS: Final = {_PER_ACCESS_KEY_QUOTA: 600.0, _PER_ACCOUNT_QUOTA: 600.0}
_MAX_NAME_CHARACTERS: Final = 64
"""Limit for the action and the region, which the caller chooses."""


class DeactivatedKeyRecorder:
    """Writes attempts to the audit trail in the background, so that they delay no request. Owned by one event loop."""

    def __init__(
        self, trail: IdentityAuditTrail, clock: Clock, randomness: Randomness, report: Callable[[str], object]
    ) -> None:
        """``report`` logs why attempts could not be written."""
        self._trail = trail
        self._report = report
        self._ids = RequestIdGenerator(randomness)
        self._limiter = RequestLimiter(_MAX_RECORDS_PER_SECOND, clock.monotonic, _BURST_SECONDS)
        self._pending: list[IdentityAuditEvent] = []
        self._has_pending = asyncio.Event()

    def add(self, credential: Credential, attempt: RejectedAttempt) -> None:
        """Queue the event for an attempt whose signature has been verified, unless it exceeds a rate limit."""
        holder, session = credential.holder, credential.session
        try:
            self._limiter.admit(_PER_ACCESS_KEY_QUOTA, credential.access_key_id if session is None else session.origin)
            self._limiter.admit(_PER_ACCOUNT_QUOTA, holder.account)
        except ServiceError:
            return
        claims = CallerClaims(
            principal=holder.principal,
            account=holder.account,
            region=attempt.authorization.region[:_MAX_NAME_CHARACTERS],
            action=f"{attempt.authorization.service}:{attempt.operation}"[:_MAX_NAME_CHARACTERS],
            audience=self._trail.operator,
            context={**holder.context, **holder.access_keys, **attempt.connection},
            attached=holder.attached,
        )
        # An event with an error code may not use the disk space that is reserved for revocations.
        self._pending.append(IdentityAuditEvent(self._ids.generate(), claims, code=DEACTIVATED_ACCESS_KEY_CODE))
        self._has_pending.set()

    async def run(self) -> None:
        """Write the events as they are queued. Runs until cancelled."""
        while True:
            await self._has_pending.wait()
            await self.flush()

    async def flush(self) -> None:
        """Write the queued events. They are dropped if the audit trail cannot be written."""
        self._has_pending.clear()
        events, self._pending = self._pending, []
        try:
            if events:
                await asyncio.to_thread(self._trail.record, *events)
        except (NotWrittenDown, OSError) as error:
            self._report(str(error))
