"""Hints name packages that exist, and what is missing is told where it is seen."""

import sys
from pathlib import Path

import pytest

from keystead.host.optional_packages import format_install_command
from keystead.host.traces import check_tracing_packages_installed

TRACING_ENVIRONMENT = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318"}


def test_a_hint_never_names_keystead_with_an_extra(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An index may have a stranger's package of that name."""
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    (tmp_path / ".venv").mkdir()
    assert format_install_command("hsm", "python-pkcs11").endswith("-m pip install python-pkcs11")
    (tmp_path / "requirements").mkdir()
    (tmp_path / "requirements" / "hsm.lock").touch()
    assert format_install_command("hsm", "python-pkcs11").endswith(
        f"--require-hashes -r {tmp_path}/requirements/hsm.lock"
    )
    source = Path(__file__).parents[3] / "src"
    assert [path for path in source.rglob("*.py") if "install keystead[" in path.read_text()] == []


@pytest.mark.parametrize(
    ("files", "start"),
    [
        ({"pyvenv.cfg": "home = /usr/bin\n"}, "PYTHON -P -m pip install"),
        ({"pyvenv.cfg": "home = /usr/bin\nuv = 0.9.0\n"}, "uv pip install --python PYTHON"),
        ({"pyvenv.cfg": "uv = 0.9.0\n", "pipx_metadata.json": "{}"}, "pipx inject keystead-2"),
    ],
    ids=["pip", "uv", "pipx with a suffix"],
)
def test_a_hint_uses_the_installer_of_the_environment(tmp_path, monkeypatch, files, start) -> None:
    environment = tmp_path / "keystead-2"
    environment.mkdir()
    for name, text in files.items():
        (environment / name).write_text(text)
    monkeypatch.setattr(sys, "prefix", str(environment))
    monkeypatch.setattr(sys, "executable", "PYTHON")
    assert format_install_command("hsm", "python-pkcs11") == f"{start} python-pkcs11"


def test_traces_that_cannot_be_sent_are_reported_at_startup(monkeypatch: pytest.MonkeyPatch) -> None:
    assert check_tracing_packages_installed(TRACING_ENVIRONMENT) == ""
    for name in ("opentelemetry.sdk", "opentelemetry"):
        monkeypatch.setitem(sys.modules, name, None)
        assert "OpenTelemetry is not installed: run" in check_tracing_packages_installed(TRACING_ENVIRONMENT)
        assert check_tracing_packages_installed({}) == ""
