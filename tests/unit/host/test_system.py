"""The host's disk, log and clock, as ``core.ports`` describes them."""

import errno
import fcntl
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from keystead.core.ports import FileUnchanged
from keystead.errors import NotWrittenDown, OperatorError
from keystead.host.system import HostClock, HostDisk, HostLog, read_cpu_run_and_wait_seconds
from tests.process_files import limit_file_size, list_open_files


def test_a_file_is_replaced_and_removed(tmp_path: Path) -> None:
    """The last content is returned; None for a removed file, or one that never existed."""
    disk = HostDisk(tmp_path / "made")
    assert disk.read("one") is None
    disk.write("one", b"first")
    disk.write("one", b"second")
    assert HostDisk(tmp_path / "made").read("one") == b"second"
    disk.remove("one")
    disk.remove("one")
    assert disk.read("one") is None


@pytest.fixture
def recorded_syncs(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, bytes | list[str]]]:
    """Record each sync: the content of a file, or the names in a directory."""
    seen: list[tuple[str, bytes | list[str]]] = []

    def sync(descriptor: int) -> None:
        place = Path(f"/proc/self/fd/{descriptor}").readlink()
        seen.append(
            (place.name, place.read_bytes() if place.is_file() else sorted(one.name for one in place.iterdir()))
        )

    monkeypatch.setattr("os.fsync", sync)
    return seen


def test_content_and_name_are_synced_before_a_write_returns(
    tmp_path: Path, recorded_syncs: list[tuple[str, bytes | list[str]]]
) -> None:
    """The file is renamed only after its content is durable, and the new name is durable on return."""
    disk = HostDisk(tmp_path)
    disk.write("one", b"first")
    assert recorded_syncs == [("one.new", b"first"), (tmp_path.name, ["one"])]
    disk.remove("one")
    assert recorded_syncs[2:] == [("one", bytes(5)), (tmp_path.name, [])]


def test_a_large_file_is_synced_in_pieces_and_an_empty_one_once(tmp_path: Path, recorded_syncs) -> None:
    """One sync of several megabytes would delay the sync of every audit record on the same disk."""
    disk, content = HostDisk(tmp_path), b"abc" * 200 * 1024
    disk.write("large", content)
    disk.write("empty", b"")
    assert [data for name, data in recorded_syncs if name == "large.new"] == [
        content[: 256 * 1024],
        content[: 512 * 1024],
        content,
    ]
    assert ("empty.new", b"") in recorded_syncs


def test_several_writers_do_not_disturb_each_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file is complete at any time, also if another process replaces it meanwhile."""
    coordinator, link = HostDisk(tmp_path, public=True), HostDisk(tmp_path, public=True, writer="link")
    sync = os.fsync

    def interrupted(descriptor: int) -> None:
        monkeypatch.setattr("os.fsync", sync)
        link.write("one", b"from another host")
        assert coordinator.read("one") == b"from another host"
        sync(descriptor)

    monkeypatch.setattr("os.fsync", interrupted)
    coordinator.write("one", b"from here")
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"one": b"from here"}


def test_a_removed_file_is_overwritten_in_place(tmp_path: Path) -> None:
    """Root secrets in such files cannot be recovered from the same blocks of the disk."""
    disk = HostDisk(tmp_path)
    disk.write("one", b"secret")
    (tmp_path / "another name").hardlink_to(tmp_path / "one")
    disk.remove("one")
    assert (tmp_path / "another name").read_bytes() == bytes(6)


def test_a_write_to_a_full_disk_keeps_the_previous_file(tmp_path: Path) -> None:
    """The error says that nothing changed, and no partial file is left."""
    disk = HostDisk(tmp_path)
    disk.write("one", b"first")
    with limit_file_size(5), pytest.raises(FileUnchanged, match="File too large"):
        disk.write("one", b"second")
    assert [(file.name, file.read_bytes()) for file in tmp_path.iterdir()] == [("one", b"first")]


def test_files_are_private(tmp_path: Path) -> None:
    """Neither the file nor its directory is readable for others."""
    disk = HostDisk(tmp_path / "made")
    disk.write("one", b"content")
    assert (tmp_path / "made").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "made" / "one").stat().st_mode & 0o777 == 0o600
    assert [entry.name for entry in (tmp_path / "made").iterdir()] == ["one"]


def test_public_files_are_world_readable(tmp_path: Path) -> None:
    """The umask does not matter. Nobody else can write."""
    before = os.umask(0o077)
    try:
        HostDisk(tmp_path / "made", public=True).write("one", b"content")
    finally:
        os.umask(before)
    assert (tmp_path / "made" / "one").stat().st_mode & 0o777 == 0o644


def test_a_directory_is_locked_by_one_process(tmp_path: Path) -> None:
    """A second process is refused while the first one lives, whichever started the other."""
    program = (
        "import sys\nfrom pathlib import Path\nfrom keystead.host.system import HostDisk\n"
        "disk = HostDisk(Path(sys.argv[1]))\ndisk.lock()\nprint('held', flush=True)\nsys.stdin.read()\n"
    )
    arguments = [sys.executable, "-c", program, str(tmp_path)]
    with subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as first:
        assert first.stdout is not None
        assert first.stdout.readline() == b"held\n"
        with pytest.raises(OperatorError, match="in use"):
            HostDisk(tmp_path).lock()
        first.kill()
        first.wait()
    HostDisk(tmp_path).lock()


def test_the_clock_counts_milliseconds() -> None:
    """The time is in milliseconds since the epoch: thirteen digits until the year 2286."""
    assert len(str(HostClock().now())) == 13
    assert HostClock().monotonic() <= HostClock().monotonic()


def test_cpu_demand_increases_while_a_process_works() -> None:
    """The test's time limit ends it otherwise."""
    before = read_cpu_run_and_wait_seconds()
    while read_cpu_run_and_wait_seconds() == before:
        pass
    assert read_cpu_run_and_wait_seconds() > before


