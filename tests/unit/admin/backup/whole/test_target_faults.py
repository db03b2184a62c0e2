"""A continuous backup with gaps, copies of the host, wrong clocks, and buckets that fail."""

import asyncio
import io
import os
import re
import shlex
import shutil
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import msgspec
import pytest

from keystead.admin.backup.files.commands import restore_to_directory
from keystead.admin.backup.settings import continuous
from keystead.admin.backup.status import continuous_status
from keystead.backup.shipping import gaps, service, shipper
from keystead.backup.state import continuous_files, copy_mark, full_files, origin, state_files
from keystead.backup.state.continuous_files import read_failure_reason, read_state_file, write_state_file
from keystead.backup.target.locations import open_segment_store
from keystead.backup.target.targets import DirectoryTarget
from keystead.cli.app import run_cli
from keystead.core.journal import RETENTION_MS
from keystead.core.keys.record import KeyTransaction
from keystead.errors import ForbiddenError, PeerUnavailable, UnreachableError
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog, print_result
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from tests.backup_files import start_continuous_backup
from tests.unit.admin.backup import shipping_host
from tests.unit.persistence.keys.key_changes import make_new_key_change

pytestmark = pytest.mark.slow
host = shipping_host.host
DAY_MS = 86_400_000


def read_settings(host):
    return read_state_file(host.data, state_files.SETTINGS_FILE, state_files.BackupSettings)


def run_coordinator(host, until, then=None):
    """Run the coordinator's backup task until a condition holds, and then pass it to a coroutine function."""

    async def build_shipper(settings):
        store = open_segment_store(settings.target, settings.s3, settings.stream_key)
        return shipper.JournalShipper(settings, store, host.files, host.context)

    async def script():
        backup = service.ContinuousBackup(host.context.disk, build_shipper, host.clock, host.context.report)
        running = asyncio.create_task(backup.run())
        while not until():  # noqa: ASYNC110 - the task reports through files
            await asyncio.sleep(0)
        if then is not None:
            await then(backup)
        running.cancel()
        await asyncio.wait([running])

    host.run(script())


def test_the_backup_goes_on_after_a_week_without_changes(host):
    host.ship_each("b")
    host.clock.offset += RETENTION_MS + 1
    host.create("c")
    assert host.run(SqlJournal(host.database).prune(host.clock.now()))
    host.ship()
    assert (host.restore()[0], host.shipper.needs_full_backup, host.events) == ("abc", False, [])


def test_a_segment_that_is_damaged_later_is_found_and_its_changes_are_shipped_again(host, monkeypatch):
    monkeypatch.setattr(gaps, "MAX_SEGMENTS_PER_STEP", 2)
    host.ship_each("b", "c", "d")
    before_full_backup, needed, *_ = host.list_segments()
    before_full_backup.unlink()
    assert [host.run(host.shipper.check_for_gap()) for _ in range(2)] == [False, False]
    needed.write_bytes(needed.read_bytes()[:-1])
    host.clock.offset += int(gaps.PASS_INTERVAL_SECONDS * 1000)
    assert [host.run(host.shipper.check_for_gap()) for _ in range(2)] == [False, True]
    host.ship()
    keys, _, report = host.restore()
    assert (keys, report.stopped_by, host.shipper.needs_full_backup) == ("abcd", None, False)
    assert not host.run(host.shipper.check_for_gap())


def test_a_gap_that_the_journal_cannot_fill_needs_a_new_full_backup(host, monkeypatch):
    monkeypatch.setattr(service, "FINAL_UPLOAD_TIMEOUT_SECONDS", None)
    host.ship_each("b", "c")
    host.run(SqlJournal(host.database).prune(0, max_bytes=0))
    host.list_segments()[1].unlink()

    async def check_metric(backup):
        await backup.ship_remaining_changes()
        values = {sample.metric: sample.value for sample in backup.collect_samples()}
        assert values["keystead_continuous_backup_needs_full_backup"]

    run_coordinator(host, lambda: "backup_segment_lost" in host.events, check_metric)


