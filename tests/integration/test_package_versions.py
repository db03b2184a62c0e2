"""Keystead with the oldest and the newest packages that pyproject.toml allows. All other tests use the locked ones."""

import os
import site
import subprocess
import sys
import tomllib
import venv
from pathlib import Path

import pytest
from packaging.requirements import Requirement

ROOT = Path(__file__).parents[2]
TESTS = (
    "acceptance/clients/test_encryption_sdk.py",
    "acceptance/deployment/test_monitoring.py",
    "acceptance/storage/test_storage_service.py",
    "unit/client/test_http_session.py",
    "unit/client/test_kms_client.py",
    "unit/client/test_reencryption.py",
    "unit/core/test_encoding_documents.py",
    "unit/host/test_listener_tls.py",
    "unit/output",
    "unit/persistence/engines/test_postgresql_options.py",
    "unit/persistence/engines/test_postgresql_password.py",
    "unit/primitives/test_self_test.py",
    "unit/services/frontend/test_tracing.py",
    "unit/services/key_stores/test_hsm.py",
    "unit/transport/http/test_server.py",
    "vectors",
)
"""Together, these start a whole installation and use every dependency."""


def list_requirements() -> list[Requirement]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    groups = [project["dependencies"], *project["optional-dependencies"].values()]
    return [Requirement(line) for group in groups for line in group]


def find_lower_bound(requirement: Requirement) -> str | None:
    return next((bound.version for bound in requirement.specifier if bound.operator in {">=", "=="}), None)


def test_every_dependency_has_a_lower_bound() -> None:
    assert [requirement.name for requirement in list_requirements() if not find_lower_bound(requirement)] == []


@pytest.mark.soak
@pytest.mark.timeout(1_200)
def test_the_oldest_packages_work(tmp_path: Path) -> None:
    requirements = list_requirements()
    for requirement in requirements:
        requirement.specifier &= f"=={find_lower_bound(requirement)}"
    run_tests_with(requirements, tmp_path)


@pytest.mark.soak
@pytest.mark.timeout(1_200)
def test_the_newest_packages_work(tmp_path: Path) -> None:
    run_tests_with(list_requirements(), tmp_path)


def run_tests_with(requirements: list[Requirement], directory: Path) -> None:
    venv.create(directory, symlinks=True)
    python = directory / "bin/python"
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", "--only-binary=:all:"]
    subprocess.run([*install, "--editable", ROOT, *map(str, requirements)], check=True)
    # The test tools come from this environment, which Python searches last.
    (packages,) = directory.glob("lib/python*/site-packages")
    (packages / "test-tools.pth").write_text(site.getsitepackages()[0])
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KEYSTEAD_SOAK")}
    command = [python, "-m", "pytest", "-q", "--durations=5", "-m", "not soak", *(f"tests/{path}" for path in TESTS)]
    subprocess.run(command, cwd=ROOT, env=environment, check=True)
