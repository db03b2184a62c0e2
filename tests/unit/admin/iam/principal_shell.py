"""Runs ``keystead principal`` on a data directory without a running service."""

import json
from pathlib import Path
from typing import Any

import pytest

from keystead.cli.app import run_cli
from keystead.host.endpoint import RootCredentials, write_credentials
from keystead.host.terminal import ExitStatus
from keystead.identifiers import AccountId
from tests.simulators.identity_trail import initialize_authentication

ACCOUNT = AccountId("123456789012")


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return a data directory after a first start."""
    write_credentials(tmp_path, RootCredentials(*initialize_authentication(tmp_path, ACCOUNT)))
    return tmp_path


class Shell:
    """Runs ``keystead principal`` commands."""

    def __init__(self, data: Path, printed: pytest.CaptureFixture[str]) -> None:
        self._data = data
        self._printed = printed

    def run_for_exit_status(self, *arguments: str) -> int:
        """Return the exit status of a command."""
        return run_cli(["principal", *arguments, "--data", str(self._data)])

    def run_for_json(self, *arguments: str) -> Any:
        """Return the JSON output of a command."""
        self._printed.readouterr()
        assert self.run_for_exit_status(*arguments, "--json") == ExitStatus.DONE
        return json.loads(self._printed.readouterr().out)


@pytest.fixture
def shell(data: Path, capsys: pytest.CaptureFixture[str]) -> Shell:
    """Return a shell for the data directory."""
    return Shell(data, capsys)
