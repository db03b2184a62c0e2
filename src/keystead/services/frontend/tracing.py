"""Traces requests with OpenTelemetry: one span per request, with a child span for each stage that waits.

Only a front end that exports traces loads this file. Spans contain the operation, the request ID and error types, but
no key, no account, and nothing from the request's contents.
"""

from collections.abc import Callable, Mapping
from functools import partial
from http import HTTPStatus
from types import MappingProxyType
from typing import Any, Final, TypeAlias

from opentelemetry.context import Context
from opentelemetry.trace import Span, SpanKind, StatusCode, Tracer, set_span_in_context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from keystead.core.protocols.rpc_cbor.paths import find_target
from keystead.services.frontend.application import KmsApplication
from keystead.services.frontend.stages.receive import OPERATIONS_BY_TARGET
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder

DependencyWrapper: TypeAlias = Callable[[Any], Any]
"""Takes a dependency of the application, and returns it or a proxy for it."""

SPAN_NAMES: Final[Mapping[str, str]] = MappingProxyType(
    {
        "authenticate": "authenticate",
        "locate": "read records",
        "submit": "execute in a module",
        "relay_requests_to_key_store": "use a custom key store",
        "apply": "write changes",
    }
)
"""Span names, by the name of the method that each span measures."""
_PROPAGATOR: Final = TraceContextTextMapPropagator()
_REQUEST_ID_HEADER: Final = b"x-amzn-RequestId: "


class TracedApplication:
    """Wraps the KMS application, and traces the requests that the sampler selects."""

    def __init__(self, create_application: Callable[[DependencyWrapper], KmsApplication], tracer: Tracer) -> None:
        """``create_application`` builds the application with wrapped dependencies, once for each traced request."""
        self._create_application = create_application
        self._untraced = create_application(lambda dependency: dependency)
        self._tracer = tracer

    def __call__(self, request: HttpRequest, client: Responder) -> None:
        """Respond to one request, immediately or later. Never raises."""
        operation = OPERATIONS_BY_TARGET.get(
            request.get_header(request.names.target) or find_target(request.path) or b""
        )
        if operation is None:
            self._untraced(request, client)
            return
        name = operation.name
        attributes = {"rpc.system": "aws-api", "rpc.service": "KMS", "rpc.method": name}
        span = self._tracer.start_span(name, _extract_parent_context(request), SpanKind.SERVER, attributes)
        if span.is_recording():
            context = set_span_in_context(span)
            self._create_application(lambda dependency: _TracingProxy(dependency, self._tracer, context))(
                request, _TracingResponder(client, span)
            )
        else:
            self._untraced(request, client)


def _extract_parent_context(request: HttpRequest) -> Context:
    """Return the context in the W3C Trace Context headers; empty if there are none."""
    names = request.names.text.split(b";")
    headers = {
        name.decode(): value.decode("latin-1")
        for name, value in zip(names, request.values, strict=True)
        if name in {b"traceparent", b"tracestate"}
    }
    return _PROPAGATOR.extract(headers, Context())


class _TracingProxy:
    """A proxy for a dependency that records calls to the methods in SPAN_NAMES as spans of one request."""

    def __init__(self, dependency: Any, tracer: Tracer, context: Context) -> None:  # noqa: ANN401 - any type
        self._dependency = dependency
        self._tracer = tracer
        self._context = context

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - as above
        method, stage = getattr(self._dependency, name), SPAN_NAMES.get(name)
        return method if stage is None else partial(self._trace_call, stage, method)

    async def _trace_call(
        self, stage: str, method: Callable[..., Any], *arguments: object, **options: object
    ) -> object:
        span = self._tracer.start_span(stage, self._context)
        try:
            return await method(*arguments, **options)
        except Exception as error:
            span.set_attribute("error.type", type(error).__name__)  # its message may quote the request
            raise
        finally:
            span.end()


class _TracingResponder(Responder):
    """Ends the span of a request when it is answered."""

    def __init__(self, client: Responder, span: Span) -> None:
        self._client = client
        self._span = span

    def reserve_memory(self, size: int) -> bool:
        """Charge the client's connection."""
        return self._client.reserve_memory(size)

    def respond(self, response: HttpResponse) -> None:
        """Send the response to the client."""
        self._client.respond(response)
        status = int(response.head.split(maxsplit=2)[1])
        self._span.set_attribute("http.response.status_code", status)
        self._span.set_attribute(
            "aws.request_id", response.head.partition(_REQUEST_ID_HEADER)[2].partition(b"\r")[0].decode()
        )
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            self._span.set_status(StatusCode.ERROR)
        self._span.end()
