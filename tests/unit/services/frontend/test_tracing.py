"""Traces of requests: what is measured, and what never leaves the process."""

import json
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_ON, ParentBased
from opentelemetry.trace import StatusCode

from keystead.bootstrap.runtime.tracing import build_traced_application
from keystead.core.keys.record import KeyTransaction
from keystead.errors import PeerUnavailable, ServiceError
from keystead.services.frontend.application import KmsApplication
from keystead.services.frontend.tracing import TracedApplication
from tests.unit.services.frontend.fakes import (
    ACCOUNT,
    CONTENT_TYPE,
    KEY,
    FrontEnd,
    make_key_update,
    make_success,
    run_with_front_end,
)

ENCRYPT = json.dumps({"KeyId": KEY, "Plaintext": "aGVsbG8="}).encode()
TRACE_ID = "0af7651916cd43dd8448eb211c80319c"


def make_application_factory(front_end: FrontEnd) -> Callable[[Callable[[Any], Any]], KmsApplication]:
    """Return what makes the front end's application again, with wrapped parts."""
    parts = vars(front_end.application)

    def make(wrap: Callable[[Any], Any]) -> KmsApplication:
        executions = {region: execution.copy_with_tracing(wrap) for region, execution in parts["_executors"].items()}
        others = [parts[name] for name in ("_health_check", "_request_ids", "_report")]
        return KmsApplication(wrap(parts["_authentication"]), parts["_admission"], executions, *others)

    return make


def collect_spans(script: Callable[[FrontEnd], Awaitable[None]]) -> list[ReadableSpan]:
    """Return the spans of the requests in a script, in the order in which they end."""
    exporter = InMemorySpanExporter()
    provider = TracerProvider(ParentBased(ALWAYS_ON), shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))

    async def with_traces(front_end: FrontEnd) -> None:
        front_end.application = TracedApplication(make_application_factory(front_end), provider.get_tracer("test"))
        await script(front_end)

    run_with_front_end(with_traces)
    return list(exporter.get_finished_spans())


def test_a_request_has_a_span_with_its_stages() -> None:
    """Within the trace of the caller, and without any value of the request."""

    async def script(front_end: FrontEnd) -> None:
        headers = {"X-Amz-Target": "TrentService.DisableKey", "Content-Type": CONTENT_TYPE}
        front_end.modules.answer = lambda item: make_success(
            item, b"", KeyTransaction((make_key_update(item.keys[0], b"head 1"),))
        )
        body = json.dumps({"KeyId": KEY}).encode()
        traceparent = f"00-{TRACE_ID}-b7ad6b7169203331-01"
        assert (await front_end.call("", body, headers=headers | {"traceparent": traceparent})).status == 200

    *stages, request = collect_spans(script)
    assert [span.name for span in stages] == [
        "authenticate",
        "read records",
        "execute in a module",
        "write changes",
    ]
    assert request.name == "DisableKey"
    assert request.parent is not None
    assert {f"{span.context.trace_id:032x}" for span in (*stages, request)} == {TRACE_ID}
    assert {span.parent.span_id for span in stages if span.parent} == {request.context.span_id}
    assert request.attributes == {
        "rpc.system": "aws-api",
        "rpc.service": "KMS",
        "rpc.method": "DisableKey",
        "http.response.status_code": 200,
        "aws.request_id": "00000000-0000-0000-0000-000000000000",
    }
    told = "".join(span.to_json() for span in (*stages, request))
    assert KEY not in told
    assert ACCOUNT not in told


def test_a_failure_is_shown_by_its_kind() -> None:
    """Messages of errors may quote the request. What is the caller's fault is no failure of the service."""

    async def script(front_end: FrontEnd) -> None:
        for error in (ServiceError("AccessDeniedException", "secret"), PeerUnavailable("secret")):
            front_end.authentication.error = error
            await front_end.call("Encrypt", ENCRYPT)

    denied, first, unavailable, second = collect_spans(script)
    assert [dict(span.attributes or {}) for span in (denied, unavailable)] == [
        {"error.type": "ServiceError"},
        {"error.type": "PeerUnavailable"},
    ]
    assert [span.status.status_code for span in (first, second)] == [StatusCode.UNSET, StatusCode.ERROR]
    assert not any("secret" in span.to_json() for span in (denied, first, unavailable, second))


def test_unsampled_requests_and_non_operations_have_no_span() -> None:
    """It is served all the same."""

    async def script(front_end: FrontEnd) -> None:
        headers = {"X-Amz-Target": "TrentService.Encrypt", "Content-Type": CONTENT_TYPE}
        unsampled = headers | {"traceparent": f"00-{TRACE_ID}-b7ad6b7169203331-00"}
        assert (await front_end.call("", ENCRYPT, headers=unsampled)).status == 200
        assert (await front_end.call("MakeCoffee", ENCRYPT)).status == 400
        assert (await front_end.call("", method="GET", path="/livez", headers={})).status == 200

    assert collect_spans(script) == []


@pytest.mark.parametrize(
    ("environment", "is_traced"),
    [
        ({}, False),
        ({"OTEL_SERVICE_NAME": "keystead"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:1", "OTEL_SDK_DISABLED": "true"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:1", "OTEL_TRACES_EXPORTER": "none"}, False),
        ({"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://127.0.0.1:1"}, True),
        ({"OTEL_TRACES_EXPORTER": "otlp"}, True),
    ],
)
def test_environment_variables_configure_tracing(
    monkeypatch: pytest.MonkeyPatch, environment: dict[str, str], *, is_traced: bool
) -> None:
    """If OpenTelemetry is not installed, requests are served without traces, and the log says so."""
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.http.trace_exporter", None)
    reported: list[str] = []
    assert (
        type(build_traced_application(make_application_factory(FrontEnd()), environment, reported.append))
        is KmsApplication
    )
    assert len(reported) == is_traced
