"""Serves the module's audit trail to the archiver and to the event reader (``spec/event-lookup.md``)."""

from collections.abc import Callable

from keystead.core.audit import archiving
from keystead.core.audit.writing import AuditTrail
from keystead.core.ports import Clock
from keystead.core.protocols.event_lookup import SIGNED_CHAIN_HEAD_CODEC, SignedAuditChainHead
from keystead.errors import Refusal
from keystead.services.security_module.module import SecurityModule
from keystead.transport.audit_trail_server import ArchiverConnection, AuditFileRemovalPolicy


class AuditExportConnection(ArchiverConnection):
    """An archiver's connection that also handles the requests of the event reader."""

    def __init__(
        self,
        module: SecurityModule,
        trail: AuditTrail,
        clock: Clock,
        terms: AuditFileRemovalPolicy,
        refused: Callable[[Refusal], object],
        removed: Callable[[int], object],
    ) -> None:
        """Serve the audit trail of ``module``. The other arguments are those of the base class."""
        super().__init__(trail, clock, terms, refused, removed)
        self._module = module

    def _handle_request(self, request: archiving.Request) -> archiving.Response:
        match request:
            case archiving.ReadLiveAuditFileRequest(part, start):
                return self._read_audit_file(part, start)
            case archiving.HashChainHeadRequest(account):
                return archiving.HashChainHeadResponse(self._sign_hash_chain_head(account))
            case _:
                return super()._handle_request(request)

    def _read_audit_file(self, part: int, start: int) -> archiving.LiveAuditFileChunk:
        module = self._module
        module.trail.replace_damaged_open_file()  # or the reader would take it for another trail, and drop its index
        first, newest = module.trail.get_disk_usage().oldest, module.trail.newest_file_number
        is_stored = 0 < first <= part <= newest
        content = module.trail.read_unfinished_file(part, start, archiving.MAX_CHUNK_BYTES) if is_stored else b""
        return archiving.LiveAuditFileChunk(module.identity.id, first, newest, content)

    def _sign_hash_chain_head(self, account: str) -> bytes:
        """Sign the head of the account's hash chain, which identifies the account's newest audit event.

        With this signature, front ends can detect that a compromised event reader has omitted events (mitigation M43 in
        the threat model).
        """
        module = self._module
        # Find the end first: doing so can update ``per_account_chains_start_time``.
        end = module.trail.get_account_chain_head(account)
        since = max(module.trail.per_account_chains_start_time, module.restore_time)
        statement = SignedAuditChainHead(module.identity.id, module.clock.now(), account, end, since)
        return SIGNED_CHAIN_HEAD_CODEC.encode(statement, module.identity.signing.sign_ed25519)
