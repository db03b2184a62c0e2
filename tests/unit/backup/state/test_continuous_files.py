"""The state files in the coordinator's directory."""

import pytest

from keystead.backup.state.continuous_files import read_drills, write_state_file
from keystead.backup.state.state_files import DRILLS_FILE
from keystead.core.backup.drills import Drill
from keystead.errors import ForbiddenError
from keystead.host.config import pods, production


def test_only_the_commands_of_a_pod_write_to_a_linked_directory(tmp_path, monkeypatch):
    state, command_data = tmp_path / "state", tmp_path / "data"
    (state / "coordinator").mkdir(parents=True)
    command_data.mkdir()
    (command_data / "coordinator").symlink_to(state / "coordinator")
    drills = [Drill("", 1, 2)]
    with pytest.raises(ForbiddenError, match="symbolic link"):
        write_state_file(command_data, DRILLS_FILE, drills)

    monkeypatch.setattr(pods, "COMMAND_DATA_DIRECTORY", command_data)
    monkeypatch.setattr(production, "STATE_DIRECTORY", state)
    write_state_file(command_data, DRILLS_FILE, drills)
    assert read_drills(command_data) == drills
