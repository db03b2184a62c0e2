"""Encrypted backups stop at a forged domain, and a job deletes only its own backups after a good one."""

import errno
import shutil

import pytest

from keystead.admin.backup.common import writer
from keystead.admin.backup.files import retention
from keystead.backup.full import create
from keystead.core.domain.change_request import AddDomainKey
from keystead.errors import PeerUnavailable
from keystead.host import output_file
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog
from tests.simulators import backup_host
from tests.simulators.backup_host import forge_domain

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


@pytest.fixture(params=["before the copy", "during the copy"])
def forge(request, monkeypatch):
    complete_copy = create.complete_copy

    def forge_and_copy(data, *arguments, **options):
        monkeypatch.setattr(create, "complete_copy", complete_copy)
        forge_domain(data)
        complete_copy(data, *arguments, **options)

    if request.param == "before the copy":
        return forge_domain
    return lambda _: monkeypatch.setattr(create, "complete_copy", forge_and_copy)


def test_the_writer_refuses_a_forged_domain(host, forge):
    forge(host.data)
    with pytest.raises(PeerUnavailable, match="failed verification"):
        host.back_up()


def test_a_job_refuses_a_forged_domain(site, forge):
    host = site.create_host()
    forge(host.data)
    host.run_job(status=ExitStatus.REFUSED)
    assert not list(site.target.iterdir())


def test_the_writer_writes_nothing_if_the_domain_changed_after_the_database_was_copied(host):
    def change_domain_and_serve():
        host.domain.change(AddDomainKey())
        host.domain.publish(HostDisk(host.data / "domain", public=True), host.domain.state.version)
        writer.serve_requests(host.data, TerminalDialog())

    host.trigger.serve = change_domain_and_serve
    assert len(host.run_round(order="again")) == 1


def test_a_backup_that_decrypts_is_verified_before_it_is_restored(site, host, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(create, "find_needed_domain_keys", lambda *_: [])
        host.back_up()
    assert "does not match its manifest" in site.restore()["damaged"][0]


def test_a_job_deletes_only_its_own_backups_and_only_after_a_good_one(site):
    other = site.create_host("other").run_job()["file"]
    host = site.create_host()
    host.run_job()
    kept = host.run_job("--keep", 1)["file"]
    assert set(map(str, site.target.iterdir())) == {other, kept}
    host.execute("DELETE FROM key_tokens")
    host.run_job("--keep", 1, status=ExitStatus.FAILED)
    assert kept in map(str, site.target.iterdir())


def test_a_lower_keep_frees_the_full_directory_of_a_job(site, monkeypatch):
    host = site.create_host()
    host.run_job()
    newest = host.run_job()["file"]
    full = shutil.disk_usage(site.target)._replace(free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: full)

    def refuse(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(output_file, "_open_temporary_file", refuse)
    host.run_job("--keep", 1, status=ExitStatus.FAILED)
    assert list(map(str, site.target.iterdir())) == [newest]


def test_a_failed_job_leaves_no_file_that_retention_counts(site):
    host = site.create_host()
    good = host.run_job()["file"]
    host.execute("DELETE FROM key_tokens")
    host.run_job(status=ExitStatus.FAILED)
    host.delete_rows(host.first_key)
    newest = host.run_job("--keep", 2)["file"]
    assert set(map(str, site.target.glob("keystead-*"))) == {good, newest}
    assert len(list(site.target.glob("failed-*"))) == 1


def test_setup_checks_the_target_before_it_needs_the_service(site):
    words = ("--to", "ftp://backups", "--recovery-key", "new.key", "--data", site.create_host().data)
    site.run_command("backup", "setup", *words, status=ExitStatus.USAGE)
    assert "neither a directory nor" in site.messages


def test_a_job_does_not_replace_the_file_of_another_that_started_in_the_same_second(site, host, monkeypatch):
    other = site.target / host.run_job()["file"]
    content = other.read_bytes()
    monkeypatch.setattr(retention, "choose_new_name", lambda _: other.name)
    host.run_job(status=ExitStatus.REFUSED)
    assert other.read_bytes() == content
