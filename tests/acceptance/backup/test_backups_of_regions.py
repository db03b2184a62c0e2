"""Each backup command covers all regions of a host."""

import json
import shlex
import shutil

import pytest

from keystead.admin.repository import lost_changes
from tests.acceptance.probes import wait_until
from tests.acceptance.service import only_sqlite, read_status_json, run_keystead_command, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), only_sqlite("a later region would need another database")]
REGIONS = ("--region", "us-east-1", "--region", "us-west-2")


def run(data, *arguments):
    result = run_keystead_command(*map(str, arguments), "--data", str(data), "--json")
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def set_up(data):
    target = data.parent / "target"
    target.mkdir()
    return run(data, "backup", "setup", "--to", target, "--recovery-key", data.parent / "first.key")


def test_each_command_reaches_the_second_region(tmp_path):
    data = tmp_path / "data"
    west = data / "regions/us-west-2"
    with running_keystead(data, *REGIONS):
        first = set_up(data)
        (other,) = first["further_regions"]
        assert (other["proof"], other["recipients"]) == ("proved", first["recipients"])
        assert [report["further_region"] for report in run(data, "backup", "list")] == [None, "us-west-2"]
        assert run(data, "backup", "now")["further_regions"][0]["file"] != other["file"]

        replaced = run(data, "backup", "recipient", "replace", "--recovery-key", tmp_path / "second.key")
        assert replaced["further_regions"][0]["recipients"] == replaced["recipients"] != first["recipients"]
        assert sum("is still on this host" in text for text in read_status_json(data)["warnings"]) == 2

        run(data, "backup", "drill", "--recovery-key", tmp_path / "second.key")
        vars(lost_changes)["_record_acceptance"](west, lost_changes.LossReport())
        run(data, "audit", "verify")

        run(data, "backup", "continuous", "--off")
        assert read_status_json(west)["automatic_backup"] is None
        assert "the region us-west-2" in read_status_json(data)["not_backed_up"]


@pytest.mark.soak
def test_a_later_region_is_backed_up_and_status_says_when_that_ends(tmp_path):
    data = tmp_path / "data"
    west = data / "regions/us-west-2"

    def wait_for_problem(text):
        wait_until(lambda: text in str(read_status_json(data)["problems"]))
        return next(found["next_step"] for found in read_status_json(data)["problems"] if text in found["what"])

    with running_keystead(data):
        set_up(data)
    with running_keystead(data, *REGIONS):
        wait_until(lambda: read_status_json(data)["not_backed_up"] == ["audit trails"])
        shutil.rmtree((tmp_path / "target" / run(west, "backup", "list")[0]["file"]).parent)
        advised = wait_for_problem("us-west-2 are failing")
        assert " failing: " in run_keystead_command(*shlex.split(advised)[1:]).stdout

        run(west, "backup", "continuous", "--off")
        advised = wait_for_problem("us-west-2 has no").replace("FILE", str(tmp_path / "first.key"))
        assert run_keystead_command(*shlex.split(advised)[1:]).returncode == 0
        wait_until(lambda: read_status_json(data)["not_backed_up"] == ["audit trails"])

        (tmp_path / "other").mkdir()
        moved = run(data, "backup", "setup", "--to", tmp_path / "other")
        assert moved["further_regions"][0]["file"].startswith(str(tmp_path / "other"))
        run(data, "backup", "setup", "--to", tmp_path / "target")
        assert read_status_json(west)["automatic_backup"]["target"] == str(tmp_path / "target")


def test_a_region_keeps_its_own_target_and_has_its_own_drill(tmp_path):
    data, own = tmp_path / "data", tmp_path / "own"
    west = data / "regions/us-west-2"
    own.mkdir()
    with running_keystead(data, *REGIONS):
        set_up(data)
        run(west, "backup", "setup", "--to", own)
        run(west, "key", "create", "customers")
        (left_out,) = run(data, "backup", "drill", "--recovery-key", tmp_path / "first.key")["left_out"]
        assert run_keystead_command(*shlex.split(left_out.partition(": keystead ")[2])).returncode == 0
        assert run(data, "backup", "setup", "--to", tmp_path / "target", "--keep", "30")["further_regions"] == []
        assert read_status_json(west)["automatic_backup"]["target"] == str(own)


def test_no_command_for_all_regions_succeeds_without_one_and_a_repetition_completes_it(tmp_path):
    data, key = tmp_path / "data", tmp_path / "second.key"
    west = data / "regions/us-west-2"
    replacement = ("backup", "recipient", "replace", "--recovery-key", key)
    with running_keystead(data, *REGIONS):
        set_up(data)
        west.rename(tmp_path / "away")
        for command in (
            ("backup", "drill", "--recovery-key", tmp_path / "first.key"),
            replacement,
            ("backup", "now"),
            ("backup", "list"),
            ("shred", "finish", "--output", tmp_path / "receipts"),
            ("audit", "show", "--access-key", "AKIA" + "A" * 16),
        ):
            result = run_keystead_command(*map(str, command), "--data", str(data))
            assert (result.returncode, "region us-west-2 is missing" in result.stderr) == (6, True), result
        assert "region-missing" in str(read_status_json(data)["findings"])
        run(data, "domain", "show")

        (tmp_path / "away").rename(west)
        replaced = run(data, *replacement)
        assert replaced["further_regions"][0]["recipients"] == replaced["recipients"]
        run(data, "backup", "drill", "--recovery-key", key)

        run(west, "backup", "continuous", "--off")
        result = run_keystead_command("backup", "now", "--data", str(data))
        assert (result.returncode, "us-west-2 has no automatic backups" in result.stderr) == (6, True)
