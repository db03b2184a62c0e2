"""The operator's computer does only what the command line asks for, whatever a pod answers."""

import shlex
from pathlib import Path

import pytest

from keystead.admin.cluster.remote_command import PostRequest, require_lookup, save_files
from keystead.cli.command_line import parse_command_line
from keystead.errors import ForbiddenError
from keystead.host.commands.row import Kubernetes
from keystead.host.commands.table import COMMANDS
from tests.acceptance.namespace_tour import STEPS
from tests.unit.interfaces.commands import COMMANDS_BY_PATH


@pytest.mark.parametrize("name", [".profile", "conftest.py", "../app.profile", "out/../x.pem", "out/run.sh"])
@pytest.mark.parametrize("output", [None, "out"])
def test_an_unexpected_file_is_not_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, output: str | None
) -> None:
    home = tmp_path / "home"
    home.mkdir()
    monkeypatch.chdir(home)
    with pytest.raises(ForbiddenError, match="tried to write"):
        save_files({f"{home}/{name}": b"planted"}, home / output if output else None)
    assert list(tmp_path.rglob("*")) == [home]


def test_the_tour_has_every_command_that_works_with_a_namespace() -> None:
    toured = {parse_command_line(COMMANDS_BY_PATH[()], shlex.split(step.line)).name for step in STEPS}
    assert toured == {name for name, row in COMMANDS.items() if row.kubernetes is not Kubernetes.NO_CLUSTER}


def test_only_lookups_are_carried_to_a_front_end() -> None:
    require_lookup(PostRequest({"X-Amz-Target": "TrentService.DescribeKey"}, b"{}"))
    require_lookup(PostRequest({"X-Amz-Target": "Keystead.SearchKeys"}, b"{}"))
    with pytest.raises(ForbiddenError):
        require_lookup(PostRequest({"x-amz-target": "TrentService.Decrypt"}, b"{}"))
