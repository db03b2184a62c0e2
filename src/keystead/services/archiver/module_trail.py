"""Reads the finished files of a module's audit trail."""

from keystead.core.audit import archiving
from keystead.core.ports import Network
from keystead.transport.clients.audit_trail_client import query_audit_trail


class ModuleTrailClient:
    """Accesses the audit trail on a module's disk. All methods raise PeerUnavailable, or the module's Refusal."""

    def __init__(self, network: Network, address: str) -> None:
        """Use the module that listens at this address."""
        self.address = address
        self._network = network

    async def fetch_status(self) -> archiving.TrailStatus:
        """Return which audit files are finished."""
        return await query_audit_trail(
            self._network, self.address, archiving.TrailStatusRequest(), archiving.TrailStatus
        )

    async def read(self, part: int) -> bytes:
        """Return the content of a finished audit file, including any zero padding at its end."""
        pieces: list[bytes] = []
        while not pieces or pieces[-1]:
            request = archiving.ReadAuditFileRequest(part, sum(map(len, pieces)))
            pieces.append(
                (await query_audit_trail(self._network, self.address, request, archiving.AuditFileChunk)).content
            )
        return b"".join(pieces)

    async def remove(self, request: archiving.RemoveAuditFileRequest) -> None:
        """Have the module remove its oldest audit file."""
        await query_audit_trail(self._network, self.address, request, archiving.RemoveAuditFileResponse)
