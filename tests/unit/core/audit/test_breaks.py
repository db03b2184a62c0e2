"""Accidents with real audit files: later records are kept, and the break is reported until it is acknowledged."""

import os
import shlex
import shutil
from contextlib import ExitStack

import pytest

from keystead.admin.audit.stored_trail import StoredTrail
from keystead.bootstrap.identity_trail import open_authentication_audit_trail
from keystead.cli.app import run_cli
from keystead.core.audit import blocks, writing
from keystead.core.audit.archiving import compute_file_digest
from keystead.core.audit.reading import read_header
from keystead.host.system import HostLog
from keystead.host.terminal import ExitStatus
from keystead.primitives.digest import Mac
from tests.simulators.audit_trails import make_audit_block, resume_trail, write_audit_file
from tests.simulators.identity_trail import AUDIT_EVENT, KEY
from tests.simulators.parties import make_module_identity


class Module:
    def __init__(self, parent):
        self.directory = parent / "audit"

    def start(self):
        self.log = HostLog(self.directory)
        self.trail = resume_trail(self.log, make_module_identity("module-1").signing)

    def record(self):
        self.trail.record(make_audit_block(1))
        self.trail.sign()

    def count_breaks(self):
        self.trail.inspect()
        return self.trail.breaks.unacknowledged_count

    def stop(self):
        self.trail.inspect()
        self.log.close()


class AuthenticationService:
    """Two processes that take turns."""

    def __init__(self, parent):
        self.parent = parent
        self.stack = ExitStack()

    def start(self):
        opened = [open_authentication_audit_trail(self.parent, KEY) for _ in range(2)]
        self.trails = list(map(self.stack.enter_context, opened))
        self.directory = self.parent / self.trails[0].directory_name

    def record(self):
        self.trails.reverse()
        self.trails[0].record(AUDIT_EVENT)

    def count_breaks(self):
        return self.trails[0].count_unacknowledged_breaks()

    def stop(self):
        self.count_breaks()
        self.stack.close()


@pytest.fixture(params=[Module, AuthenticationService])
def writer(request, tmp_path, monkeypatch):
    """A running writer with three files. `older` is a copy from before its last record."""
    writer = request.param(tmp_path)
    writer.start()
    with monkeypatch.context() as patch:
        patch.setattr(writing, "MAX_AUDIT_FILE_BYTES", 1)
        patch.setattr(writing, "MAX_MULTI_PROCESS_FILE_BYTES", 1)
        for _ in range(3):
            writer.record()
    shutil.copytree(writer.directory, tmp_path / "older")
    writer.record()
    yield writer
    writer.stop()


def cut(file):
    file.write_bytes(file.read_bytes().rstrip(b"\0")[:-40])


def replace_with_foreign_file(directory):
    write_audit_file(directory.parent / "foreign", make_audit_block(9), by="module-2")
    (directory.parent / "foreign/1.log").rename(directory / "3.log")


ACCIDENTS = {
    "remove all": lambda directory: [file.unlink() for file in directory.iterdir()],
    "empty all": lambda directory: [file.write_bytes(b"") for file in directory.iterdir()],
    "remove directory": shutil.rmtree,
    "rename directory": lambda directory: directory.rename(directory.parent / "moved"),
    "rename newest": lambda directory: (directory / "3.log").rename(directory / "3.log.1"),
    "remove middle": lambda directory: (directory / "2.log").unlink(),
    "remove oldest": lambda directory: (directory / "1.log").unlink(),
    "cut newest": lambda directory: cut(directory / "3.log"),
    "cut middle": lambda directory: cut(directory / "2.log"),
    "copy older back": lambda directory: shutil.copy(directory.parent / "older/3.log", directory),
    "write text": lambda directory: (directory / "3.log").write_text("cleared\n"),
    "foreign file": replace_with_foreign_file,
}


INTACT = 6
"""Without a domain, the signers of an intact trail stay unchecked."""


