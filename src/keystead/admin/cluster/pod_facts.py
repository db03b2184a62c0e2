"""The reports of one pod's processes."""

import asyncio
import os
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.cluster.pipe import Message
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host import endpoint, service_names
from keystead.host.config import production, schema, toml_io
from keystead.primitives import presence
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork

_LOOPBACK: Final = "localhost"
_TIMEOUT_SECONDS: Final = 30


class FactsRequest(Message, frozen=True):
    """Asks for the facts of the pod of this service."""

    role: str


class PodFacts(msgspec.Struct, frozen=True):
    """The monitoring reports by service, and the health check of a service for clients."""

    reports: dict[str, MonitoringReport | None] = {}
    components: dict[str, bool] = {}


def collect_pod_facts(role: str) -> PodFacts:
    """Query every process of this pod."""
    sockets = presence.glob(locate_in_pod(production.RUNTIME_DIRECTORY), "*/monitoring", skips_forbidden=True)
    addresses = {path.parent.name: f"unix:{path}" for path in sockets}
    reports = asyncio.run(read_reports_from_processes(UnixNetwork(), addresses))
    if role not in {service_names.FRONT_END_SERVICE, service_names.IDENTITY_SERVICE}:
        return PodFacts(reports)
    components = asyncio.run(endpoint.fetch_component_health(_LOOPBACK, _read_port(role), tls=True))
    return PodFacts(reports, dict(components))


def post_to_front_end(headers: dict[str, str], body: bytes) -> tuple[int, bytes]:
    """Send a request to the front end in this pod, and return the response's status and body; raises OSError."""
    port, context = _read_port(service_names.FRONT_END_SERVICE), endpoint.create_loopback_tls_context()
    with closing(HTTPSConnection(_LOOPBACK, port, timeout=_TIMEOUT_SECONDS, context=context)) as connection:
        connection.request("POST", "/", body, headers)
        response = connection.getresponse()
        return response.status, response.read()


def locate_in_pod(path: Path) -> Path:
    """Return an absolute path of this pod. Tests without containers give each pod a directory as its root."""
    return Path(os.environ.get("KEYSTEAD_POD_ROOT", "/"), *path.parts[1:])


def _read_port(role: str) -> int:
    file = locate_in_pod(production.CONFIGURATION_DIRECTORY) / f"{role}.toml"
    if role == service_names.IDENTITY_SERVICE:
        return toml_io.load(file, schema.IdentityConfiguration).port
    return toml_io.load(file, schema.CryptographyConfiguration).port
