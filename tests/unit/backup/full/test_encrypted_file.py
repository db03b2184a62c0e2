"""The file format of encrypted backups, and the parts around it that need no running host."""

from dataclasses import replace
from pathlib import Path

import pytest

from keystead.admin.backup.settings.listing import find_recoverable_keys
from keystead.backup.full import archive, encrypted_file, recovery_keys
from keystead.backup.full.scratch import create_temporary_directory
from keystead.core.backup.segments import EMPTY_JOURNAL_CHECKPOINT
from keystead.errors import ForbiddenError, SealError, SignatureError
from keystead.primitives import age
from keystead.services.security_module.backup_proof import ClosedKeys

IDENTITY = age.Identity(bytes(32))
(RECIPIENT,) = recovery_keys.add_recipient(recovery_keys.WriterKeys(), IDENTITY).recipients


def make_manifest(directory: Path, content: bytes) -> archive.Manifest:
    (directory / "secret").write_bytes(content)
    files = [archive.build_manifest_entry("secret", directory / "secret")]
    return archive.Manifest(1, "", 0, "", 1, [], root_slots=False, files=files)


def make_header(manifest: archive.Manifest, *recipients: recovery_keys.Recipient) -> encrypted_file.OpenedHeader:
    description = encrypted_file.Description(
        name="name",
        taken=0,
        domain="",
        domain_version=1,
        region="",
        manifest_digest=encrypted_file.hash_manifest(manifest),
        checkpoint=EMPTY_JOURNAL_CHECKPOINT,
        start=None,
    )
    return encrypted_file.build_header(description, recipients)


def write(directory: Path, header: encrypted_file.OpenedHeader, manifest: archive.Manifest) -> bytes:
    encrypted_file.write_file(directory / "file", header, archive.generate_archive(manifest, directory))
    return (directory / "file").read_bytes()


def read(file: bytes, directory: Path) -> bytes:
    encrypted_file.unpack_file([file], encrypted_file.open_header(file, IDENTITY), directory / "unpacked", None)
    return (directory / "unpacked" / "secret").read_bytes()


def test_the_most_recipients_fit_into_a_header(tmp_path: Path) -> None:
    keys = recovery_keys.WriterKeys()
    for number in reversed(range(recovery_keys.MAX_RECIPIENTS)):
        keys = recovery_keys.add_recipient(keys, age.Identity(bytes([number]) * 32))
    with pytest.raises(ForbiddenError, match="already have 16"):
        recovery_keys.add_recipient(keys, age.Identity(b"x" * 32))
    manifest = make_manifest(tmp_path, b"genuine")
    assert read(write(tmp_path, make_header(manifest, *keys.recipients), manifest), tmp_path) == b"genuine"


def test_knowing_the_recipient_is_not_enough_to_forge_a_backup(tmp_path: Path) -> None:
    manifest = make_manifest(tmp_path, b"forged")
    file = write(tmp_path, make_header(manifest, replace(RECIPIENT, tag_key=bytes(32))), manifest)
    with pytest.raises(SignatureError, match="forged"):
        read(file, tmp_path)


def test_knowing_the_file_key_is_not_enough_to_replace_the_archive(tmp_path: Path) -> None:
    header = make_header(make_manifest(tmp_path, b"genuine"), RECIPIENT)
    with pytest.raises(SealError, match="not the one that the header describes"):
        read(write(tmp_path, header, make_manifest(tmp_path, b"forged")), tmp_path)


def test_a_file_that_is_exchanged_after_its_header_was_read_is_rejected(tmp_path: Path) -> None:
    manifest = make_manifest(tmp_path, b"genuine")
    header = make_header(manifest, RECIPIENT)
    file = write(tmp_path, header, manifest)
    with pytest.raises(SealError, match="changed while"):
        encrypted_file.unpack_file([b"x", file[1:]], header, tmp_path / "unpacked", None)


def test_an_existing_recovery_key_is_used_and_never_replaced(tmp_path: Path) -> None:
    first = recovery_keys.load_or_create_recovery_key(tmp_path / "key")
    assert recovery_keys.load_or_create_recovery_key(tmp_path / "key").seed == first.seed
    (tmp_path / "empty").touch()
    with pytest.raises(ForbiddenError, match="not a recovery key"):
        recovery_keys.load_or_create_recovery_key(tmp_path / "empty")


def test_the_scratch_directory_of_a_killed_process_is_removed_but_not_one_in_use(tmp_path: Path) -> None:
    with create_temporary_directory(tmp_path) as used:
        (used / "secret").touch()
        left = used.with_name(f"{used.name}-left")
        (left / "data").mkdir(parents=True)
        with create_temporary_directory(tmp_path):
            assert (used / "secret").exists()
            assert not left.exists()
    assert not list(tmp_path.iterdir())


def test_a_backup_brings_back_what_was_closed_later_or_is_not_yet_destroyed() -> None:
    backups = [
        ClosedKeys(),
        None,
        ClosedKeys(suspended=["reinstated"], shredded=["shredded", "undeleted"], recoverable=["shredded", "undeleted"]),
        ClosedKeys(suspended=["suspended"], shredded=["shredded"]),
    ]
    assert find_recoverable_keys(backups) == [["shredded", "suspended"], None, ["shredded", "suspended"], []]


def test_what_a_backup_brings_back_is_unknown_if_no_key_of_the_newest_was_opened() -> None:
    assert find_recoverable_keys([ClosedKeys(), ClosedKeys(shredded=["earlier"]), None]) == [None, None, None]
