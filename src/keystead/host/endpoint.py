"""Records where the running services are reached, checks their health, and stores the root user's credentials."""

import asyncio
import os
import shlex
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from keystead.core.text import to_utf8
from keystead.errors import ForbiddenError, NotFoundError, OperatorError
from keystead.host.data_directory import CREDENTIALS, RUN
from keystead.host.folders import as_owner
from keystead.host.roles import AUTHENTICATION, IDENTITY, operator_key_file
from keystead.host.system import HostDisk

T = TypeVar("T", bound=msgspec.Struct)

_ENDPOINT: Final = "endpoint.json"
ISOLATION: Final = "one user (development)"
"""The isolation between services under ``keystead up``. This string is stored, and appears in JSON output."""
SEPARATED: Final = "one user for each role"
"""The isolation between services under systemd or in containers. Also stored, and in JSON output."""
LISTED: Final = "listed"
"""The component of the identity service's health check that says whether the domain lists its operator."""
PATIENCE: Final = 8.0
"""Longer than the five seconds for which a front end tries to reach its database before reporting failure."""
PAUSE: Final = 0.02


class Endpoint(msgspec.Struct, frozen=True):
    """The URLs at which clients reach this host, as recorded in its data directory."""

    url: str
    region: str
    host: str = ""
    """The listen address, which can be used to reach the services from this host."""
    isolation: str = ISOLATION
    storage: str = ""
    """URL of the storage service; empty if there is none."""
    identity: str = ""
    """URL of the identity service; empty if there is none."""


class RootCredentials(msgspec.Struct, frozen=True):
    """The access key of the root user."""

    access_key_id: str
    secret_access_key: str


def write_endpoint(data: Path, endpoint: Endpoint) -> None:
    """Record the host's endpoints in its data directory."""
    HostDisk(data / RUN).write(_ENDPOINT, msgspec.json.encode(endpoint))


def has_own_roles(data: Path) -> bool:
    """Return whether systemd or a container runtime runs the services of a data directory."""
    return (data / RUN / _ENDPOINT).exists() and read_endpoint(data).isolation == SEPARATED


def require_own_roles(data: Path) -> None:
    """Raise ForbiddenError if a data directory belongs to a production host instead of ``keystead up``."""
    if has_own_roles(data):
        raise ForbiddenError(
            f"the services of {data} run as separate users", "use the service manager, as docs/how-to/systemd.md says"
        )


def write_credentials(data: Path, credentials: RootCredentials) -> None:
    """Store the root user's access key, readable only by this user."""
    HostDisk(data).write(str(CREDENTIALS), msgspec.json.encode(credentials))


def read_endpoint(data: Path) -> Endpoint:
    """Return the host's endpoints; raises NotFoundError if Keystead was never started in this directory."""
    return _decoded(data / RUN / _ENDPOINT, data, Endpoint)


def read_credentials(data: Path) -> RootCredentials | None:
    """Return the root user's access key; None if this directory does not store it.

    That is the case if the data comes from a production host, where only the identity store has the key.
    """
    return _decoded(data / CREDENTIALS, data, RootCredentials) if (data / CREDENTIALS).exists() else None


def keeps_credentials(data: Path) -> bool:
    """Return whether the root user's access key belongs in this directory, which is only so for ``keystead up``."""
    return (data / CREDENTIALS).exists() or is_of_up(data)


def list_identity(data: Path) -> str:
    """Return instructions for adding this host's identity service to the domain."""
    key = data / f"{operator_key_file(IDENTITY)}.pub"
    return (
        f"have a quorum add its key: keystead domain request --data {shlex.quote(str(data))} add-operator {IDENTITY} "
        f"{shlex.quote(str(key))} --permission identify; see docs/how-to/identity-service.md"
    )


def is_of_up(data: Path) -> bool:
    """Return whether a data directory is run by ``keystead up`` rather than by a service manager.

    Under a service manager, the services' users cannot read the endpoint file.
    """
    return os.access(data / RUN / _ENDPOINT, os.R_OK) and read_endpoint(data).isolation == ISOLATION


def another_access_key(data: Path) -> str:
    """Return instructions for a directory that does not store the root user's access key."""
    return f"use the one that you have, or make another: {principal_command('key root', data)}"


