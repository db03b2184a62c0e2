"""Checks whether the OpenTelemetry environment variables enable tracing, and whether its packages are installed."""

from collections.abc import Mapping
from importlib.util import find_spec
from typing import Final

from keystead.host.optional_packages import format_install_command

_ENDPOINT_VARIABLES: Final = ("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
_OPENTELEMETRY_PACKAGES: Final = ("opentelemetry-sdk", "opentelemetry-exporter-otlp-proto-http")


def is_tracing_enabled(environment: Mapping[str, str]) -> bool:
    """Return whether the environment enables tracing, by setting an endpoint or selecting the OTLP exporter.

    The OTLP exporter needs no endpoint setting, because it defaults to localhost.
    """
    exporter = environment.get("OTEL_TRACES_EXPORTER", "")
    is_disabled = environment.get("OTEL_SDK_DISABLED", "").lower() == "true" or exporter == "none"
    return not is_disabled and (exporter == "otlp" or any(environment.get(name) for name in _ENDPOINT_VARIABLES))


def check_tracing_packages_installed(environment: Mapping[str, str]) -> str:
    """Return a warning if tracing is enabled but its packages are missing; otherwise an empty string."""
    return describe_missing_packages() if is_tracing_enabled(environment) and not _is_opentelemetry_installed() else ""


def describe_missing_packages() -> str:
    """Return a warning that tracing is off because OpenTelemetry is missing, with the command to install it."""
    return (
        "no traces are sent, because OpenTelemetry is not installed: "
        f"run {format_install_command('traces', *_OPENTELEMETRY_PACKAGES)}"
    )


def _is_opentelemetry_installed() -> bool:
    try:
        return find_spec("opentelemetry.sdk") is not None and find_spec("opentelemetry.exporter.otlp") is not None
    except ModuleNotFoundError:  # the parent package is missing too
        return False
