"""Recovery keys that were left on a host."""

from pathlib import Path

from keystead.backup.full import recovery_keys
from keystead.backup.state.known_keys import add_key_file, find_keys_on_host, record_restoring_key
from keystead.primitives.digest import sha256


def test_a_key_is_found_until_its_file_is_gone(tmp_path):
    file = tmp_path / "any-name"
    keys = recovery_keys.add_recipient(recovery_keys.WriterKeys(), recovery_keys.load_or_create_recovery_key(file))
    recovery_keys.write_writer_keys(tmp_path, add_key_file(keys, file))
    assert find_keys_on_host(tmp_path) == [file]
    file.unlink()
    assert find_keys_on_host(tmp_path) == []


def test_only_a_key_of_this_host_counts_in_the_usual_place(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    record_restoring_key(tmp_path, recovery_keys.load_or_create_recovery_key(Path("own.key")), "target")
    recovery_keys.load_or_create_recovery_key(Path("recovery.key"))
    assert find_keys_on_host(tmp_path) == []
    Path("own.key").replace("recovery.key")
    assert find_keys_on_host(tmp_path) == [tmp_path / "recovery.key"]


def test_the_files_do_not_change_the_digest_that_earlier_versions_compute():
    assert recovery_keys.WriterKeys(key_files=("a",)).digest == sha256(b'{"recipients":[],"root_secrets":null}').hex()
