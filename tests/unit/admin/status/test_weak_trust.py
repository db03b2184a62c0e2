"""An upgraded host keeps serving with what it trusts too much, and fails the check."""

from pathlib import Path

import pytest

from keystead.admin.status.weak_trust import find_weak_trust
from keystead.cli.app import run_cli
from keystead.host.terminal import ExitStatus
from keystead.primitives.server_certificates import create_server_certificate


@pytest.fixture
def configuration(tmp_path: Path) -> Path:
    (tmp_path / "etc/keystead").mkdir(parents=True)
    return tmp_path / "etc/keystead"


def list_codes(configuration: Path) -> list[str]:
    return [finding.code for finding in find_weak_trust(configuration)]


def test_a_server_certificate_that_can_sign_is_found(configuration: Path) -> None:
    chain, _ = create_server_certificate(["keys.example"], 1_800_000_000_000)
    (configuration / "tls.pem").write_bytes(chain)
    assert not list_codes(configuration)
    (configuration / "tls.pem").write_bytes(chain[chain.rindex(b"-----BEGIN") :])  # the authority itself serves
    assert list_codes(configuration) == ["production-certificate-authority"]


@pytest.mark.parametrize(
    ("rest", "is_found"),
    [
        ("db.example/keys?sslmode=require", True),
        ("db.example/keys?sslmode=prefer&sslrootcert=/ca.pem", True),
        ("db.example/keys?sslmode=require&sslrootcert=/ca.pem", False),
        ("db.example/keys?sslmode=verify-full", False),
        ("db.example/keys", False),
        ("localhost/keys?sslmode=require", False),
    ],
)
def test_a_database_that_anyone_can_pose_as_is_found(configuration: Path, rest: str, *, is_found: bool) -> None:
    (configuration / "coordinator.toml").write_text(f'repository = "postgresql://keystead@{rest}"\n')
    assert list_codes(configuration) == ["production-database-verification"] * is_found


def test_keys_are_not_moved_to_such_a_database(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    url = "postgresql://keystead@db.example/keys?sslmode=require"
    assert run_cli(["repository", "move", url, "--data", str(tmp_path)]) == ExitStatus.USAGE
    assert "sslmode=verify-full" in capsys.readouterr().err
