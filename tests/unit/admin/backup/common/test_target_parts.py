"""A restore uses all of the part of a backup that it is given, or names the command that does."""

import re
import shlex
import shutil

import pytest

from keystead.host.exit_status import ExitStatus
from tests.backup_files import write_unencrypted_file
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site = backup_host.site


@pytest.fixture
def host(site):
    """A host with a second key, which only a segment has."""
    host = site.create_host().set_up()
    host.create_key()
    host.idle()
    return host


def follow_advice(site):
    (command,) = re.findall(r"run: \S*keystead (.*?)(?:\. (?:To|Or) choose.*)?$", site.messages, re.MULTILINE)
    words = shlex.split(command.replace("--recovery-key FILE", "--recovery-key recovery.key"))
    return site.run_command(*(word for word in words if word != "--json"))


def test_the_directory_of_a_stream_is_restored_with_its_segments_under_any_name(site, host, monkeypatch):
    for directory in (host.stream, shutil.copytree(host.stream, site.folder / "copy")):
        report = site.restore("--from", directory)
        assert (report["opened_keys"], report["left_out"]) == (2, [])
    monkeypatch.chdir(host.stream)
    site.restore("--from", ".", "--data", site.folder / "restored")
    assert f'"{site.target}"' in (site.folder / "restored/coordinator/restore.json").read_text()


def test_a_copy_of_that_directory_has_a_gap_if_its_last_backup_does_not_open(site, host):
    host.create_key()
    host.back_up().write_bytes(b"damaged")
    site.restore("--from", shutil.copytree(host.stream, site.folder / "copy"), status=ExitStatus.REFUSED)
    assert "may have later changes" in site.messages


def test_one_of_several_streams_leads_to_the_whole_target(site, host):
    first = host.stream
    later = site.restore_host("restored").set_up()
    later.create_key()
    later.ship()
    site.restore("--from", first, status=ExitStatus.USAGE)
    assert follow_advice(site)["opened_keys"] == 3


def test_a_target_may_be_named_like_a_stream(site, host):
    target = shutil.copytree(site.target, site.folder / ("a" * 32))
    assert site.restore("--from", target)["backup"].startswith(host.stream.name)


@pytest.mark.parametrize(("pattern", "status"), [("*.age", ExitStatus.DONE), ("*.segment", ExitStatus.USAGE)])
def test_a_single_file_leads_to_its_target(site, host, pattern, status):
    site.restore("--from", max(host.stream.glob(pattern)), status=status)
    assert follow_advice(site)["opened_keys"] == 2


def test_a_notice_and_the_parent_of_a_target_lead_to_that_target(site, host):
    notice = host.stream / f"settings-{1:016}-{0:016}"
    notice.write_bytes(b"sealed")
    for source in (notice, site.folder):
        site.restore("--from", source, status=ExitStatus.USAGE)
        assert follow_advice(site)["opened_keys"] == 2


def test_a_file_of_an_additional_region_leads_to_all_regions(site, host):
    second = site.create_host("original/regions/us-west-2", "us-west-2").set_up()
    host.back_up()
    file = second.back_up()
    for options, status in (((), ExitStatus.USAGE), (("--backup", file.name), ExitStatus.DONE)):
        site.restore("--from", file, *options, status=status)
        assert [region["region"] for region in follow_advice(site)["regions"]] == ["us-west-2"]


def test_a_part_of_a_target_in_place_of_an_unencrypted_file_leads_to_the_right_option(site, host):
    for part, status in ((host.stream, ExitStatus.USAGE), (max(host.stream.glob("*.age")), ExitStatus.REFUSED)):
        site.run_command("restore", part, "--dry-run", status=status)
        assert follow_advice(site)["proof"] == "proved"


def test_an_unencrypted_file_leads_to_its_own_command(site, host):
    directory = site.folder / "offsite"
    directory.mkdir()
    write_unencrypted_file(host.data, directory / "z-older", root_slots=True)
    newest = write_unencrypted_file(host.data, directory / "newest.backup", root_slots=True)
    for source in (directory, directory / "newest.backup"):
        site.restore("--from", source, status=ExitStatus.USAGE)
        assert follow_advice(site)["id"] == newest.id
    for without_key in (("--from", directory), (directory,)):
        site.run_command("restore", *without_key, "--dry-run", status=ExitStatus.USAGE)
        assert follow_advice(site)["id"] == newest.id


def test_an_unencrypted_file_that_is_later_than_the_encrypted_ones_is_named(site):
    host = site.create_host()
    host.run_job()
    later = write_unencrypted_file(host.data, site.target / "later.backup", root_slots=True)
    site.restore()
    assert follow_advice(site)["id"] == later.id


def test_a_wrong_recovery_key_is_named_before_an_unencrypted_file(site):
    host = site.create_host()
    earlier = write_unencrypted_file(host.data, site.target / "earlier.backup", root_slots=True)
    host.create_key()
    host.run_job()
    site.create_writer_keys("other.key")
    site.restore(recovery_key="other.key", status=ExitStatus.REFUSED)
    assert "use another recovery key" in site.messages
    assert follow_advice(site)["id"] == earlier.id
    assert follow_advice(site)["opened_keys"] == 2


def test_an_unencrypted_file_and_its_changes_lead_to_each_other(site, host):
    write_unencrypted_file(host.data, site.target / "file.backup", root_slots=True)
    host.create_key()
    host.ship()
    for file in host.stream.glob("*.age"):
        file.unlink()
    site.run_command("restore", site.target / "file.backup", "--dry-run")
    assert follow_advice(site)["changes"]["key_changes"] == 1
    (site.target / "file.backup").unlink()
    site.restore(status=ExitStatus.NOT_FOUND)
    assert f"restore FILE --changes-from {site.target}" in site.messages


def test_the_changes_after_an_unencrypted_file_come_from_a_streams_directory_too(site, host):
    write_unencrypted_file(host.data, site.folder / "file.backup", root_slots=True)
    host.create_key()
    host.ship()
    for directory in (host.stream, shutil.copytree(host.stream, site.folder / "copy")):
        report = site.run_command("restore", "file.backup", "--changes-from", directory, "--dry-run")
        assert report["changes"]["key_changes"] == 1
