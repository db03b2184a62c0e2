"""The operator's computer does only what the command line asks for, whatever a pod answers."""

from pathlib import Path

import pytest

from keystead.admin.cluster.remote_command import PostRequest, require_lookup, save_files
from keystead.errors import ForbiddenError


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


def test_only_lookups_are_carried_to_a_front_end() -> None:
    require_lookup(PostRequest({"X-Amz-Target": "TrentService.DescribeKey"}, b"{}"))
    with pytest.raises(ForbiddenError):
        require_lookup(PostRequest({"x-amz-target": "TrentService.Decrypt"}, b"{}"))
