"""Every command that the documentation has people type exists, with the options and arguments that it shows."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from keystead.host.endpoint import format_hint_to_add_identity_service
from keystead.output.formatting import format_command as printed_command
from tests.unit.interfaces.commands import find_usage_error

ROOT = Path(__file__).parents[2]
DIRECTORIES = [ROOT / "docs" / name for name in ("how-to", "tutorial")]
PAGES = [
    ROOT / "README.md",
    ROOT / "docs/reference/breaking-changes.md",
    *sorted(path for folder in DIRECTORIES for path in folder.glob("*.md")),
]
COMMAND_PATTERN = re.compile(r"^(?: {4,}|\$ )(?:runuser .* -- |\S*/)?keystead ((?!= )(?:.*\\\n)*.+)$", re.MULTILINE)
SUBSTITUTION_PATTERN = re.compile(r"\$\([^)]*\)")
COMMAND_TERMINATORS = frozenset({"&&", "|", ";", "&", ">", "2>&1", "<", "#", "...", "||"})


def extract_commands(page: Path) -> Iterator[list[str]]:
    """Yield the arguments of each command on a page, up to what only the shell sees."""
    for found in COMMAND_PATTERN.finditer(page.read_text()):
        words = shlex.split(SUBSTITUTION_PATTERN.sub("X", found[1].replace("\\\n", " ")))
        yield words[: next((place for place, word in enumerate(words) if word in COMMAND_TERMINATORS), len(words))]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_every_documented_command_parses(page: Path) -> None:
    """An option that was renamed, or an argument that is missing, fails here."""
    assert {shlex.join(one): told for one in extract_commands(page) if (told := find_usage_error(one))} == {}


@pytest.mark.parametrize(
    "printed",
    [
        printed_command("domain", "request", "remove-host", "--lost", "host-b", data=Path("data")),
        printed_command("domain", "status", data=Path("data")),
        re.findall("keystead [^;]*", format_hint_to_add_identity_service(Path("data")))[0],
    ],
)
def test_a_printed_command_has_its_data_directory_option_in_a_valid_position(printed: str) -> None:
    assert "--data data" in printed
    assert not find_usage_error(shlex.split(printed)[1:])


def test_every_command_that_the_compliance_page_names_as_evidence_parses() -> None:
    page = (ROOT / "docs" / "explanation" / "compliance.md").read_text()
    commands = re.findall(r"`keystead ([^`]+)`", page)
    assert commands
    assert {command: error for command in commands if (error := find_usage_error(command.split()))} == {}


def test_a_wrong_command_is_noticed() -> None:
    """Whether its name, an option or the number of arguments is wrong."""
    assert not find_usage_error(["host", "invite", "invitation.json"])
    for wrong in ("host invitation", "host invite i.json --adress a", "host invite", "domain request remove-host"):
        assert find_usage_error(wrong.split())
