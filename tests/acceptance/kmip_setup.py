"""Adds KMIP clients to an installation that runs with ``KMIP_OPTIONS``, as the fixture ``kmip_service`` does."""

import json
from pathlib import Path
from typing import NamedTuple

from tests.acceptance.service import Service, run_keystead_command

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
