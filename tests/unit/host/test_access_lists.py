"""A file that replaces another one does not take its directory's default access control list."""

import os

import pytest

from keystead.client.reencryption import _copy_permissions
from keystead.host.open_directories import _copy_into_directory, open_directory
from tests.unit.host.access_lists import encode_access_list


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
