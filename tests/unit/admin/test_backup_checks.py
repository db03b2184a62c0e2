"""Each step of an encrypted backup stops at a forged domain, an unusable target or a key that does not work."""

import io
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from keystead.admin.backup import single, writer
from keystead.admin.backup.restore import from_target
from keystead.admin.backup.settings import continuous, setup
from keystead.errors import OperatorError, SealError, SignatureError
from keystead.primitives.digest import require_equal
from keystead.services.security_module import backup_proof


def fake_verification(*digests):
    """Return a function whose successive calls accept only the digest ``genuine``."""
    remaining = iter(digests)

    def verify(*_):
        require_equal(b"genuine", next(remaining))
        return Mock()

    return verify


def replace_names(monkeypatch, module, *names):
    for name in names:
        monkeypatch.setattr(module, name, MagicMock())


@pytest.fixture
def write_backup(monkeypatch, tmp_path):
    """Return a function that runs the writer on a copy whose domain has this digest."""
    replace_names(monkeypatch, writer, "create", "recovery_keys", "includes_root_secrets", "continuous_files")
    monkeypatch.setattr(writer, "hash_domain_files", lambda *_: b"genuine")
    copy = Mock(directory=tmp_path, database=tmp_path / "database")
    monkeypatch.setattr(writer, "create_scratch", lambda _: nullcontext(copy))
    run = writer._write_backup  # noqa: SLF001
    return lambda digest: run(tmp_path, Mock(), "id", Mock(domain_digest=digest), io.BytesIO(), -1)


@pytest.mark.parametrize("digests", [(b"forged", b"genuine"), (b"genuine", b"forged")], ids=["host", "copy"])
def test_the_writer_refuses_a_forged_domain(write_backup, digests):
    writer.create.verify_domain.side_effect = fake_verification(*digests)
    with pytest.raises(SignatureError):
        write_backup(b"other")


def test_the_writer_writes_nothing_for_another_state_of_the_domain(write_backup):
    assert write_backup(b"other") == writer.WriterReport()


@pytest.mark.parametrize("digests", [(b"forged", b"genuine"), (b"genuine", b"forged")], ids=["host", "copy"])
def test_a_single_backup_refuses_a_forged_domain(monkeypatch, tmp_path, digests):
    replace_names(
        monkeypatch, single, "create", "writer", "commands", "create_scratch", "open_directory", "disable_memory_dumps"
    )
    replace_names(monkeypatch, single, "recovery_keys", "setup")
    single.create.build_manifest.side_effect = AssertionError("the backup went on")
    single.create.verify_domain.side_effect = fake_verification(*digests)
    with pytest.raises(SignatureError):
        single.take_encrypted_backup(tmp_path, tmp_path, tmp_path, None, root_slots=False, as_json=False)


def test_a_target_with_an_unknown_scheme_is_refused():
    with pytest.raises(OperatorError):
        continuous.require_usable_target(Path(), "ftp://backups", None, has_units=False)


def test_setup_checks_the_target_before_it_needs_the_service(monkeypatch, tmp_path):
    replace_names(monkeypatch, setup, "require_encrypted_backups", "continuous_units")
    with pytest.raises(OperatorError, match="neither a directory nor"):
        setup.set_up_backups(tmp_path, Mock(target="ftp://backups", s3_settings=None), as_json=False)


@pytest.mark.parametrize(("key_id", "failure"), [("other", None), ("key", SealError("damaged"))])
def test_a_proof_reports_a_swapped_record_and_a_key_that_does_not_decrypt(monkeypatch, key_id, failure):
    replace_names(
        monkeypatch,
        backup_proof,
        "DomainDirectory",
        "DomainKeys",
        "DomainVault",
        "HsmKeys",
        "RsaKeyPool",
        "CiphertextBlob",
    )
    monkeypatch.setattr(backup_proof, "_start_module", lambda *_: (Mock(), Mock(has_no_domain=False)))
    vault = backup_proof.DomainVault()
    vault.open_record().metadata = MagicMock(
        key_id=key_id,
        shredded=False,
        store=None,
        suspended=None,
    )
    vault.open_record().metadata.spec = "SYMMETRIC_DEFAULT"
    vault.decrypt.side_effect = failure
    output = backup_proof.open_keys(backup_proof.ProofInput(b"", {}, {"module-1": {}}), [("key", Mock())], Mock(), 0)
    assert (output.unreadable, output.opened) == (["key"], 0)


def test_a_backup_that_decrypts_is_verified_before_it_is_restored(monkeypatch, tmp_path):
    replace_names(monkeypatch, from_target, "encrypted_file", "commands", "show_progress", "format_time")
    from_target.commands.verify_unpacked_backup.side_effect = fake_verification(b"forged")
    with pytest.raises(SignatureError):
        from_target._unpack_first_intact([Mock()], tmp_path, None, [])  # noqa: SLF001
