"""Audits web identity tokens that were validly signed but rejected, at a limited rate.

See ``spec/web-identity.md``, section 7.
"""

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from keystead.core.audit.identity_events import IdentityAuditEvent
from keystead.core.identities.request_quotas import RequestLimiter
from keystead.core.identities.web_tokens import RejectedToken
from keystead.core.protocols.aws_query.rendering import translate_error_code
from keystead.errors import NotWrittenDown, ServiceError
from keystead.services.authentication.audit_trail import AuditEventQueue

_PER_SUBJECT_QUOTA_NAME: Final = "subject"
"""The limit per subject keeps one job that retries in a loop from using up the limit of its issuer."""
_PER_ISSUER_QUOTA_NAME: Final = "issuer"
"""The limit per issuer keeps strangers, who can create many subjects at a public issuer, from filling the disk."""
_MAX_AUDIT_RECORDS_PER_SECOND: Final = {_PER_SUBJECT_QUOTA_NAME: 1 / 60, _PER_ISSUER_QUOTA_NAME: 1 / 10}
_BURST_ALLOWANCE_SECONDS: Final = {_PER_SUBJECT_QUOTA_NAME: 300.0, _PER_ISSUER_QUOTA_NAME: 600.0}
"""How many seconds of unused quota can accumulate for a burst of audit records."""
_MAX_DETAIL_CHARACTERS: Final = 256
_MAX_REQUEST_DELAY_MS: Final = 300_000


class TokenRejectionRecorder:
    """Writes rejections to the audit trail. Owned by one event loop."""

    def __init__(self, trail: AuditEventQueue) -> None:
        """Start with the rate limits' full burst allowance."""
        self._trail = trail
        self._latest_ms = 0
        self._elapsed_ms = 0
        self._limiter = RequestLimiter(
            _MAX_AUDIT_RECORDS_PER_SECOND, lambda: self._elapsed_ms // 1000, _BURST_ALLOWANCE_SECONDS
        )

    async def record(self, event: IdentityAuditEvent, role: str, rejection: RejectedToken, now: int) -> None:
        """Write an audit event for a rejected web identity token; ``now`` is in milliseconds.

        The event is silently dropped if the rate limit for its subject or issuer is exceeded, or if the audit trail
        cannot be written.
        """
        if self._latest_ms - now > _MAX_REQUEST_DELAY_MS:  # the clock was set back
            self._latest_ms = now
        self._elapsed_ms += max(now - self._latest_ms, 0)
        self._latest_ms = max(self._latest_ms, now)
        principal = f"{rejection.issuer}|{rejection.subject}"
        details = {name: text[:_MAX_DETAIL_CHARACTERS] for name, text in rejection.details.items()}
        # The caller gets the same response whether or not the rejection is recorded, and so learns nothing about other
        # callers' requests or the state of the disk.
        with suppress(ServiceError, NotWrittenDown):
            self._limiter.admit(_PER_SUBJECT_QUOTA_NAME, principal)
            self._limiter.admit(_PER_ISSUER_QUOTA_NAME, rejection.issuer)
            await self._trail.record(
                replace(
                    event,
                    standing=replace(event.standing, principal=principal),
                    concerned={role: details},
                    code=translate_error_code(rejection.code),
                )
            )
