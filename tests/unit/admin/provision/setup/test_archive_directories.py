"""Archivers with different user IDs share one directory."""

import os
import stat

import pytest

from keystead.admin.provision.setup.archive_directories import prepare_directories


@pytest.fixture
def archive(tmp_path):
    """Return a directory that does not belong to the host's archiver."""
    for directory in ("etc", "var/lib/keystead", "archive"):
        (tmp_path / directory).mkdir(mode=0o700, parents=True)
    (tmp_path / "etc/passwd").write_text("keystead-audit:x:54321:\n")
    (tmp_path / "etc/group").write_text(f"keystead-audit:x:54321:\nkeystead-archive:x:{os.getgid()}:\n")
    return tmp_path / "archive"


def test_the_archive_of_another_host_is_shared_and_keeps_its_owner(archive, capsys):
    (archive / ("ab" * 16)).mkdir()
    prepare_directories(["/archive"], archive.parent)
    assert (archive.stat().st_uid, stat.S_IMODE(archive.stat().st_mode)) == (os.getuid(), 0o1770)
    assert "stay on this disk" not in capsys.readouterr().err


def test_a_directory_with_other_files_is_left_to_the_operator(archive, capsys):
    (archive / "letters").mkdir()
    prepare_directories(["/archive"], archive.parent)
    assert stat.S_IMODE(archive.stat().st_mode) == 0o700
    assert "chmod g+rwx,+t" in capsys.readouterr().err
