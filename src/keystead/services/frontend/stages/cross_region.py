"""Requests that involve two regions: the modules of both execute them in turn, until one returns the response.

The modules exchange sealed replication messages, which this process cannot read, change, or reuse for another request.
The request is authenticated separately for each region's modules, which authorize it independently
(``spec/multi-region.md``, section 4).
"""

from collections.abc import Callable

from msgspec.structs import replace

from keystead.core.operations.lifecycle.replication import build_replica_exists_error
from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.errors import DuplicateError, FormatError
from keystead.identifiers import Region
from keystead.key_requests.admission import AdmissionController, AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest, RequestExecutor
from keystead.services.frontend.ports import Authenticator


class CrossRegionStage:
    """Carries replication messages between the two regions of a request."""

    def __init__(
        self,
        authentication: Authenticator,
        admission: AdmissionController,
        get_executor: Callable[[Region], RequestExecutor],
    ) -> None:
        """Authenticate requests and charge their quotas in the other region too.

        ``get_executor`` returns the executor of a region.
        """
        self._authentication = authentication
        self._admission = admission
        self._get_executor = get_executor

    async def complete(
        self, signed: AuthenticationRequest, admitted: AdmittedRequest, executed: ExecutedRequest
    ) -> ExecutedRequest:
        """Finish a multi-Region operation by carrying messages between the security modules of the two regions.

        ``executed`` is the local module's result, which contains the first message. Raises the errors of
        ``RequestExecutor.execute`` and the earlier stages, and AlreadyExistsException if the other region already has a
        replica of the key.
        """
        # The first module has recorded the request as successful, but the other region can still refuse it.
        first = executed.outcome
        change_results = self._get_executor(admitted.authenticated.region).change_results
        async with change_results.report_errors(first):
            elsewhere = await self._prepare_request_for_other_region(signed, admitted)
            executed = await self._execute(elsewhere, executed)
        if executed.outcome.code:
            await change_results.report_refusal(first, executed.outcome.code)
        else:
            await change_results.confirm(first)
        if executed.outcome.replication_message:
            await self._get_executor(elsewhere.authenticated.region).change_results.confirm(executed.outcome)
            executed = await self._execute(admitted, executed)
        if executed.outcome.replication_message:
            raise FormatError("the modules of two regions exchanged too many replication messages")
        return executed

    async def _execute(self, admitted: AdmittedRequest, previous: ExecutedRequest) -> ExecutedRequest:
        """Execute a request in its region, with the message from the other region's module."""
        request = replace(admitted, replication_message=previous.outcome.replication_message)
        try:
            return await self._get_executor(admitted.authenticated.region).execute(request)
        except DuplicateError:
            raise build_replica_exists_error() from None

    async def _prepare_request_for_other_region(
        self, signed: AuthenticationRequest, admitted: AdmittedRequest
    ) -> AdmittedRequest:
        """Authenticate a multi-Region request for its second region, and count it against that region's quota.

        The second region is the one that the request names, such as the ReplicaRegion of ReplicateKey. Returns the
        request for that region's security modules to execute.
        """
        elsewhere = admitted.operation.other_region
        if elsewhere is None:
            raise FormatError("a module returned a replication message for a single-region request")
        signed = replace(signed, other_region=elsewhere.region(admitted.request))
        authenticated = await self._authentication.authenticate(signed)
        return self._admission.admit(elsewhere.operation, admitted.body, authenticated, admitted.digest)
