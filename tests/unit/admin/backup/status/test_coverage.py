"""What status says that the backups leave out."""

import pytest
from msgspec.structs import replace

from keystead.admin.backup.status.automatic_status import AutomaticBackupReport, RecipientReport
from keystead.admin.backup.status.coverage import find_region_problems, list_uncovered
from keystead.host.endpoint import Endpoint

ENDPOINT = Endpoint("http://localhost", "us-east-1")
WORKING = AutomaticBackupReport(target="/mnt", recipients=[RecipientReport("a", 0, drilled=False)], restorable=True)
FAILING = replace(WORKING, restorable=False)


def test_objects_are_named_in_an_external_store_and_in_a_stopped_one(tmp_path):
    assert "stored objects" in list_uncovered(tmp_path, replace(ENDPOINT, storage="http://localhost"), WORKING, {})
    (tmp_path / "object-store").mkdir()
    assert "stored objects" in list_uncovered(tmp_path, ENDPOINT, WORKING, {})


@pytest.mark.parametrize("west", [None, FAILING, replace(WORKING, target="/other"), replace(WORKING, recipients=[])])
def test_a_region_is_named_unless_the_same_restore_brings_it_back(tmp_path, west):
    regions = {"west": west, "north": WORKING}
    assert list_uncovered(tmp_path, ENDPOINT, WORKING, regions) == ["the region west", "audit trails"]


@pytest.mark.parametrize("west", [None, FAILING])
def test_a_region_without_working_backups_is_a_problem(tmp_path, west):
    (problem,) = find_region_problems(tmp_path, {"west": west, "north": WORKING}, has_automatic_backups=True)
    assert "west" in problem.what
