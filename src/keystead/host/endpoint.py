"""Records where the running services are reached, checks their health, and stores the root user's credentials."""

import asyncio
import os
import re
import shlex
import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError, UsageError
from keystead.host import compose, listener
from keystead.host.advice import build_missing_installation_error, format_command
from keystead.host.birth_time import read_birth_time_ns
from keystead.host.config import production, schema, toml_io
from keystead.host.data_directory import CREDENTIALS_FILE, INSTALLATION_FILE, RUN_DIRECTORY
from keystead.host.service_names import FRONT_END_SERVICE, IDENTITY_SERVICE, STORAGE_SERVICE, locate_operator_key
from keystead.host.small_files import read_certificate_file
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.primitives import presence
from keystead.primitives.tls import create_client_context

CHOSEN_ACCESS_KEY_VARIABLE: Final = "KEYSTEAD_DEV_ACCESS_KEY"
_ENDPOINT_FILE: Final = "endpoint.json"
_STAMP_FILE: Final = "endpoint.stamp"
SHARED_USER_ISOLATION: Final = "one user (development)"
"""The isolation between services under ``keystead up``. This string is stored, and appears in JSON output."""
SEPARATE_USERS_ISOLATION: Final = "one user for each role"
"""The isolation between services under systemd or in containers. Also stored, and in JSON output."""
POD_ISOLATION: Final = "one pod for each service"
DOMAIN_MEMBERSHIP_HEALTH_COMPONENT: Final = "listed"
"""The entry in the identity service's health response that says whether the domain has authorized its key."""
RESPONSE_TIMEOUT_SECONDS: Final = 8.0
"""Longer than the five seconds for which a front end tries to reach its database before reporting failure."""
READINESS_POLL_INTERVAL_SECONDS: Final = 0.02


class Endpoint(msgspec.Struct, frozen=True):
    """The URLs at which clients reach this host, as recorded in its data directory."""

    url: str
    region: str
    host: str = ""
    """The listen address, which can be used to reach the services from this host."""
    isolation: str = SHARED_USER_ISOLATION
    storage: str = ""
    """URL of the storage service; empty if there is none."""
    identity: str = ""
    """URL of the identity service; empty if there is none."""
    ca_bundle: str = ""
    """The file that clients must trust; empty if the certificate is from an authority that Keystead does not know."""


class RootCredentials(msgspec.Struct, frozen=True):
    """The access key of the root user."""

    access_key_id: str
    secret_access_key: str


def write_endpoint_file(data: Path, endpoint: Endpoint) -> None:
    """Record the host's endpoints in its data directory."""
    disk = HostDisk(data / RUN_DIRECTORY)
    disk.write(_ENDPOINT_FILE, msgspec.json.encode(endpoint))
    if endpoint.isolation == SHARED_USER_ISOLATION:
        disk.write(_STAMP_FILE, _compute_stamp(data))


def require_started_by_this_user(data: Path) -> None:
    """Raise ForbiddenError unless this user's ``keystead up`` has written the endpoint file in ``data``.

    Call this before trusting a directory that the user did not name. One that came with a repository or an archive can
    name a stranger's service, which would then know the data keys. Such a directory has the right owner and mode.
    """
    if not _has_valid_stamp(data):
        raise ForbiddenError(
            f"your 'keystead up' has not run in {data.absolute()}, so it may name someone else's service",
            f"if the directory is yours, start or restart Keystead in it, or add --data {shlex.quote(str(data))}",
        )


def _has_valid_stamp(data: Path) -> bool:
    path = data / RUN_DIRECTORY / _ENDPOINT_FILE
    status = path.lstat()
    try:
        user, inode, stamped_ns = map(int, (HostDisk(path.parent).read(_STAMP_FILE) or b"").split())
    except ValueError:
        return False
    # chmod and chown advance only the change time. A copy is created after the stamp, and an edit is made after it.
    is_unchanged = max(read_birth_time_ns(path), status.st_mtime_ns) <= stamped_ns <= status.st_ctime_ns
    return (user, inode) == (os.geteuid(), status.st_ino) and is_unchanged


def _compute_stamp(data: Path) -> bytes:
    """Return a value that no copy of the endpoint file has, because programs can neither set nor predict it."""
    status = (data / RUN_DIRECTORY / _ENDPOINT_FILE).stat()
    return f"{os.geteuid()} {status.st_ino} {status.st_ctime_ns}\n".encode()