def principal_command(arguments: str, data: Path) -> str:
    """Return a ``keystead principal`` command line that runs as the authentication service's user."""
    return f"{as_owner(data / AUTHENTICATION)}keystead principal {arguments} --data {shlex.quote(str(data))}"


def variables(data: Path) -> dict[str, str]:
    """Return the environment variables that point AWS clients at this host; raises OperatorError.

    The root user's access key is omitted if the directory does not store it.
    """
    endpoint, credentials = read_endpoint(data), read_credentials(data)
    found = {
        "AWS_ENDPOINT_URL_KMS": endpoint.url,
        "AWS_ENDPOINT_URL_KEYSTEAD": endpoint.url,
        "AWS_ENDPOINT_URL_STS": endpoint.identity or endpoint.url,  # AWS STS would reject these credentials
        "AWS_DEFAULT_REGION": endpoint.region,
        "AWS_REGION": endpoint.region,
        "AWS_SIGV4A_SIGNING_REGION_SET": endpoint.region,  # boto3 would sign for all regions
    }
    if endpoint.identity:
        found["AWS_ENDPOINT_URL_IAM"] = endpoint.identity
    if endpoint.storage:
        found["AWS_ENDPOINT_URL_S3"] = endpoint.storage
    if credentials is not None:
        found["AWS_ACCESS_KEY_ID"] = credentials.access_key_id
        found["AWS_SECRET_ACCESS_KEY"] = credentials.secret_access_key
    return found


def export_lines(environment: Mapping[str, str]) -> list[str]:
    """Return shell commands that set these variables."""
    # A session token or profile from another account would break these credentials.
    others = ["unset AWS_SESSION_TOKEN AWS_PROFILE"] if "AWS_ACCESS_KEY_ID" in environment else []
    return [*others, *(f"export {name}={shlex.quote(value)}" for name, value in environment.items())]


def _decoded(path: Path, data: Path, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(to_utf8(path.read_bytes()), type=kind)
    except msgspec.DecodeError as error:
        raise OperatorError(
            f"{path} is damaged: {error}", "restore it from a backup, or start keystead again"
        ) from None
    except (FileNotFoundError, NotADirectoryError):
        raise NotFoundError(
            f"no service was started on {data}", "start one with keystead up, or name its directory with --data"
        ) from None


async def until_healthy(host: str, port: int, *, tls: bool) -> None:
    """Wait until ``GET /healthz`` returns 200."""
    while not await healthy(host, port, tls=tls):  # noqa: ASYNC110  # another process: there is no event to wait for
        await asyncio.sleep(PAUSE)


async def until_identified(host: str, port: int, *, tls: bool) -> bool:
    """Return True once the identity service is healthy, or False once it reports that the domain does not list it."""
    while True:
        parts = await working_parts(host, port, tls=tls)
        if parts and (all(parts.values()) or not parts[LISTED]):
            return parts[LISTED]
        await asyncio.sleep(PAUSE)


async def healthy(host: str, port: int, *, tls: bool) -> bool:
    """Return whether ``GET /healthz`` returns 200."""
    return (await response(host, port, "/healthz", _unverified() if tls else None)).startswith(b"HTTP/1.1 200 ")


async def working_parts(host: str, port: int, *, tls: bool) -> Mapping[str, bool]:
    """Return the health of each component from ``GET /healthz``; empty without a valid response.

    Front ends of version 0.1.0, which are restarted late in an upgrade, support only this path.
    """
    answer = await response(host, port, "/healthz", _unverified() if tls else None)
    try:
        return msgspec.json.decode(answer.partition(b"\r\n\r\n")[2], type=dict[str, bool])
    except msgspec.DecodeError:
        return {}


async def response(host: str, port: int, path: str, context: ssl.SSLContext | None) -> bytes:
    """Return the whole HTTP response to a GET request, or no bytes after an error or a timeout."""
    try:
        async with asyncio.timeout(PATIENCE):
            reader, writer = await asyncio.open_connection(host, port, ssl=context)
            try:
                writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
                return await reader.read(-1)
            finally:
                writer.close()
    except (OSError, TimeoutError):
        return b""


def _unverified() -> ssl.SSLContext:
    # The certificate is for the public host name, not for loopback. Nothing secret is sent: this only asks whether the
    # process behind our own socket is ready.
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
