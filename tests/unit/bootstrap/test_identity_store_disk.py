"""The authentication service reads the identity store's file again only if it has changed."""

import os

from keystead.bootstrap.identity_store_disk import DiskWithIdentityStoreCache, StoreFileCache

NAME = "credentials.sealed"


def test_an_unchanged_file_is_not_read_again(tmp_path):
    cache, content = StoreFileCache(tmp_path), b"a" * 100
    assert DiskWithIdentityStoreCache(cache).read(NAME) is None
    DiskWithIdentityStoreCache(cache).write(NAME, content)
    assert DiskWithIdentityStoreCache(cache).read(NAME) is content


def test_another_file_with_the_same_inode_size_and_time_is_read(tmp_path):
    disk, file = DiskWithIdentityStoreCache(StoreFileCache(tmp_path)), tmp_path / NAME
    disk.write(NAME, b"a" * 100)
    before = file.stat()
    file.write_bytes(b"b" * 100)
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert disk.read(NAME) == b"b" * 100


def test_a_file_that_is_damaged_after_its_nonce_is_read(tmp_path):
    disk = DiskWithIdentityStoreCache(StoreFileCache(tmp_path))
    disk.write(NAME, b"a" * 100)
    (tmp_path / NAME).write_bytes(b"a" * 99)
    assert disk.read(NAME) == b"a" * 99
