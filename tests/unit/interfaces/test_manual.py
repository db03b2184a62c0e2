"""The pages that messages cite can be read wherever Keystead is installed."""

import re
import shlex
from pathlib import Path
from unittest.mock import Mock

import pytest

from keystead.cli.app import run_cli
from keystead.errors import UsageError
from keystead.host import manual, terminal
from keystead.host.terminal import ExitStatus
from keystead.output.pages import print_page

ROOT = Path(__file__).parents[3]


def test_an_installed_program_prints_every_page_that_its_source_cites(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    monkeypatch.setattr(manual, "_PACKAGE_DIRECTORY", tmp_path)
    hints = manual.list_reading_hints(*(path.read_text() for path in (ROOT / "src").rglob("*.py")))
    assert hints
    for hint in hints:
        page = hint.split()[-1]
        assert manual.read_page(page) == (ROOT / page).read_text()

    assert run_cli(["help", "nowhere.md"]) == ExitStatus.NOT_FOUND
    (advised,) = re.findall(r"list the guides: keystead (.*)", capsys.readouterr().err)
    assert run_cli(shlex.split(advised)) == ExitStatus.DONE
    assert capsys.readouterr().out.strip().startswith("How-to")


@pytest.mark.parametrize("name", ["kmip.md", "../../README.md", "/etc/passwd.md", "ls.md"])
def test_a_name_must_identify_one_page_of_the_manual(name: str) -> None:
    assert run_cli(["help", name]) == ExitStatus.NOT_FOUND


def test_an_error_of_an_installed_program_says_how_to_read_its_page(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(manual, "_PACKAGE_DIRECTORY", ROOT)
    monkeypatch.setattr("keystead.cli.app.build_cli", Mock(side_effect=UsageError("no", "see docs/how-to/upgrade.md")))
    assert run_cli(["up"]) == ExitStatus.USAGE
    assert capsys.readouterr().err.endswith("to read it: keystead help docs/how-to/upgrade.md\n")


@pytest.mark.parametrize("show", [terminal.print_message, terminal.try_print_message])
def test_a_warning_of_an_installed_program_says_how_to_read_its_page(show, monkeypatch, capfd):
    monkeypatch.setattr(manual, "_PACKAGE_DIRECTORY", ROOT)
    show("objects are not in a backup; see docs/how-to/store-objects.md")
    assert capfd.readouterr().err.endswith("to read it: keystead help docs/how-to/store-objects.md\n")


@pytest.mark.parametrize(
    ("name", "expected"),
    [("production", "Set up a production host"), ("how-to/upgrade", "Upgrade and downgrade"), ("upgrade", "Usage:")],
)
def test_a_page_needs_no_suffix_unless_a_command_has_its_name(
    name: str, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_cli(["help", name]) == ExitStatus.DONE
    assert expected in capsys.readouterr().out


def test_a_page_can_be_named_with_the_section_that_a_message_cites(capsys):
    assert run_cli(["help", "docs/how-to/audit-trail.md#copy-the-audit-files-yourself"]) == ExitStatus.DONE
    assert "Copy the audit files yourself" in capsys.readouterr().out


def test_a_relayed_message_gets_no_second_hint(monkeypatch):
    monkeypatch.setattr(manual, "_PACKAGE_DIRECTORY", ROOT)
    (hint,) = manual.list_reading_hints("see docs/how-to/tls.md")
    assert manual.list_reading_hints("host-b: see docs/how-to/tls.md", hint) == []


def test_a_page_is_rendered_and_its_commands_can_be_copied(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    command = "keystead up --host 0.0.0.0 --tls-cert server.pem --tls-key server.key"
    print_page(f"# TLS\n\n<!-- generated -->\n\nSee **[restore](restore.md)**:\n\n```sh\n{command}\n```\n")
    assert [line.strip() for line in capsys.readouterr().out.splitlines() if line] == [
        "TLS",
        "See restore (restore.md):",
        command,
    ]