def test_deleted_old_segments_are_no_gap_after_a_full_backup_of_version_0_4(host):
    record = read_state_file(host.data, state_files.LAST_FULL_BACKUP_FILE, state_files.FullBackupRecord)
    write_state_file(host.data, state_files.LAST_FULL_BACKUP_FILE, msgspec.structs.replace(record, segment_number=None))
    host.ship_each("b", "c")
    host.run(SqlJournal(host.database).prune(0, max_bytes=0))
    host.list_segments()[0].unlink()
    host.run(host.shipper.check_for_gap())
    host.ship_each("d")
    assert (host.restore()[0], host.events) == ("abcd", [])


def test_a_target_that_stores_other_bytes_is_failing(host, monkeypatch):
    create = DirectoryTarget.create
    with monkeypatch.context() as patch:
        patch.setattr(DirectoryTarget, "create", lambda target, name, content: create(target, name, content + b"\r\n"))
        with pytest.raises(PeerUnavailable, match="does not return the same bytes"):
            host.ship_each("b")
    host.ship()
    assert host.restore()[0] == "ab"


def test_several_uploads_with_lost_responses_are_not_a_rollback(host, monkeypatch):
    create = DirectoryTarget.create

    def lose_response(*arguments):
        create(*arguments)
        raise PeerUnavailable("no response")

    monkeypatch.setattr(DirectoryTarget, "create", lose_response)
    for users in (b"second", b"third", b"fourth"):
        host.save_users(users)
        with pytest.raises(PeerUnavailable):
            host.ship()
    assert host.events == []


def test_a_coordinator_that_stops_ships_every_pending_change(host, monkeypatch):
    monkeypatch.setattr("keystead.persistence.history.journal.MAX_BATCH_ROWS", 1)
    monkeypatch.setattr(service, "FINAL_UPLOAD_TIMEOUT_SECONDS", None)

    async def change_and_stop(backup):
        for name in "bc":
            await host.ports.writer.apply(KeyTransaction((make_new_key_change(name, host.domain.state.newest_key_id),)))
        await backup.ship_remaining_changes()

    run_coordinator(host, lambda: len(host.list_segments()) > 1, change_and_stop)
    assert host.restore()[0] == "abc"


def test_a_target_that_hangs_does_not_keep_the_coordinator_from_stopping(host, monkeypatch):
    released, entered = threading.Event(), threading.Event()
    monkeypatch.setattr(DirectoryTarget, "list_names", lambda *_: entered.set() or released.wait())
    monkeypatch.setattr(service, "FINAL_UPLOAD_TIMEOUT_SECONDS", 0)
    try:
        run_coordinator(host, entered.is_set, service.ContinuousBackup.ship_remaining_changes)
    finally:
        released.set()
    assert host.events == ["continuous_backup_incomplete"]


@pytest.mark.parametrize("decision", ["in a test copy", "after a move"])
def test_a_copy_of_the_data_directory_stays_out_of_the_stream_of_the_original(host, decision, monkeypatch):
    """Its settings are those of version 0.4, which name no origin."""
    segments = host.list_segments()
    host.stop()
    host.data = shutil.copytree(host.data, host.folder / "copy")
    host.start()
    with pytest.raises(ForbiddenError, match="copied or moved"):
        host.ship_each("b")

    report = continuous_status.ContinuousBackupReport(0, failing=True, needs_full_backup=False, host_rolled_back=False)
    (problem,) = continuous_status.find_continuous_backup_problems(report, host.data, "")
    advised = re.search(f"{decision}: keystead ([^;]*)", problem.next_step)[1]

    def run_first_round(_data, _settings):
        run_coordinator(host, lambda: len([*host.target.glob("*/*.segment")]) > len(segments))
        return True

    monkeypatch.setattr(continuous, "_wait_for_first_segment", run_first_round)
    if decision == "in a test copy":
        assert run_cli(shlex.split(advised)) == ExitStatus.DONE
    else:  # this host has no real keys for a full backup, so only the first step of that command runs
        assert advised.startswith(f"backup setup --to {host.target} ")
        assert start_continuous_backup(host.data, host.target)
    assert host.list_segments() == segments
    assert (read_settings(host) is None) == (decision == "in a test copy")


