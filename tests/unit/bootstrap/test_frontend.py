"""Errors of a front end that cannot start."""

import asyncio
from pathlib import Path
from typing import Any

import msgspec
import pytest

from keystead.bootstrap.frontend import serve
from keystead.errors import OperatorError
from keystead.host.config.schema import CryptographyConfiguration
from keystead.host.config.toml_io import dump
from keystead.persistence.engines.engine import require_supported_database_schema
from keystead.persistence.engines.sqlite import connect_to_write, upgrade
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from tests.unit.bootstrap.region_configuration import make_region_configuration


@pytest.fixture
def configuration(tmp_path: Path) -> CryptographyConfiguration:
    """Return a configuration of which only the operator key exists."""
    key = tmp_path / "operator_key"
    key.write_bytes(OperatorKey.generate(SystemRandomness(), "front end").dump())
    return CryptographyConfiguration(
        operator_key=str(key),
        regions=[make_region_configuration(tmp_path)],
        authentication="unix:authentication.sock",
    )


PROBLEMS: dict[str, tuple[dict[str, Any], str]] = {
    "plain HTTP for other hosts": ({"host": "0.0.0.0"}, "0.0.0.0 can be reached from other hosts"),  # noqa: S104
    "a certificate without a key": ({"tls_cert": "certificate.pem"}, "TLS needs a certificate and its key"),
    "a key without a certificate": ({"tls_key": "key.pem"}, "TLS needs a certificate and its key"),
    "a certificate that is not there": (
        {"tls_cert": "certificate.pem", "tls_key": "key.pem"},
        "cannot use the certificate certificate.pem",
    ),
    "a quota of a name that is none": ({"request_quotas": {"Encrypt": 5.0}}, "there is no request quota Encrypt"),
    "negative front ends": ({"front_ends": -1}, "Expected `int` >= 0"),
    "no key for any account": ({"most_keys": 0}, "Expected `int` >= 1"),
    "no operator key": ({"operator_key": "nowhere"}, "cannot read the operator key nowhere"),
    "an operator key that is none": ({"operator_key": "/dev/null"}, "/dev/null is not an OpenSSH Ed25519 private key"),
    "a domain id that is none": (
        {"regions": [make_region_configuration(Path("/"), domain="my domain")]},
        "'my domain' is not a domain id",
    ),
    "no region": ({"regions": []}, "'regions' is empty"),
    "a domain directory without a domain": ({}, "valid chain of tokens for the domain: there is no genesis"),
}


@pytest.mark.parametrize(("change", "problem"), PROBLEMS.values(), ids=PROBLEMS.keys())
def test_configuration_errors_are_reported(
    tmp_path: Path, configuration: CryptographyConfiguration, change: dict[str, Any], problem: str
) -> None:
    """The error says what to do next, and no socket is bound."""
    path = tmp_path / "cryptography.toml"
    path.write_text(dump(msgspec.structs.replace(configuration, **change)))
    with pytest.raises(OperatorError, match=problem):
        serve(path)


def test_a_repository_that_a_newer_version_upgraded_is_refused(tmp_path: Path) -> None:
    """Its records may have formats that this version does not know."""
    path = tmp_path / "repository.sqlite"
    upgrade(path)
    connect_to_write(path).execute("UPDATE alembic_version SET version_num = '9999'")
    with pytest.raises(OperatorError, match="install a newer version"):
        asyncio.run(require_supported_database_schema(str(path)))
