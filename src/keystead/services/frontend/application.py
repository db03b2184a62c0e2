"""Takes each request through its stages: received, authenticated, admitted, located, executed, rendered."""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import TypeAlias

from msgspec.structs import replace

from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.request_ids import RequestIds, format_request_id
from keystead.errors import PeerUnavailable, ServiceError
from keystead.identifiers import Region
from keystead.key_requests.admission import Admission, Admitted
from keystead.key_requests.execution import Executed, Execution
from keystead.services.frontend import caller_identity
from keystead.services.frontend.health import HealthCheck
from keystead.services.frontend.ports import Authentication, PermittedStage
from keystead.services.frontend.request_meter import IDENTITY, UNKNOWN, RequestMeter
from keystead.services.frontend.stages.named import with_arns, with_named
from keystead.services.frontend.stages.other_region import OtherRegion
from keystead.services.frontend.stages.received import received
from keystead.services.frontend.stages.rendered import INTERNAL, public_error, rendered, rendered_error
from keystead.services.frontend.stages.signed_aliases import wait_for_next_signature_time
from keystead.transport.http import cross_origin, health
from keystead.transport.http.messages import Client, HttpRequest, HttpResponse
from keystead.transport.replies import in_task, start

Reporter: TypeAlias = Callable[[str, str], None]
"""Logs the ID of a failed request and the name of the error. No value from the request reaches a log."""


class Application:
    """Handles the HTTP requests of the AWS KMS API. Owned by one event loop."""

    def __init__(
        self,
        authentication: Authentication,
        admission: Admission,
        executions: Mapping[Region, Execution],
        health_check: HealthCheck,
        request_ids: RequestIds,
        report: Reporter,
        meter: RequestMeter | None = None,
        permitted: Mapping[tuple[Region, str], PermittedStage] = MappingProxyType({}),
    ) -> None:
        """Serve the regions in ``executors``; ``report`` logs internal errors, and ``meter`` counts requests.

        Modules only authorize some operations. ``permitted_stages`` has the stages that complete them, by region and
        operation name.
        """
        self._authentication = authentication
        self._admission = admission
        self._other_region = OtherRegion(authentication, admission, self._execution)
        self._executions = executions
        self._health_check = health_check
        self._request_ids = request_ids
        self._report = report
        self._meter = meter or RequestMeter()
        self._permitted = permitted

    def __call__(self, request: HttpRequest, client: Client) -> None:
        """Respond to one request, immediately or later. Never raises."""
        if request.names.target is None:
            self._serve_without_target(request, client)
        else:
            start(self._serve(request, client))

    def _serve_without_target(self, request: HttpRequest, client: Client) -> None:
        """Serve the few requests that have no ``X-Amz-Target``: health, GetCallerIdentity, CORS preflight."""
        if request.path in health.READY and request.method in health.METHODS:
            start(self._serve_health(client))
        elif request.path == health.LIVE and request.method in health.METHODS:
            client.answer(health.response({}, works=True))
        elif caller_identity.is_query(request):
            start(self._serve_identity(request, client))
        elif cross_origin.is_preflight(request):
            client.answer(cross_origin.preflight_response(request, self._request_ids.make()))
        else:
            began = self._meter.now()
            error = self._fail(client, ServiceError("UnknownOperationException"), self._request_ids.make())
            self._meter.count(UNKNOWN, error, began)

    async def _serve(self, request: HttpRequest, client: Client) -> None:
        """Take an AWS KMS request through all stages. It needs no task as long as it awaits only ``PendingReply``."""
        began, operation, request_id = self._meter.now(), UNKNOWN, b""
        try:
            got = received(request)
            operation, signed = got.operation.name, got.signed
            authenticated = await self._authentication.authenticate(signed)
            request_id = authenticated.request_id
            admitted = self._admission.admit(got.operation, got.body, authenticated, signed.body_digest)
            if got.operation.has_extra_stages:
                signed, admitted = await with_named(signed, admitted, self._authentication)
                request_id = admitted.authenticated.request_id
            executed = await self._execution(authenticated.region).execute(admitted)
            if got.operation.has_extra_stages:
                executed = await self._completed(signed, admitted, executed)
            client.answer(rendered(executed, request_id))
            failure = executed.outcome.code
        except Exception as error:  # noqa: BLE001 - the client gets a response, and other requests continue
            failure = self._fail(client, error, request_id or self._request_ids.make())
        self._meter.count(operation, failure, began)

    async def _completed(self, signed: AuthenticationRequest, admitted: Admitted, executed: Executed) -> Executed:
        """Run the stages that follow the module's execution, and return the final outcome."""
        if executed.outcome.replication_message:
            executed = await self._other_region.complete(signed, admitted, executed)
        if admitted.operation.is_permit:
            executed = await self._permitted_stage(admitted).complete(admitted, executed)
        await wait_for_next_signature_time(admitted, executed)
        return await with_arns(signed, admitted, executed, self._authentication)

    def _fail(
        self,
        client: Client,
        error: Exception,
        request_id: bytes,
        render: Callable[[Exception, bytes], HttpResponse] = rendered_error,
    ) -> str:
        """Respond with an error, and return its code.

        An unhealthy front end also closes the connection, so that a load balancer can route the retry elsewhere.
        """
        shown = public_error(error)
        if shown is INTERNAL:
            self._report(format_request_id(request_id).decode(), type(error).__name__)
        client.answer(replace(render(error, request_id), closes=self._health_check.has_failed))
        return shown.code

    def _execution(self, region: Region) -> Execution:
        execution = self._executions.get(region)
        if execution is None:
            raise PeerUnavailable("this front end serves no domain of the region")
        return execution

    def _permitted_stage(self, admitted: Admitted) -> PermittedStage:
        stage = self._permitted.get((admitted.authenticated.region, admitted.operation.name))
        if stage is None:
            raise PeerUnavailable("this front end cannot complete the operation in the region")
        return stage

    async def _serve_identity(self, request: HttpRequest, client: Client) -> None:
        began, failure = self._meter.now(), ""
        try:
            authenticated = await self._authentication.authenticate(caller_identity.authentication_request(request))
            client.answer(caller_identity.identity_response(authenticated))
        except Exception as error:  # noqa: BLE001 - as above
            failure = self._fail(client, error, self._request_ids.make(), caller_identity.error_response)
        self._meter.count(IDENTITY, failure, began)

    async def _serve_health(self, client: Client) -> None:
        await in_task()
        found = await self._health_check.health()
        client.answer(health.response(found, works=found.keys_can_be_used))
