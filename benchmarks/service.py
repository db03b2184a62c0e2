"""A whole Keystead in a temporary directory, and a signer for it."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import psutil

from benchmarks.client import answers
from benchmarks.signed import Signer
from tests.acceptance.service import Service, running

ROLES: Final = {
    "front end": "cryptography",
    "authentication": "authentication",
    "module 1": "module-1",
    "module 2": "module-2",
    "coordinator": "coordinator",
    "supervisor": "supervise",
}
"""The names that ``keystead up`` gives its processes, by the label in the results."""
_MOST_KEYS: Final = 10_000_000
"""Higher than the default quota, which ``--keys`` may exceed."""


@contextmanager
def started(*arguments: str, environment: Mapping[str, str] | None = None) -> Iterator[Service]:
    """Run ``keystead up`` in an empty directory for the duration of the block."""
    with (
        TemporaryDirectory(prefix="keystead-") as folder,
        running(Path(folder) / "data", "--most-keys", str(_MOST_KEYS), *arguments, environment=environment) as service,
    ):
        yield service


def signer(service: Service) -> Signer:
    """Return a signer for the root user."""
    environment = service.environment
    return Signer(
        endpoint=service.endpoint,
        region=environment["AWS_DEFAULT_REGION"],
        access_key_id=environment["AWS_ACCESS_KEY_ID"],
        secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
    )


def new_key(signer: Signer, **members: str) -> str:
    """Create a key and return its id."""
    (created,) = answers(signer.port, signer.signed("CreateKey", [members]), tls=signer.tls)
    key_id: str = created["KeyMetadata"]["KeyId"]
    return key_id


def processes(service: Service) -> dict[str, psutil.Process]:
    """Return the services' processes by their labels."""
    return {name: service.role(role) for name, role in ROLES.items()}
