"""An operator's own build of SeaweedFS is checked before it runs on stored objects."""

from pathlib import Path

import pytest

from keystead.errors import ForbiddenError, NotFoundError, UsageError
from keystead.host.object_store import choose_seaweedfs_build
from keystead.host.seaweedfs_executable import TESTED_VERSION, inspect_build


def write_program(folder: Path, version_line: str) -> Path:
    """Return a program that reports a version, and knows only one of the recent options."""
    path = folder / "weed"
    path.write_text(f'#!/bin/sh\n[ "$1" = version ] && echo "{version_line}" || echo "  -s3.port.lance int"\n')
    path.chmod(0o700)
    return path


def write_volume(data: Path, offset_bytes: int) -> None:
    """Leave the description of a volume in a data directory, beside one that a crash left empty."""
    folder = data / "object-store" / "objects"
    folder.mkdir(parents=True)
    (folder / "documents_1.vif").write_text(f'{{"files": [], "version": 3, "bytesOffset": {offset_bytes}}}')
    (folder / "documents_2.vif").touch()


def test_the_storage_extra_has_the_tested_version(tmp_path: Path) -> None:
    write_volume(tmp_path, 5)
    build = choose_seaweedfs_build(tmp_path, None)
    assert (build.version, build.unknown_options, build.warning) == (TESTED_VERSION, (), "")


def test_an_older_build_runs_with_a_warning(tmp_path: Path) -> None:
    build = inspect_build(write_program(tmp_path, "version 30GB 4.18  linux amd64"))
    assert build.unknown_options == ("-s3.autoCreateBucket",)
    assert "SeaweedFS 4.18, older than the tested 4.48" in build.warning


@pytest.mark.parametrize(
    ("version_line", "problem"),
    [("version 30GB 4.09 linux amd64", "4.09, which is too old"), ("hello", "does not report a version")],
)
def test_an_unusable_program_is_refused(tmp_path: Path, version_line: str, problem: str) -> None:
    with pytest.raises(UsageError, match=problem):
        inspect_build(write_program(tmp_path, version_line))


def test_a_missing_program_is_refused(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError, match="cannot run"):
        choose_seaweedfs_build(tmp_path, tmp_path / "weed")


@pytest.mark.parametrize(("size", "offset_bytes", "needed"), [("30GB", 5, "8000GB"), ("8000GB", 4, "30GB")])
def test_a_build_with_another_index_format_is_refused(
    tmp_path: Path, size: str, offset_bytes: int, needed: str
) -> None:
    write_volume(tmp_path, offset_bytes)
    with pytest.raises(ForbiddenError, match=f"shows {needed}"):
        choose_seaweedfs_build(tmp_path, write_program(tmp_path, f"version {size} 4.48 linux amd64"))
