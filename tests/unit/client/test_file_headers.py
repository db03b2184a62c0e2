"""The names that ``keystead inspect --outdated`` prints can go to another program."""

import json
import os
from contextlib import nullcontext

import pytest

from keystead.cli.app import run_cli
from keystead.client import file_headers, messages

LATIN_NAME = os.fsdecode(b"notes-\xf6.enc")


@pytest.fixture(autouse=True)
def outdated_files(tmp_path, monkeypatch):
    """Let every file in the working directory be under the first of two versions."""
    header = messages.Header(["key"], [], {}, key_versions={"key": 1})
    monkeypatch.setattr(file_headers.FileSearch, "_read_header", lambda *_: header)
    monkeypatch.setattr(file_headers, "connect", lambda _: nullcontext())
    monkeypatch.setattr(file_headers, "_fetch_versions", lambda *_: {"key": 2})
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("name", ["Screenshot 9.41.00\u202fAM.png.enc", "会議\u3000資料.enc"])
def test_typographic_spaces_stay(tmp_path, capsys, name):
    (tmp_path / name).touch()
    assert run_cli(["inspect", "--outdated", "."]) == 0
    assert capsys.readouterr().out == f"./{name}\n"


@pytest.mark.parametrize("name", [LATIN_NAME, "two\nlines\x1b[2J"])
def test_a_name_that_must_be_escaped_is_exact_in_json(tmp_path, capsys, name):
    (tmp_path / name).touch()
    assert run_cli(["inspect", "--outdated", "."]) == 0
    printed = capsys.readouterr()
    assert printed.out.removesuffix("\n").isprintable()
    assert "printed with escapes" in printed.err
    assert run_cli(["inspect", "--outdated", "--json", "."]) == 0
    assert json.loads(capsys.readouterr().out)["outdated"] == [f"./{name}"]
