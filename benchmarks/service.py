"""A whole Keystead in a temporary directory, and a signer for it."""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import psutil

from benchmarks.client import send_requests
from benchmarks.signed import Signer
from keystead.primitives.server_certificates import create_server_certificate
from tests.acceptance.service import Service, running_keystead

SERVICES_BY_LABEL: Final = {
    "front end": "cryptography",
    "authentication": "authentication",
    "module 1": "module-1",
    "module 2": "module-2",
    "coordinator": "coordinator",
    "supervisor": "supervise",
}
"""The names that ``keystead up`` gives its processes, by the label in the results."""
_KEY_QUOTA: Final = 10_000_000
"""Higher than the default quota, which ``--keys`` may exceed."""


@contextmanager
def create_certificate() -> Iterator[list[Path]]:
    """Yield the files of a self-signed TLS certificate and its key, which exist for the duration of the block."""
    with TemporaryDirectory(prefix="certificate-") as folder:
        files = [Path(folder) / name for name in ("certificate", "key")]
        for file, content in zip(
            files, create_server_certificate(["localhost"], time.time_ns() // 1_000_000), strict=True
        ):
            file.write_bytes(content)
        yield files


@contextmanager
def run_temporary_keystead(
    *arguments: str, environment: Mapping[str, str] | None = None, certificate: Sequence[Path] = ()
) -> Iterator[Service]:
    """Run ``keystead up`` in an empty directory for the duration of the block, with TLS if it has a certificate."""
    if certificate:
        arguments += ("--tls-cert", str(certificate[0]), "--tls-key", str(certificate[1]))
    if "--most-keys" not in arguments:
        arguments += ("--most-keys", str(_KEY_QUOTA))
    with (
        TemporaryDirectory(prefix="keystead-") as folder,
        running_keystead(Path(folder) / "data", *arguments, environment=environment) as service,
    ):
        yield service


def make_root_signer(service: Service) -> Signer:
    """Return a signer for the root user."""
    environment = service.environment
    return Signer(
        endpoint=service.endpoint,
        region=environment["AWS_DEFAULT_REGION"],
        access_key_id=environment["AWS_ACCESS_KEY_ID"],
        secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
    )


def create_key(signer: Signer, **members: str) -> str:
    """Create a key and return its id."""
    (created,) = send_requests(signer.port, signer.sign_requests("CreateKey", [members]), tls=signer.tls)
    key_id: str = created["KeyMetadata"]["KeyId"]
    return key_id


def find_processes(service: Service) -> dict[str, psutil.Process]:
    """Return the services' processes by their labels."""
    return {name: service.find_process(role) for name, role in SERVICES_BY_LABEL.items()}
