"""Startup steps for services that terminate TLS themselves, such as KMIP. Imported only if one is enabled."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.errors import PeerUnavailable
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.config.service_table import SERVICES, TLS_CERTIFICATE_FILE, TLS_KEY_FILE
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.host.endpoint import READINESS_POLL_INTERVAL_SECONDS
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import try_print_message
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.server_certificates import create_server_certificate
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork


def ensure_server_certificate(directory: Path, names: Sequence[str]) -> bytes:
    """Return the generated certificate in the service's directory, and create it if it is missing.

    Clients pin it, so it is stored where backups include it, and is never replaced automatically.
    """
    disk = HostDisk(directory)
    certificate = disk.read(TLS_CERTIFICATE_FILE)
    if certificate is None:
        certificate, key = create_server_certificate(names, HostClock().now())
        disk.write(TLS_KEY_FILE, key)
        disk.write(TLS_CERTIFICATE_FILE, certificate)  # last: it marks the pair as complete
    return certificate


async def wait_for_tls_server(name: str, data: Path, domain: str) -> None:
    """Wait until a service that serves TLS is ready.

    The service cannot become ready until a quorum has authorized its signing key. If that has not happened yet, print
    the command that requests it, and return at once.
    """
    key = data / service_names.locate_operator_key(name)
    state = DomainDirectory(HostDisk(data / DOMAIN_DIRECTORY, public=True), DomainId(bytes.fromhex(domain))).state
    if state.find_operator(load_operator_identity(str(key)).operator) is None:
        request = ("add-operator", name, f"{key}.pub", "--permission", SERVICES[name].permission)
        try_print_message(
            f"the domain does not list the service {name}",
            f"have a quorum add its key: {format_command('domain', 'request', *request, data=data)}; "
            "see docs/how-to/operators-and-quorums.md",
        )
        return
    address = service_names.format_monitoring_address(name)
    while True:
        with suppress(PeerUnavailable):
            if not (await read_report(UnixNetwork(), address)).problem:
                return
        await asyncio.sleep(READINESS_POLL_INTERVAL_SECONDS)