def is_production_directory(data: Path) -> bool:
    """Return whether systemd or a container runtime runs the services of a data directory."""
    return (
        presence.exists(data / RUN_DIRECTORY / _ENDPOINT_FILE)
        and read_endpoint_file(data).isolation == SEPARATE_USERS_ISOLATION
    )


def reject_production_data_directory(data: Path) -> None:
    """Raise ForbiddenError if a data directory belongs to a production host instead of ``keystead up``."""
    if is_production_directory(data):
        raise ForbiddenError(
            f"{data} belongs to a production host, whose services run as separate users",
            "use the service manager, as docs/how-to/systemd.md says",
        )


def write_credentials(data: Path, credentials: RootCredentials) -> None:
    """Store the access key of the account's root user, in a file that only the current Unix user can read."""
    HostDisk(data).write(str(CREDENTIALS_FILE), msgspec.json.encode(credentials))


def read_endpoint_file(data: Path) -> Endpoint:
    """Return the host's endpoints; raises NotFoundError if Keystead was never started in this directory.

    Those of a production host follow its configuration and its certificates.
    """
    recorded = _read_json_file(data / RUN_DIRECTORY / _ENDPOINT_FILE, data, Endpoint)
    configuration = production.find_configuration_directory(data)
    if recorded.isolation != SEPARATE_USERS_ISOLATION or configuration is None:
        return recorded
    try:
        return derive_from_configuration(recorded, configuration)
    except OperatorError:  # a service that still runs has the last valid configuration
        return recorded


def derive_from_configuration(recorded: Endpoint, directory: Path) -> Endpoint:
    """Return the endpoints that the files in a configuration directory describe; raises OperatorError."""
    root = directory.parents[1]
    front_end = toml_io.load(
        production.locate_configuration(directory, FRONT_END_SERVICE), schema.CryptographyConfiguration
    )
    url = _derive_url(FRONT_END_SERVICE, front_end, recorded.url, root)
    storage = identity = ""
    if presence.exists(file := production.locate_configuration(directory, STORAGE_SERVICE)):
        storage_server = toml_io.load(file, schema.StorageConfiguration)
        storage = _derive_url(STORAGE_SERVICE, storage_server, recorded.storage or url, root)
    file = production.locate_configuration(directory, IDENTITY_SERVICE)
    if presence.exists(file) and not compose.is_unused(IDENTITY_SERVICE):
        identity_server = toml_io.load(file, schema.IdentityConfiguration)
        identity = _derive_url(IDENTITY_SERVICE, identity_server, recorded.identity or url, root)
    ca_bundle = _choose_trust_file(directory, root / front_end.tls_cert.lstrip("/")) if front_end.tls_cert else ""
    return msgspec.structs.replace(
        recorded, url=url, host=front_end.host, storage=storage, identity=identity, ca_bundle=ca_bundle
    )


def read_public_name(data: Path) -> str:
    """Return the name by which clients reach the front end; empty if it is not recorded or cannot be read."""
    try:
        return urlsplit(read_endpoint_file(data).url).hostname or ""
    except OSError, OperatorError:
        return ""


def _choose_trust_file(directory: Path, certificate: Path) -> str:
    """Return the installation's trust file if it covers the front end's certificate, or else that certificate."""
    from keystead.primitives.server_certificates import select_anchors  # noqa: PLC0415 - slow to import

    trust = directory / production.TRUST_FILE.name
    with suppress(OSError):
        if select_anchors(read_certificate_file(trust), read_certificate_file(certificate)):
            return str(trust)
    if certificate == directory / production.CERTIFICATE_FILE.name:
        return str(certificate)
    return choose_ca_bundle(certificate)


def warn_of_uncertain_name(host: str, names: Sequence[str], public_name: str) -> None:
    """Warn if a certificate has a wildcard, and the operator has not said which of its names clients use."""
    wildcards = [name for name in names if name.startswith("*")]
    chosen = listener.choose_public_host_name(host, names, public_name)
    is_certain = listener.is_name_covered(chosen, names) and (chosen == public_name or f"*.{chosen}" not in names)
    if wildcards and not is_certain:
        print_message(
            f"warning: the certificate is for {wildcards[0]}, so {chosen} may be the wrong name for profiles",
            "give the name that clients use with --public-name",
        )


