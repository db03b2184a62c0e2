"""A sidecar cannot use a shared volume to reach the files of its service."""

import stat
from pathlib import Path

import pytest

from keystead.bootstrap.pod.volumes import create_directory
from keystead.errors import ForbiddenError
from tests.unit.host.ownership import give_to_another_user


def test_no_directory_is_shared_through_another_user_s_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    private, link = tmp_path / "private", tmp_path / "shared"
    private.mkdir(mode=0o700)
    link.symlink_to(private)
    give_to_another_user(link, monkeypatch)
    with pytest.raises(ForbiddenError, match="link that another user made"):
        create_directory(link)
    assert not private.stat().st_mode & stat.S_IRWXG
