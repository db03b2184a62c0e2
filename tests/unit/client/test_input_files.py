"""The advised ``--exclude`` leaves out the file that it is printed for, and no other."""

import os
import shlex
from pathlib import Path

import pytest

from keystead.client.input_files import Exclusions, PathSearch, format_exclusion


@pytest.mark.parametrize("name", ["current", "it's [1]*", "new\nline", os.fsdecode(b"latin-\xe9")])
@pytest.mark.parametrize("top", [".", "./", "../site", "../site/."])
def test_the_advised_exclusion_can_be_typed_and_spares_a_namesake(tmp_path, monkeypatch, top, name):
    (tmp_path / "site/app").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "site")
    Path("app", name).touch()
    Path(name).symlink_to("missing")
    ((link, _),) = PathSearch([top], Exclusions([])).failures
    _, pattern = shlex.split(format_exclusion(link))
    assert pattern.isprintable()
    search = PathSearch([top], Exclusions([pattern]))
    assert (search.excluded, [file.relative_name for file in search.files]) == ([link], [f"app/{name}"])
