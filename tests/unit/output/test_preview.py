"""The program, the table of features and the guides agree on what is a preview."""

import re

import pytest

from keystead.cli.app import run_cli
from keystead.output.preview import Preview, announce_preview
from tests.acceptance.service import REPOSITORY

TABLE = REPOSITORY / "docs/reference/compatibility.md"
PREVIEW_ROWS = re.findall(r"^\| \[(.+?)\]\((.+?)\).* \| Preview\b", TABLE.read_text(), re.MULTILINE)


def test_the_table_of_features_has_the_previews_of_the_program():
    assert sorted(name.lower() for name, _ in PREVIEW_ROWS) == sorted(feature.lower() for feature in Preview)


@pytest.mark.parametrize("guide", [guide for _, guide in PREVIEW_ROWS])
def test_the_guide_to_a_preview_says_so_in_its_first_lines(guide):
    """Those of the page, or of the section that the link names."""
    page, _, anchor = guide.partition("#")
    lines = (TABLE.parent / page).read_text().splitlines()
    start = [line.lstrip("# ").lower().replace(" ", "-") for line in lines].index(anchor) if anchor else 0
    first_lines = lines[:6] + lines[start : start + 6]
    assert "[preview]" in " ".join(first_lines)


def test_an_announcement_is_one_line_on_standard_error_with_a_command_that_works(capsys):
    announce_preview(Preview.HSMS)
    printed = capsys.readouterr()
    (line,) = printed.err.splitlines()
    assert printed.out == ""
    assert run_cli(re.search("'keystead (.+)'", line)[1].split()) == 0
    assert "Known issues" in capsys.readouterr().out


def test_only_the_first_client_model_announces_shredding_rules(tmp_path, capsys):
    assert run_cli(["client-model", "--directory", str(tmp_path)]) == 0
    assert "shredding rules are a preview" in capsys.readouterr().err
    assert run_cli(["client-model", "--directory", str(tmp_path)]) == 0
    assert "a preview" not in capsys.readouterr().err
