"""A file that replaces another one does not take its directory's default access control list."""

import os
import struct

import pytest

from keystead.client.reencryption import _copy_permissions
from keystead.host.open_directories import _copy_into_directory, open_directory


def encode_access_list(user: int) -> bytes:
    """Return Linux's encoding of a list that lets the owner, this user and the group read and write."""
    entries = ((0x01, 6, -1), (0x02, 6, user), (0x04, 6, -1), (0x10, 6, -1), (0x20, 0, -1))
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def read_permissions(path):
    return path.stat().st_mode, {name: os.getxattr(path, name) for name in os.listxattr(path)}


@pytest.fixture(params=["without a list", "with its own list"])
def original(request, tmp_path):
    path = tmp_path / "original"
    path.touch()
    path.chmod(0o660)
    if request.param == "with its own list":
        os.setxattr(path, "system.posix_acl_access", encode_access_list(1))
    os.setxattr(tmp_path, "system.posix_acl_default", encode_access_list(2))
    return path


def test_a_reencrypted_file_has_the_permissions_of_the_original(original, tmp_path):
    with original.open() as source, (tmp_path / "new").open("w") as target:
        _copy_permissions(source.fileno(), target.fileno(), None)
    assert read_permissions(tmp_path / "new") == read_permissions(original)


def test_a_file_from_another_file_system_has_the_permissions_of_the_original(original, tmp_path):
    with open_directory(tmp_path) as directory:
        _copy_into_directory(directory, original, "new")
    assert read_permissions(tmp_path / "new") == read_permissions(original)
