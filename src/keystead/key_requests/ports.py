"""Interfaces to the services and shared state that key requests depend on."""

from collections.abc import Awaitable, Sequence
from typing import Protocol, TypeAlias

from keystead.core.keys.repository import KeyReader
from keystead.core.protocols.module_session.work import WorkItem, WorkItemResult
from keystead.identifiers import AccountId, Region

QuotaKey: TypeAlias = tuple[AccountId, Region, str]
"""The account, region and quota name under which requests are counted."""


class SecurityModules(Protocol):
    """The security modules of one region."""

    def submit(self, item: WorkItem, voucher: bytes, digest: bytes = b"") -> Awaitable[WorkItemResult]:
        """Have a security module execute a client's request (``item``), and return the result.

        ``voucher`` is the authentication service's session key in encrypted form. The module needs it to verify that
        the request was authenticated. ``digest`` is the SHA-256 of the request's body, if already computed. Raises
        PeerUnavailable.
        """

    def broadcast_committed_metadata(self, heads: Sequence[bytes]) -> None:
        """Send key metadata to all security modules once it is durably stored.

        The modules then start to use the new key material, and reject older metadata for the same keys.
        """

    async def report_change_result(self, ticket: str, code: str) -> None:
        """Tell the module that issued the ticket why its change failed, or confirm it with an empty code.

        Never raises.
        """


class StandbyDatabases(Protocol):
    """The database's standby servers, which serve reads while there is no primary. They may lack recent changes."""

    @property
    def reader(self) -> KeyReader:
        """A reader that uses the primary if there is one, and otherwise a standby."""

    def are_in_use(self) -> bool:
        """Return whether ``reader`` currently reads from a standby."""

    def is_in_emergency_mode(self) -> bool:
        """Return whether standbys may be read however far they lag (``core.emergency_mode``)."""


class RequestRateLimiter(Protocol):
    """Tracks each account's request rate against its quotas."""

    def try_consume_quota(self, quota_key: QuotaKey, now: float, rate: float) -> bool:
        """Count a request, or return False without counting it if that would exceed ``rate``.

        ``now`` is a monotonic time in seconds.
        """


class KeyStoreService(Protocol):
    """The key store service."""

    def send_request(self, request: bytes) -> Awaitable[bytes]:
        """Return the signed response to a module's key store request; raises PeerUnavailable."""
