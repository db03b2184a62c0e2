"""Adds KMIP clients to an installation that runs with ``KMIP_OPTIONS``, as the fixture ``kmip_service`` does."""

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from cryptography import x509

from tests.acceptance.probes import wait_until
from tests.acceptance.service import Service, run_keystead_command
from tests.acceptance.service_processes import find_free_port
from tests.certificates import create_localhost_certificate
from tests.cluster.control_plane import run_background_process

KMIP_OPTIONS = ("--kmip", "--kmip-port", "0")
CREATE_CERTIFICATE_COMMAND = (
    "openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=nas -keyout nas.key -out nas.pem"
)
"""How the guide creates the certificate of a client that has its own key."""


class KmipClientFiles(NamedTuple):
    """What ``keystead kmip add-client`` has printed and written."""

    host: str
    port: int
    certificate: Path
    key: Path
    authority: Path
    arn: str
    fingerprint: str


def add_client(service: Service, name: str, directory: Path, *options: str, command="add-client") -> KmipClientFiles:
    """Add a client, or with the command ``renew`` a further certificate. The name must be new to the installation."""
    result = run_keystead_command(
        "kmip", command, name, "--output", str(directory), "--data", str(service.data), "--json", *options
    )
    assert result.returncode == 0, result.stderr
    report = json.loads(result.stdout)
    paths = (directory / file for file in ("client.pem", "client.key", "ca.pem"))
    return KmipClientFiles(report["host"], report["port"], *paths, report["arn"], report["fingerprint"])


@contextmanager
def run_pykmip_server(directory: Path, client: KmipClientFiles, python: Path) -> Iterator[KmipClientFiles]:
    """Run a PyKMIP server that accepts this client, and yield the client's settings for it."""
    directory.mkdir()
    certificate, _ = create_localhost_certificate(directory, x509.IPAddress(ip_address("127.0.0.1")))
    port, program = find_free_port(), Path(__file__).parents[1] / "clients" / "pykmip_server.py"

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with run_background_process(directory / "output.log", python, program, directory, str(port), client.certificate):
        wait_until(is_listening)
        yield client._replace(host="127.0.0.1", port=port, authority=certificate)
