"""Waits for a pod's dependencies. Exiting instead would add Kubernetes' back-off of minutes."""

import asyncio
import time
from collections.abc import Callable
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Final

import msgspec

from keystead.errors import PeerUnavailable, RepositoryUnavailable
from keystead.host import service_names
from keystead.host.config import pods, schema
from keystead.host.terminal import print_message
from keystead.persistence.engines.engine import require_migrated_database

_POLL_INTERVAL_SECONDS: Final = 1.0
_REQUEST_TIMEOUT_SECONDS: Final = 5.0
_COORDINATOR_ADDRESS: Final = f"{pods.format_host_name(service_names.COORDINATOR_SERVICE)}:{pods.PROBE_PORT}"


def wait_for[T](subject: str, attempt: Callable[[], T]) -> T:
    """Repeat ``attempt`` until what it needs is available, and print each new reason for waiting."""
    reported = None
    while True:
        try:
            return attempt()
        except (OSError, HTTPException, PeerUnavailable, RepositoryUnavailable) as error:
            if str(error) != reported:
                reported = str(error)
                print_message(f"waiting for {subject}: {reported}")
        time.sleep(_POLL_INTERVAL_SECONDS)


def ask_coordinator_about_contact(host: str, address: str = _COORDINATOR_ADDRESS) -> bool:
    """Return whether the coordinator's pod has ever been connected to this one."""

    def ask() -> bool:
        with closing(HTTPConnection(address, timeout=_REQUEST_TIMEOUT_SECONDS)) as connection:
            connection.request("GET", f"/contacts/{host}")
            response = connection.getresponse()
            answer = response.read(len(b"false"))
        if response.status != HTTPStatus.OK or answer not in {b"true", b"false"}:
            raise PeerUnavailable(f"unexpected response with status {response.status}")
        return answer == b"true"

    return wait_for(f"{address}, which knows whether this pod has run before", ask)


def wait_for_schema(configuration: msgspec.Struct) -> None:
    """Wait for the database's tables, if this service cannot start without them; raises OperatorError."""
    if isinstance(configuration, schema.CryptographyConfiguration | schema.KmipConfiguration):
        url = configuration.regions[0].repository
        wait_for(
            "the database, whose tables the coordinator creates",
            lambda: asyncio.run(require_migrated_database(url)),
        )
