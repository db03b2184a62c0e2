"""What the authentication service gives to the archiver of its trail, while it and commands write on."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from keystead.bootstrap.identity_trail import (
    format_audit_trail_directory_name,
    open_authentication_audit_trail,
    open_trail_for_archiver,
)
from keystead.core.audit import archiving
from keystead.core.audit.breaks import read_extent
from keystead.core.audit.reading import TrailReader
from keystead.host.system import HostClock, HostDisk
from keystead.services.authentication.audit_trail import ArchivableAuditTrail, IdentityAuditTrail
from tests.simulators.identity_trail import AUDIT_EVENT, KEY, SERVICE, read_host_audit_trail

LATER_TIME_MS = 1_000_000


@pytest.fixture
def trail(tmp_path: Path) -> Iterator[IdentityAuditTrail]:
    """Return the trail as the running service writes it."""
    with open_authentication_audit_trail(tmp_path, KEY) as trail:
        yield trail


@pytest.fixture
def archivable_trail(tmp_path: Path) -> ArchivableAuditTrail:
    """Return it as the archiver gets it."""
    return open_trail_for_archiver(tmp_path, KEY)


def finish(archived: ArchivableAuditTrail) -> int:
    """Finish the current part; return the number of the last finished one."""
    archived.rotate_file_if_old(HostClock().now() + 2 * LATER_TIME_MS)
    return archived.last_finished_file_number


def test_an_audit_file_is_finished_while_others_write(
    trail: IdentityAuditTrail, archivable_trail: ArchivableAuditTrail, tmp_path: Path
) -> None:
    """They go on in the next one. An empty part is never finished."""
    assert finish(archivable_trail) == 0
    trail.record(AUDIT_EVENT)
    archivable_trail.rotate_file_if_old(HostClock().now())
    assert (archivable_trail.last_finished_file_number, archivable_trail.get_disk_usage().oldest) == (0, 1)
    assert [finish(archivable_trail) for _ in range(3)] == [1, 1, 1]
    trail.record(AUDIT_EVENT)
    with open_authentication_audit_trail(tmp_path, KEY) as command:
        command.record(AUDIT_EVENT)
    trail.record(AUDIT_EVENT)
    assert finish(archivable_trail) == 2
    reader, found = read_host_audit_trail(tmp_path)
    assert (len(found), reader.signed, reader.part) == (4, 4, 3)


def test_archived_audit_files_can_be_removed(
    trail: IdentityAuditTrail, archivable_trail: ArchivableAuditTrail, tmp_path: Path
) -> None:
    """The rest is a valid trail, and goes on."""
    trail.record(AUDIT_EVENT)
    finish(archivable_trail)
    content = archivable_trail.read(1, 0, archiving.MAX_CHUNK_BYTES)
    archivable_trail.remove_oldest_file(1, archiving.verify_audit_file(content).digest)
    trail.record(AUDIT_EVENT)
    folder = tmp_path / format_audit_trail_directory_name(SERVICE.operator.id)
    assert [path.name for path in folder.iterdir()] == ["2.log"]
    (entry,) = TrailReader().read((folder / "2.log").read_bytes())
    assert entry.number == 2


def test_the_archiver_does_not_wait_for_writers(
    trail: IdentityAuditTrail, archivable_trail: ArchivableAuditTrail, tmp_path: Path
) -> None:
    """A command that was stopped while it writes must not stop the service, which answers the archiver itself."""
    trail.record(AUDIT_EVENT)
    stopped = HostDisk(tmp_path / format_audit_trail_directory_name(SERVICE.operator.id))
    stopped.lock()
    assert finish(archivable_trail) == 0
    stopped.unlock()
    assert finish(archivable_trail) == 1


def test_files_after_a_gap_are_offered_to_the_archiver(trail, archivable_trail, tmp_path):
    trail.record(AUDIT_EVENT)
    finish(archivable_trail)
    trail.record(AUDIT_EVENT)
    (tmp_path / trail.directory_name / "2.log").unlink()
    trail.record(AUDIT_EVENT)
    finish(archivable_trail)
    assert (archivable_trail.last_finished_file_number, archivable_trail.read(2, 0, 1)) == (3, b"")


def test_the_extent_records_the_files_that_the_archiver_has_fetched(trail, archivable_trail, tmp_path):
    trail.record(AUDIT_EVENT)
    archivable_trail.read(finish(archivable_trail), 0, 1)
    finish(archivable_trail)
    trail.record(AUDIT_EVENT)
    trail.count_unacknowledged_breaks()
    assert read_extent(HostDisk(tmp_path), trail.directory_name).exported == ((1, 1),)
