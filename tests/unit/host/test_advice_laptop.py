"""On a computer without an installation, a command that needs the host says so."""

import pytest

from keystead.cli.app import run_cli
from keystead.host.terminal import ExitStatus


@pytest.mark.parametrize(
    ("command", "alternative"),
    [
        ("status", "keystead restore --help"),
        ("env", "keystead help install"),
        ("principal list", ""),
        ("access who payroll", ""),
        ("access list", "--iam"),
        ("audit show", "--trail"),
        ("backup --to file", ""),
        ("backup now", ""),
        ("repository losses", ""),
        ("domain show", "--domain-directory"),
        ("rotation begin", "--via"),
        ("shred finish", "--via"),
        ("upgrade status", ""),
    ],
)
def test_the_advice_leads_to_the_host_and_not_to_a_new_installation(
    tmp_path, monkeypatch, capsys, command, alternative
):
    monkeypatch.chdir(tmp_path)
    assert run_cli([*command.split(), "--data", "keystead-data"]) == ExitStatus.NOT_FOUND
    printed = capsys.readouterr().err
    assert "needs the files of a Keystead host" in printed
    assert alternative in printed
    assert "keystead up" not in printed
    assert ("--via" in printed) == (alternative == "--via")