def test_a_log_grows_from_file_to_file(tmp_path: Path) -> None:
    """Appended data can be read at once. Room that is left is released when the file is closed."""
    log = HostLog(tmp_path / "log")
    assert log.get_newest_file_number() == 0
    log.start_file(1, b"one")
    log.append(b", two")
    assert log.read(1).rstrip(b"\0") == b"one, two"
    assert len(log.read(1)) > 1024 * 1024
    log.start_file(2, b"three")
    log.close()
    again = HostLog(tmp_path / "log")
    assert (again.get_newest_file_number(), again.read(1), again.read(2)) == (2, b"one, two", b"three")


def test_data_larger_than_the_preallocated_space_is_appended(tmp_path: Path) -> None:
    """Data of any size can be appended."""
    log = HostLog(tmp_path)
    log.start_file(1, b"")
    pieces = [bytes((number,)) * size for number, size in enumerate((1, 1024 * 1024 + 1, 5, 3 * 1024 * 1024), 1)]
    for piece in pieces:
        log.append(piece)
    log.close()
    assert log.read(1) == b"".join(pieces)


def test_a_log_on_a_full_disk_appends_nothing(tmp_path: Path) -> None:
    """After space is freed, a new file is started, without the data that did not fit."""
    log = HostLog(tmp_path)
    log.start_file(1, b"one")
    log.append(b", two")
    size = (tmp_path / "1.log").stat().st_size
    with limit_file_size(size):
        with pytest.raises(NotWrittenDown, match="File too large"):
            log.append(bytes(size))
        with pytest.raises(NotWrittenDown):
            log.start_file(2, bytes(size))
    assert [(file.name, file.read_bytes()) for file in tmp_path.iterdir()] == [("1.log", b"one, two")]
    log.start_file(2, b"three")
    log.close()
    assert log.read(2) == b"three"


def test_data_of_a_failed_sync_is_discarded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The result of a failed sync is unknown: it is not repeated, and the next file continues without that data."""
    log = HostLog(tmp_path)
    log.start_file(1, b"one")
    write = os.pwrite

    def fail(*arguments: Any) -> None:
        write(*arguments)
        raise OSError(errno.EIO, "broken")

    with monkeypatch.context() as broken:
        broken.setattr(os, "pwrite", fail)
        with pytest.raises(NotWrittenDown, match="broken"):
            log.append(b", two")
    log.start_file(2, b"three")
    assert log.read(1) == b"one"


def test_appended_data_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The write itself is synchronous, so the data is durable on return."""
    log, write, flags = HostLog(tmp_path), os.pwrite, []

    def seen(descriptor: int, content: memoryview, offset: int) -> int:
        flags.append(fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DSYNC)
        return write(descriptor, content, offset)

    monkeypatch.setattr(os, "pwrite", seen)
    log.start_file(1, b"one")
    log.append(b", two")
    log.close_without_truncating()
    log.resume_at_offset(1, len(b"one, two"))
    log.append(b", three")
    assert flags == [os.O_DSYNC, os.O_DSYNC]


def test_a_fifo_does_not_block_a_reader(tmp_path: Path) -> None:
    """The coordinator and the link can write into the domain's directory, which every role reads."""
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "folder").mkdir()
    for name in ("pipe", "folder"):
        with pytest.raises(OSError, match="not a regular file"):
            HostDisk(tmp_path).read(name)
    assert [path for path in list_open_files() if path.is_relative_to(tmp_path)] == []


def test_a_failed_lock_attempt_does_not_release_the_existing_lock(tmp_path: Path) -> None:
    """Two tasks of the authentication service try to lock one disk, and the second gives up."""
    disk = HostDisk(tmp_path)
    disk.lock()
    with pytest.raises(OperatorError, match="is in use"):
        disk.lock()
    disk.unlock()
    disk.lock()
    disk.unlock()
