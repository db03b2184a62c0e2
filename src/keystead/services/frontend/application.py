"""Takes each request through its stages: receive, authenticate, check quotas, load keys, execute, and respond."""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import TypeAlias

from msgspec.structs import replace

from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.protocols.rpc_cbor.paths import find_target
from keystead.core.request_ids import RequestIdGenerator, format_request_id
from keystead.errors import PeerUnavailable
from keystead.identifiers import Region
from keystead.key_requests.admission import AdmissionController, AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest, RequestExecutor
from keystead.services.frontend import caller_identity, request_memory
from keystead.services.frontend.health import HealthCheck
from keystead.services.frontend.ports import Authenticator, PostAuthorizationStage
from keystead.services.frontend.request_meter import CALLER_IDENTITY_OPERATION, UNKNOWN_LABEL, RequestMetrics
from keystead.services.frontend.stages.cbor import CborProtocol
from keystead.services.frontend.stages.cross_region import CrossRegionStage
from keystead.services.frontend.stages.principals import replace_ids_with_arns, resolve_named_principals
from keystead.services.frontend.stages.receive import build_unknown_operation_error, receive_request
from keystead.services.frontend.stages.render import KMS_INTERNAL_ERROR, render_error, render_response, to_client_error
from keystead.services.frontend.stages.signed_aliases import delay_response_to_signed_alias_update
from keystead.transport.http import cross_origin, health
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder
from keystead.transport.replies import ensure_task, run_coroutine_inline

Reporter: TypeAlias = Callable[[str, str], None]
"""Logs the ID of a failed request and the name of the error. No value from the request reaches a log."""