def choose_ca_bundle(certificate: Path | None) -> str:
    """Return the path of a server's certificate if it is self-signed or generated, else an empty string."""
    if certificate is None:
        return ""
    from keystead.primitives.server_certificates import find_anchor  # noqa: PLC0415 - slow to import

    try:
        return str(certificate) if find_anchor(read_certificate_file(certificate)) else ""
    except OSError:
        return ""


def warn_of_unreadable_ca_bundle(certificate: Path | None) -> None:
    """Warn if clients need a server's certificate file, but only Keystead can read its layout."""
    if not choose_ca_bundle(certificate):
        return
    try:
        create_client_context(cafile=str(certificate))
    except OSError:
        print_message(f"warning: AWS clients cannot read {certificate} as AWS_CA_BUNDLE; save it as plain PEM in ASCII")


def _derive_url(
    service: str,
    server: schema.CryptographyConfiguration | schema.StorageConfiguration | schema.IdentityConfiguration,
    recorded_url: str,
    root: Path,
) -> str:
    names: tuple[str, ...] = ()
    recorded_name = urlsplit(recorded_url).hostname or ""  # clients already use it
    if server.tls_cert is not None:
        from keystead.primitives.certificates import read_subject_names  # noqa: PLC0415 - slow to import

        try:
            names = read_subject_names(read_certificate_file(root / server.tls_cert.lstrip("/")))
        except OSError, FormatError:  # such as in a container that does not have the file
            names = (recorded_name,) if recorded_name else ()
    name = listener.choose_public_host_name(server.host, names, recorded_name)
    port = compose.read_published_ports(service).get(server.port, server.port)
    return listener.format_url(name, port, server.tls_cert)


def read_credentials(data: Path) -> RootCredentials | None:
    """Return the root user's access key; None if this directory does not store it.

    That is the case if the data comes from a production host, where only the identity store has the key.
    """
    return (
        _read_json_file(data / CREDENTIALS_FILE, data, RootCredentials)
        if presence.exists(data / CREDENTIALS_FILE)
        else None
    )


def read_chosen_credentials() -> RootCredentials | None:
    """Return the access key that the user chose for ``keystead up --dev``, if any; raises UsageError."""
    text = os.environ.get(CHOSEN_ACCESS_KEY_VARIABLE)
    if text and not re.fullmatch(r"AKIA[A-Z0-9]{16}:[!-~]{16,128}", text):
        raise UsageError(
            f"{CHOSEN_ACCESS_KEY_VARIABLE} is not an access key such as AKIAIOSFODNN7EXAMPLE:SECRET",
            "write AKIA, 16 capital letters or digits, a colon, and a secret of 16 to 128 visible ASCII characters",
        )
    return RootCredentials(*text.split(":", 1)) if text else None


def should_store_credentials(data: Path) -> bool:
    """Return whether the root user's access key should be saved in ``data``. Only ``keystead up`` saves that key."""
    return presence.exists(data / CREDENTIALS_FILE) or is_development_data_directory(data)


def format_hint_to_add_identity_service(data: Path) -> str:
    """Return a hint with the command that requests approval for the identity service's signing key."""
    key = data / f"{locate_operator_key(IDENTITY_SERVICE)}.pub"
    command = format_command(
        "domain", "request", "add-operator", IDENTITY_SERVICE, key, "--permission", "identify", data=data
    )
    return f"have a quorum add its key: {command}; see docs/how-to/identity-service.md"


def is_development_data_directory(data: Path) -> bool:
    """Return whether a data directory is run by ``keystead up`` rather than by a service manager.

    Returns False if the endpoint file is unreadable: under a service manager, the services' Unix users cannot read it.
    """
    # os.access would answer for root while root acts as a service's user.
    try:
        return read_endpoint_file(data).isolation == SHARED_USER_ISOLATION
    except OSError, NotFoundError:
        return False


def suggest_new_access_key(data: Path) -> str:
    """Return a hint on how to get an access key. It is shown if the root user's key is not saved in ``data``."""
    return f"use the one that you have, or make another: {format_command('principal', 'key', 'root', data=data)}"