def verify(writer, *options):
    return run_cli(["audit", "verify", "--trail", str(writer.directory), *options])


def count_records(writer):
    return len(list(StoredTrail("", writer.directory).read_entries()))


@pytest.mark.parametrize("is_running", [True, False])
@pytest.mark.parametrize("accident", ACCIDENTS)
def test_a_trail_goes_on_and_reports_the_break_until_it_is_acknowledged(writer, accident, is_running, capsys):
    if not is_running:
        writer.stop()
    ACCIDENTS[accident](writer.directory)
    left = count_records(writer)
    if not is_running:
        assert verify(writer) not in {0, INTACT}
        writer.start()
    for _ in range(3):
        writer.record()
    assert count_records(writer) == left + 3
    assert writer.count_breaks() == 1

    writer.stop()
    writer.start()
    assert (writer.count_breaks(), verify(writer)) == (1, 1)
    advised = shlex.split(capsys.readouterr().err.rpartition("then run keystead ")[2])
    assert run_cli(advised) == 0
    writer.record()
    assert (writer.count_breaks(), verify(writer)) == (0, INTACT)
    assert "missing or damaged, acknowledged" in capsys.readouterr().out

    shutil.rmtree(writer.directory)
    assert (writer.count_breaks(), verify(writer)) == (1, 1)


def test_an_identical_copy_is_no_break_and_gets_the_next_records(writer, tmp_path):
    shutil.copytree(writer.directory.rename(tmp_path / "moved"), writer.directory)
    writer.record()
    assert (count_records(writer), writer.count_breaks(), verify(writer)) == (5, 0, INTACT)


def test_a_break_that_is_acknowledged_before_the_start_stays_acknowledged(writer):
    writer.stop()
    (writer.directory / "3.log").unlink()
    assert verify(writer, "--acknowledge") == 0
    writer.start()
    writer.record()
    assert (writer.count_breaks(), verify(writer)) == (0, INTACT)


def test_an_acknowledged_break_does_not_hide_forged_records_before_it(writer):
    (writer.directory / "2.log").unlink()
    assert verify(writer, "--acknowledge") == 0
    file, forger = writer.directory / "1.log", Mac(bytes(32))
    header, digest = blocks.encode_block(read_header(file.read_bytes()), blocks.INITIAL_CHAIN_DIGEST, forger)
    file.write_bytes(header + blocks.encode_block(make_audit_block(9), digest, forger)[0])
    assert verify(writer) == 1


def test_a_trail_without_an_extent_starts_after_truncation(writer, tmp_path):
    """As Keystead 0.6 leaves it."""
    writer.stop()
    next(tmp_path.glob(".*.extent.json")).unlink()
    ACCIDENTS["empty all"](writer.directory)
    writer.start()
    writer.record()
    assert (count_records(writer), writer.count_breaks()) == (1, 1)


@pytest.mark.parametrize("writer", [Module], indirect=True)
def test_deleting_an_archived_file_is_no_break(writer):
    writer.trail.remove_oldest_file(1, compute_file_digest(writer.log.read(1)))
    writer.stop()
    writer.start()
    assert (writer.count_breaks(), verify(writer)) == (0, INTACT)


def test_files_that_were_archived_before_a_period_do_not_make_its_search_incomplete(tmp_path):
    directory = tmp_path / "audit"
    write_audit_file(directory, make_audit_block(1, time=1_000))
    write_audit_file(directory, make_audit_block(2, time=9_000))
    os.utime(directory / "1.log", (2, 2))
    module = Module(tmp_path)
    module.start()
    module.trail.remove_oldest_file(1, compute_file_digest((directory / "1.log").read_bytes()))
    module.stop()
    search = ["usage", "--json", "--trail", str(directory), "--since"]
    assert run_cli([*search, "1970-01-01T00:00:05"]) == ExitStatus.DONE
    assert run_cli([*search, "1970-01-01T00:00:01"]) == ExitStatus.WAITING