@pytest.mark.parametrize("kind", ["copy", "copy that was switched off", "restored", "restored without changes"])
def test_a_copy_is_refused_the_target_once_the_original_has_gone_on(host, kind, monkeypatch):
    monkeypatch.setattr(continuous, "_wait_for_first_segment", lambda *_: True)
    host.ship_each("b")
    copy = host.folder / "restored"
    if kind == "restored":
        host.restore()
    elif kind == "restored without changes":
        restore_to_directory(host.back_up("newer"), copy, None)
    else:
        shutil.copytree(host.data, copy)
        write_state_file(copy, state_files.SETTINGS_FILE, replace(host.settings, origin=host.context.origin))
    if kind == "copy that was switched off":
        print_result(continuous.disable_continuous_backup(copy, TerminalDialog()))
    (host.stream / full_files.format_backup_name(1, 1)).touch()
    (host.folder / "own").mkdir()

    copy_mark.take_over(copy)

    for target in (host.target, host.folder / "own"):
        assert start_continuous_backup(copy, target)
    host.ship_each("c")
    with pytest.raises(ForbiddenError):
        start_continuous_backup(copy, host.target)
    assert read_state_file(copy, state_files.SETTINGS_FILE, state_files.BackupSettings).target.endswith("own")


def test_a_directory_without_unnamed_files_works_too(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "O_TMPFILE", os.O_DIRECTORY)  # as a kernel reads the flag if it does not know it
    target = DirectoryTarget(tmp_path)
    target.create("small", b"1")
    target.upload("large", io.BytesIO(b"2"))
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"small": b"1", "large": b"2"}


def test_the_same_path_on_another_machine_is_a_copy_even_if_its_id_is_transient(host, monkeypatch):
    monkeypatch.setattr(origin, "MACHINE_ID_FILE", host.folder / "machine-id")
    origin.MACHINE_ID_FILE.write_text("first\n")
    host.settings = replace(host.settings, origin=origin.identify_origin(host.data))
    origin.MACHINE_ID_FILE.write_text("second\n")
    host.stop()
    host.start()
    with pytest.raises(ForbiddenError, match="on machine first"):
        host.ship()
    monkeypatch.setattr(origin, "TRANSIENT_MACHINE_ID_FILE", origin.MACHINE_ID_FILE)
    host.stop()
    host.start()
    with pytest.raises(ForbiddenError, match="on machine first"):
        host.ship()


def test_a_command_that_sees_another_path_than_the_coordinator_leaves_the_backup_working(host, monkeypatch):
    def run_first_round(data, _settings):
        run_coordinator(host, lambda: read_failure_reason(data))
        return False

    monkeypatch.setattr(continuous, "_wait_for_first_segment", run_first_round)
    for module in (continuous, continuous_files):
        monkeypatch.setattr(module, "identify_origin", lambda _: origin.Origin("/another/mount", ""))
    with pytest.raises(UnreachableError):
        start_continuous_backup(host.data, host.target)
    assert read_settings(host) == host.settings
    report = continuous_status.ContinuousBackupReport(0, failing=False, needs_full_backup=False, host_rolled_back=False)
    assert list(continuous_status.find_continuous_backup_problems(report, host.data, "")) == []


def test_a_restored_host_warns_until_an_operator_decides_about_continuous_backup(host):
    host.restore()
    restored = host.folder / "restored"
    assert "is off since" in continuous_status.find_continuous_backup_warnings(restored)[0].what
    print_result(continuous.disable_continuous_backup(restored, TerminalDialog()))
    assert continuous_status.find_continuous_backup_warnings(restored) == []


@pytest.mark.parametrize("offset", [-DAY_MS, DAY_MS])
def test_only_the_next_full_backup_ends_the_report_of_a_rollback_whatever_the_clock_says(host, offset):
    host.take_snapshot()
    host.save_users(b"revoked")
    host.ship()
    host.return_to_snapshot()
    host.clock.offset = offset
    host.ship()
    host.list_segments()[-1].unlink()
    host.ship()
    assert host.shipper.was_rolled_back
    host.back_up("accepted")
    host.ship()
    assert not host.shipper.was_rolled_back


