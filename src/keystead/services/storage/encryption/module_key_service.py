"""Sends the security modules the KMS requests that are needed to serve S3 requests."""

from collections.abc import Mapping

from keystead.core.operations.table import find_operation
from keystead.core.protocols.authentication import AuthenticatedKmsRequest, AuthenticatedRequest
from keystead.errors import PeerUnavailable, ServiceError
from keystead.identifiers import Region
from keystead.key_requests.admission import AdmissionController
from keystead.key_requests.execution import RequestExecutor
from keystead.services.storage.encryption.data_key_provider import KeyService


class SecurityModuleKmsClient(KeyService):
    """Executes KMS requests in all regions that this storage service serves."""

    def __init__(self, admission: AdmissionController, executions: Mapping[Region, RequestExecutor]) -> None:
        self._admission = admission
        self._executions = executions

    async def execute(self, request: AuthenticatedKmsRequest, voucher: bytes, region: Region) -> bytes:
        """Return the response body of a KMS request; raises ServiceError, PeerUnavailable."""
        execution = self._executions.get(region)
        if execution is None:
            raise PeerUnavailable("this storage service is not configured for the requested region")
        authenticated = AuthenticatedRequest(request.proof, voucher, request.account, region)
        admitted = self._admission.admit(find_operation(request.action), request.body, authenticated)
        outcome = (await execution.execute(admitted)).outcome
        if outcome.code:
            raise ServiceError(outcome.code, outcome.message)
        return bytes(outcome.body)