class KmsApplication:
    """Handles the HTTP requests of the AWS KMS API. Owned by one event loop."""

    def __init__(
        self,
        authentication: Authenticator,
        admission: AdmissionController,
        executors: Mapping[Region, RequestExecutor],
        health_check: HealthCheck,
        request_ids: RequestIdGenerator,
        report: Reporter,
        meter: RequestMetrics | None = None,
        permitted_stages: Mapping[tuple[Region, str], PostAuthorizationStage] = MappingProxyType({}),
    ) -> None:
        """Serve the regions in ``executors``; ``report`` logs internal errors, and ``meter`` counts requests.

        For some operations, a module only authorizes the request. ``permitted_stages`` has the stages that then produce
        the response, by region and operation name.
        """
        self._authentication = authentication
        self._admission = admission
        self._cross_region_stage = CrossRegionStage(authentication, admission, self._get_executor)
        self._executors = executors
        self._health_check = health_check
        self._request_ids = request_ids
        self._report = report
        self._meter = meter or RequestMetrics()
        self._permitted_stages = permitted_stages

    def __call__(self, request: HttpRequest, client: Responder) -> None:
        """Respond to one request, immediately or later. Never raises."""
        if request.names.target is None:
            self._serve_without_target_header(request, client)
        else:
            run_coroutine_inline(self._serve(request, client))

    def _serve_without_target_header(self, request: HttpRequest, client: Responder) -> None:
        """Serve the requests that have no ``X-Amz-Target``: health, GetCallerIdentity, CORS preflight, and CBOR."""
        if request.path in health.READINESS_PATHS and request.method in health.HEALTH_CHECK_METHODS:
            run_coroutine_inline(self._serve_health(client))
        elif request.path == health.LIVENESS_PATH and request.method in health.HEALTH_CHECK_METHODS:
            client.respond(health.build_response({}, is_healthy=True))
        elif caller_identity.is_query_request(request):
            run_coroutine_inline(self._serve_sts_caller_identity_request(request, client))
        elif cross_origin.is_preflight(request):
            client.respond(cross_origin.build_preflight_response(request, self._request_ids.generate()))
        elif target := find_target(request.path):
            run_coroutine_inline(self._serve(request, client, CborProtocol(target)))
        else:
            started = self._meter.now()
            error = self._send_error(client, build_unknown_operation_error(request), self._request_ids.generate())
            self._meter.record_request(UNKNOWN_LABEL, error, started)

    async def _serve(self, request: HttpRequest, client: Responder, cbor: CborProtocol | None = None) -> None:
        """Take an AWS KMS request through all stages.

        This runs without an asyncio task, which is faster, as long as it awaits only ``PendingReply`` objects.
        """
        started, operation, request_id = self._meter.now(), UNKNOWN_LABEL, b""
        try:
            received_request = receive_request(request) if cbor is None else cbor.receive(request)
            operation, signed = received_request.operation.name, received_request.signed
            authenticated = await self._authentication.authenticate(signed)
            request_id = authenticated.request_id
            request_memory.reserve_for_request(request.body, client)
            admitted = self._admission.admit(
                received_request.operation, received_request.body, authenticated, signed.body_digest
            )
            if operation in request_memory.RESPONSE_BYTES_PER_ITEM:
                request_memory.reserve_for_response(admitted, client)
            if received_request.operation.has_extra_stages:
                signed, admitted = await resolve_named_principals(signed, admitted, self._authentication)
                request_id = admitted.authenticated.request_id
            executed = await self._get_executor(authenticated.region).execute(admitted)
            if received_request.operation.has_extra_stages:
                executed = await self._run_post_execution_stages(signed, admitted, executed)
            render = render_response if cbor is None else cbor.render_response
            client.respond(render(executed, request_id))
            failure = executed.outcome.code
        except Exception as error:  # noqa: BLE001 - the client gets a response, and other requests continue
            render_failure = render_error if cbor is None else cbor.render_error
            failure = self._send_error(client, error, request_id or self._request_ids.generate(), render_failure)
        self._meter.record_request(operation, failure, started)

    async def _run_post_execution_stages(
        self, signed: AuthenticationRequest, admitted: AdmittedRequest, executed: ExecutedRequest
    ) -> ExecutedRequest:
        """Run the stages that follow the module's execution, and return the final outcome."""
        if executed.outcome.replication_message:
            executed = await self._cross_region_stage.complete(signed, admitted, executed)
        if admitted.operation.is_permit:
            executed = await self._get_post_authorization_stage(admitted).complete(admitted, executed)
        await delay_response_to_signed_alias_update(admitted, executed)
        return await replace_ids_with_arns(signed, admitted, executed, self._authentication)

    def _send_error(
        self,
        client: Responder,
        error: Exception,
        request_id: bytes,
        render: Callable[[Exception, bytes], HttpResponse] = render_error,
    ) -> str:
        """Respond with an error, and return its code.

        An unhealthy front end also closes the connection, so that a load balancer can route the retry elsewhere.
        """
        error.__traceback__ = None  # a reference cycle through it would keep the request's body, uncharged
        client_error = to_client_error(error)
        if client_error is KMS_INTERNAL_ERROR:
            self._report(format_request_id(request_id).decode(), type(error).__name__)
        client.respond(replace(render(error, request_id), closes_connection=self._health_check.has_failed))
        return client_error.code

    def _get_executor(self, region: Region) -> RequestExecutor:
        executor = self._executors.get(region)
        if executor is None:
            raise PeerUnavailable("this front end is not configured for the requested region")
        return executor

    def _get_post_authorization_stage(self, admitted: AdmittedRequest) -> PostAuthorizationStage:
        stage = self._permitted_stages.get((admitted.authenticated.region, admitted.operation.name))
        if stage is None:
            raise PeerUnavailable("this front end is not configured to serve this operation in the requested region")
        return stage

    async def _serve_sts_caller_identity_request(self, request: HttpRequest, client: Responder) -> None:
        started, failure = self._meter.now(), ""
        try:
            authenticated = await self._authentication.authenticate(
                caller_identity.build_authentication_request(request)
            )
            client.respond(caller_identity.render_identity_response(authenticated))
        except Exception as error:  # noqa: BLE001 - as above
            failure = self._send_error(
                client, error, self._request_ids.generate(), caller_identity.render_error_response
            )
        self._meter.record_request(CALLER_IDENTITY_OPERATION, failure, started)

    async def _serve_health(self, client: Responder) -> None:
        await ensure_task()
        result = await self._health_check.get_health()
        client.respond(health.build_response(result, is_healthy=result.keys_can_be_used))