def create_users_without_generation(host):
    shutil.rmtree(host.data / "authentication")
    disk = HostDisk(host.data / "authentication")
    users = SealedFile(disk, "credentials", DomainSeparationLabel.CREDENTIALS, SystemRandomness())
    users.save(b"allowed")
    return users


def test_an_unconfirmed_upload_does_not_replace_the_newer_users_of_the_full_backup(host, monkeypatch):
    users = create_users_without_generation(host)
    read = DirectoryTarget.read
    confirmed = {path.name for path in host.list_segments()}
    with monkeypatch.context() as patch:
        patch.setattr(
            DirectoryTarget,
            "read",
            lambda target, name, limit: read(target, name, limit) if name in confirmed else None,
        )
        with pytest.raises(PeerUnavailable, match="does not return the same bytes"):
            host.ship()
    users.save(b"revoked")
    host.back_up("newer")
    assert host.restore("newer")[1] == b"revoked"


def test_the_latest_users_without_a_generation_are_restored_after_the_clock_was_set_back(host):
    users = create_users_without_generation(host)
    host.back_up("newer")
    host.clock.offset = -DAY_MS
    users.save(b"revoked")
    host.ship()
    assert host.restore("newer")[1] == b"revoked"


class LimitedBucket(BaseHTTPRequestHandler):
    """Serves a host's segments. It can throttle each download three times, and denies uploads."""

    def do_GET(self):
        segments = {path.name: path for path in self.server.host.list_segments()}
        if "list-type" in self.path:
            keys = "".join(f"<Contents><Key>{name}</Key></Contents>" for name in segments)
            self.respond(200, f"<ListBucketResult>{keys}</ListBucketResult>".encode())
            return
        self.server.downloads += 1
        if self.server.is_throttling and self.server.downloads % 4:
            self.respond(503, b"<Error><Code>SlowDown</Code></Error>")
        else:
            self.respond(200, segments[self.path.rpartition("/")[2]].read_bytes())

    def do_HEAD(self):
        self.respond(404, b"")

    def do_PUT(self):
        self.respond(403, b"<Error><Code>AccessDenied</Code></Error>")

    def respond(self, status, body):
        self.send_response_only(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def bucket(host, monkeypatch):
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0)
    with HTTPServer(("127.0.0.1", 0), LimitedBucket) as server:
        settings = host.folder / "s3.toml"
        endpoint = f"http://127.0.0.1:{server.server_port}"
        settings.write_text(f'access_key_id = "a"\nsecret_access_key = "b"\nendpoint = "{endpoint}"\n')
        server.host = host
        server.downloads = 0
        server.is_throttling = False
        server.arguments = ["s3://backups", "--s3-settings", str(settings)]
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def test_a_restore_outlasts_a_bucket_that_throttles(host, bucket, capsys):
    host.ship_each("b")
    bucket.is_throttling = True
    restore = ["restore", str(host.folder / "base"), "--data", str(host.folder / "restored")]
    assert run_cli([*restore, "--changes-from", *bucket.arguments]) == ExitStatus.WAITING  # it has no root secrets
    assert "changes after the backup: 1" in capsys.readouterr().out


def test_an_unsuitable_target_is_explained_and_the_working_one_stays(host, bucket, monkeypatch):
    def run_first_round(data, _settings):
        run_coordinator(host, lambda: read_failure_reason(data))
        return False

    monkeypatch.setattr(continuous, "_wait_for_first_segment", run_first_round)
    url, _, settings = bucket.arguments
    with pytest.raises(UnreachableError, match="AccessDenied"):
        start_continuous_backup(host.data, url, Path(settings))
    assert (read_settings(host), read_failure_reason(host.data)) == (host.settings, None)
    host.create("b")
    run_coordinator(host, lambda: not (host.data / "coordinator" / state_files.FAILURE_FILE).exists())
    assert host.restore()[0] == "ab"
