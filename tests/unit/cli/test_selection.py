"""The command line detects the layout of the installation that it selects."""

from pathlib import Path

import pytest

from keystead.admin.common import systemd_units
from keystead.cli import selection
from keystead.cli.command_line import parse_command_line
from keystead.host.advice import get_layout, select_installation
from tests.unit.interfaces.commands import COMMANDS_BY_PATH

FRONT_END = "/etc/keystead/cryptography.toml"


@pytest.mark.parametrize(
    ("command", "files", "layout"),
    [
        ("status", [], "up"),
        ("status --data /var/lib/keystead", [], "up"),
        ("status --data other", [FRONT_END, "units"], "up"),
        ("status", [FRONT_END, "units", "keystead-data"], "up"),
        ("status", [FRONT_END, "units"], "systemd"),
        ("host cores 2", [FRONT_END, "units", "keystead-data"], "systemd"),
        ("status --data /image/var/lib/keystead", [f"/image{FRONT_END}"], "systemd"),
        ("status --data /var/lib/keystead", [FRONT_END], "compose"),
        ("restore --data /var/lib/keystead/incoming", ["/operator"], "compose"),
        ("status --data /run/keystead/data", ["/etc/keystead/role.toml"], "kubernetes"),
    ],
)
def test_the_layout_is_that_of_the_selected_installation(command, files, layout, monkeypatch):
    monkeypatch.delenv("KEYSTEAD_DATA", raising=False)
    monkeypatch.setattr(selection.os.path, "lexists", lambda path: Path(path) in map(Path, files))
    monkeypatch.setattr(selection.os.path, "ismount", lambda path: path in files)
    monkeypatch.setattr(systemd_units, "are_units_installed", lambda: "units" in files)
    with select_installation(selection.read_selection(parse_command_line(COMMANDS_BY_PATH[()], command.split()))):
        assert get_layout().name == layout
