"""Sets up OpenTelemetry tracing for a front end, if the standard environment variables enable it."""

import logging
from collections.abc import Callable, Mapping
from typing import Any

from keystead.host import traces
from keystead.primitives.tls import disable_strict_checks_in_urllib3
from keystead.services.frontend.application import KmsApplication
from keystead.transport.http.messages import HttpApplication


def build_traced_application(
    build_application: Callable[[Callable[[Any], Any]], KmsApplication],
    environment: Mapping[str, str],
    report: Callable[[str], None],
) -> HttpApplication:
    """Build the application, with tracing if it is enabled and OpenTelemetry is installed.

    ``report`` is called if traces cannot be sent. Requests are served either way.
    """
    if not traces.is_tracing_enabled(environment):
        return build_application(lambda part: part)
    try:
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter  # noqa: PLC0415 - optional
        from opentelemetry.sdk.resources import SERVICE_NAME, Resource  # noqa: PLC0415
        from opentelemetry.sdk.trace import TracerProvider  # noqa: PLC0415
        from opentelemetry.sdk.trace.export import BatchSpanProcessor  # noqa: PLC0415

        from keystead.services.frontend.tracing import TracedApplication  # noqa: PLC0415
    except ImportError:
        report(traces.describe_missing_packages())
        return build_application(lambda part: part)
    logging.getLogger("opentelemetry").addHandler(_LogForwarder(report))
    resource = Resource.create()
    if str(resource.attributes[SERVICE_NAME]).startswith("unknown_service"):
        resource = resource.merge(Resource({SERVICE_NAME: "keystead"}))
    disable_strict_checks_in_urllib3()
    provider = TracerProvider(resource=resource)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return TracedApplication(build_application, provider.get_tracer("keystead"))


class _LogForwarder(logging.Handler):
    """Forwards OpenTelemetry's log messages without their arguments, which may contain secrets such as a URL."""

    def __init__(self, report: Callable[[str], None]) -> None:
        super().__init__(logging.WARNING)
        self._report = report

    def emit(self, record: logging.LogRecord) -> None:
        """Forward an OpenTelemetry log message to the service's log.

        Only the format string is forwarded, because the arguments could contain secrets.
        """
        self._report(str(record.msg))
