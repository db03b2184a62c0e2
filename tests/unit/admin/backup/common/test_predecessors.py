"""A rehearsal must not take the original's place in its target unnoticed."""

import shlex

import pytest

from keystead.admin.backup.common import predecessors
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.settings import continuous, notices
from keystead.backup.state import copy_mark, origin
from keystead.errors import ForbiddenError
from keystead.output.printing import TerminalDialog
from tests.simulators import backup_host
from tests.unit.admin.backup import commanded_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host
commanded = commanded_host.host


def test_a_copy_asks_before_it_backs_up_to_the_target_of_a_stopped_original(site, host, monkeypatch):
    copy = site.restore_host("copy")
    choices = notices.build_choices(str(site.target), host.keys, None)
    monkeypatch.setattr(continuous, "FIRST_SEGMENT_TIMEOUT_SECONDS", 0)
    with pytest.raises(ForbiddenError, match="backups were not set up"):
        continuous.start_shipping(copy.data, choices, None, ResultBuilder(TerminalDialog()))
    assert list(site.target.iterdir()) == [host.stream]

    copy_mark.take_over(copy.data)
    continuous.start_shipping(copy.data, choices, None, ResultBuilder(TerminalDialog()))
    assert len(list(site.target.iterdir())) == 2


@pytest.fixture
def move(site, commanded, monkeypatch):
    """Return a function that gives the host another machine ID, or that of its setup."""
    own = site.folder / "machine-id"
    monkeypatch.setattr(origin, "MACHINE_ID_FILE", own)
    own.write_text("first")
    commanded.set_up()
    site.run_command("backup", "setup", "--to", site.target, "--data", commanded.data)
    copy_mark.take_over(commanded.data)
    return own.write_text


def test_the_command_in_the_refusal_sets_up_moved_data_with_its_recovery_keys(site, commanded, move):
    move("second")
    site.run_command("backup", "setup", "--to", site.target, "--data", commanded.data, status=3)
    advised = site.messages.rpartition("run: keystead ")[2]
    site.run_command(*(word for word in shlex.split(advised) if word != "--json"))
    site.drill("--data", commanded.data)


def test_data_that_returns_to_its_place_after_the_refusal_goes_on_as_before(site, commanded, move):
    move("second")
    site.run_command("backup", "setup", "--to", site.target, "--data", commanded.data, status=3)
    move("first")
    site.run_command("backup", "now", "--data", commanded.data)
    assert commanded.stream.name not in predecessors.read_predecessors(commanded.data)
