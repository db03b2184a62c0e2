"""Files that are written into an open directory appear completely or not at all."""

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from keystead.host.open_directories import move_file_into_directory, open_directory, write_owner_only_file
from tests.process_files import limit_file_size

CONTENT = b"more than the disk can hold"


@pytest.fixture
def source():
    """A file on another file system, so that moving it takes a copy."""
    with TemporaryDirectory(dir="/dev/shm") as staging:
        path = Path(staging, "backup")
        path.write_bytes(CONTENT)
        yield path


def test_a_move_to_a_full_disk_leaves_no_partial_file(tmp_path, source):
    """Each backup has a new name, so no later job would remove it."""
    with open_directory(tmp_path) as directory, limit_file_size(5), pytest.raises(OSError, match="File too large"):
        move_file_into_directory(directory, source, "backup")
    assert list(tmp_path.iterdir()) == []
    assert source.read_bytes() == CONTENT


def test_a_move_that_cannot_take_its_name_leaves_no_copy(tmp_path, source):
    (tmp_path / "backup").mkdir()
    with open_directory(tmp_path) as directory, pytest.raises(IsADirectoryError):
        move_file_into_directory(directory, source, "backup")
    assert [path.name for path in tmp_path.iterdir()] == ["backup"]
    assert source.read_bytes() == CONTENT


def test_a_write_to_a_full_disk_leaves_only_the_previous_file(tmp_path):
    with open_directory(tmp_path) as directory:
        write_owner_only_file(directory, "report", b"first")
        with limit_file_size(5), pytest.raises(OSError, match="File too large"):
            write_owner_only_file(directory, "report", CONTENT)
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"first"]
