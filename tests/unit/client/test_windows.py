"""The wildcards that cmd and PowerShell leave to the program."""

import errno
from pathlib import Path
from types import SimpleNamespace

import pytest

from keystead.client import windows


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.setattr(windows, "sys", SimpleNamespace(platform="win32"))
    monkeypatch.chdir(tmp_path)
    for name in ("in/east/[1].enc", "in/west/.a.enc", "in/note"):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).touch()


@pytest.mark.parametrize(
    ("pattern", "expanded"),
    [
        ("in/*/*.enc", ["in/east/[1].enc", "in/west/.a.enc"]),
        ("i?/east/[1]*", ["in/east/[1].enc"]),
        ("in/*st/.", ["in/east/.", "in/west/."]),
        ("in/*/", ["in/east/", "in/west/"]),
        ("absent/*", ["absent/*"]),
    ],
)
def test_a_pattern_stands_for_its_matches(pattern, expanded):
    assert windows.expand_wildcards([pattern]) == expanded


def test_a_directory_that_cannot_be_listed_is_not_taken_for_empty(monkeypatch):
    def fail(path):
        raise OSError(errno.EIO, "Input/output error", str(path))

    monkeypatch.setattr(Path, "iterdir", fail)
    with pytest.raises(OSError, match="Input/output"):
        windows.expand_wildcards(["in/*"])