def build_client_environment(data: Path) -> dict[str, str]:
    """Return the environment variables that point AWS clients at this host; raises OperatorError.

    The root user's access key is omitted if the directory does not store it.
    """
    endpoint, credentials = read_endpoint_file(data), read_credentials(data)
    environment = {
        "AWS_ENDPOINT_URL_KMS": endpoint.url,
        "AWS_ENDPOINT_URL_KEYSTEAD": endpoint.url,
        "AWS_ENDPOINT_URL_RESOURCE_GROUPS_TAGGING_API": endpoint.url,
        # Without an identity service, these point to the front end, whose error explains how to enable one. If they
        # were unset, clients would call AWS.
        "AWS_ENDPOINT_URL_STS": endpoint.identity or endpoint.url,
        "AWS_ENDPOINT_URL_IAM": endpoint.identity or endpoint.url,
        "AWS_DEFAULT_REGION": endpoint.region,
        "AWS_REGION": endpoint.region,
        "AWS_SIGV4A_SIGNING_REGION_SET": endpoint.region,  # boto3 would sign for all regions
    }
    if endpoint.ca_bundle:
        environment["AWS_CA_BUNDLE"] = endpoint.ca_bundle
    if endpoint.storage:
        environment["AWS_ENDPOINT_URL_S3"] = endpoint.storage
    if credentials is not None:
        environment["AWS_ACCESS_KEY_ID"] = credentials.access_key_id
        environment["AWS_SECRET_ACCESS_KEY"] = credentials.secret_access_key
    return environment


def _read_json_file[T: msgspec.Struct](path: Path, data: Path, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(decode_text(path.read_bytes()), type=kind)
    except (msgspec.DecodeError, FormatError) as error:
        raise OperatorError(
            f"{path} is damaged: {error}",
            "restart 'keystead up', which rewrites this file; on a production host, correct the file by hand"
            if kind is Endpoint
            else "restore the file from a backup",
        ) from None
    except FileNotFoundError, NotADirectoryError:
        if presence.exists(data / INSTALLATION_FILE):
            raise NotFoundError(
                f"the installation in {data} has not been started here yet",
                f"start it with {format_command('up')}; for production, see keystead init --help",
            ) from None
        raise build_missing_installation_error(
            data,
            "if the host was lost, see keystead restore --help",
            "for a first installation, see keystead help install",
        ) from None


async def wait_until_healthy(host: str, port: int, *, tls: bool) -> None:
    """Wait until ``GET /healthz`` returns 200."""
    while not await is_healthy(host, port, tls=tls):  # noqa: ASYNC110  # another process: there is no event to wait for
        await asyncio.sleep(READINESS_POLL_INTERVAL_SECONDS)


async def wait_for_identity_service(host: str, port: int, *, tls: bool) -> bool:
    """Wait until the identity service is healthy, and return True.

    Returns False as soon as the service reports that the domain has not authorized its key.
    """
    while True:
        components = await fetch_component_health(host, port, tls=tls)
        if components and (all(components.values()) or not components[DOMAIN_MEMBERSHIP_HEALTH_COMPONENT]):
            return components[DOMAIN_MEMBERSHIP_HEALTH_COMPONENT]
        await asyncio.sleep(READINESS_POLL_INTERVAL_SECONDS)


async def is_healthy(host: str, port: int, *, tls: bool) -> bool:
    """Return whether ``GET /healthz`` returns 200."""
    return (
        await fetch_raw_response(host, port, "/healthz", create_loopback_tls_context() if tls else None)
    ).startswith(b"HTTP/1.1 200 ")


async def fetch_component_health(host: str, port: int, *, tls: bool) -> Mapping[str, bool]:
    """Return the health of each component from ``GET /healthz``; empty without a valid response."""
    raw_response = await fetch_raw_response(host, port, "/healthz", create_loopback_tls_context() if tls else None)
    try:
        return msgspec.json.decode(raw_response.partition(b"\r\n\r\n")[2], type=dict[str, bool])
    except msgspec.DecodeError:
        return {}


async def fetch_raw_response(host: str, port: int, path: str, context: ssl.SSLContext | None) -> bytes:
    """Return the whole HTTP response to a GET request, or no bytes after an error or a timeout."""
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
            reader, writer = await asyncio.open_connection(host, port, ssl=context)
            try:
                writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
                return await reader.read(-1)
            finally:
                writer.close()
    except OSError, TimeoutError:
        return b""


def create_loopback_tls_context() -> ssl.SSLContext:
    """Return a context for this host's own socket, whose certificate is for the public host name and is not checked."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
