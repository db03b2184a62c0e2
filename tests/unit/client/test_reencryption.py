"""A repeated move does not take a file's header for proof that the file has moved."""

import io
import os
from base64 import b64encode
from types import SimpleNamespace

import pytest

from keystead.cli.app import run_cli
from keystead.client import messages, reencryption
from keystead.client.isolated_profile import create_isolated_client
from keystead.errors import ServiceError
from keystead.host.client_options import ConnectionOptions
from keystead.host.exit_status import ExitStatus
from tests.unit.client.scripted_server import serve_responses
from tests.unit.host.access_lists import encode_access_list

ARN = "arn:aws:kms:us-east-1:000000000000:key/11111111-1111-4111-8111-111111111111"


class OneKeyService:
    """Has one key with one data key."""

    endpoint, region = "memory", "us-east-1"

    def request(self, operation, **members):
        return {"KeyMetadata": {"Arn": ARN}, "KeyId": ARN, "Plaintext": b64encode(bytes(32)), "CiphertextBlob": "AAAA"}


class AnotherKeyService(OneKeyService):
    def request(self, operation, **members):
        return super().request(operation, **members) | {"KeyId": ARN.replace("1111", "2222")}


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(reencryption, "create_isolated_client", lambda *_: OneKeyService())
    keys = messages.DataKeyProvider(OneKeyService(), [ARN], {})
    path = tmp_path / "file"
    path.write_bytes(b"".join(messages.encrypt_stream(io.BytesIO(b"anvils"), keys)))
    return path


def move(file, mode=None, times=1, status=ExitStatus.DONE):
    changes = reencryption.Changes(
        keys=[ARN], context={}, removed_context=(), mode=mode, source_profile="old", source_region=None
    )
    result = reencryption.reencrypt_files(ConnectionOptions(profile="new"), [str(file)] * times, changes)
    assert result.status == status
    return str(result.remarks)


def test_a_damaged_file_with_the_new_key_does_not_count_as_moved(file):
    move(file)
    file.write_bytes(file.read_bytes()[:-1])
    assert "1 of 1 files" in move(file, status=ExitStatus.FAILED)


def test_a_move_leaves_a_file_with_a_key_outside_a_kms(file):
    file.write_bytes(file.read_bytes().replace(b"aws-kms", b"raw-rsa"))
    move(file, status=ExitStatus.REFUSED)


def test_new_keys_do_not_silently_replace_a_key_outside_a_kms(file, monkeypatch, capfd):
    file.write_bytes(file.read_bytes().replace(b"aws-kms", b"raw-rsa"))
    monkeypatch.setattr(reencryption, "create_client", lambda *_, **__: OneKeyService())
    assert run_cli(["reencrypt", str(file), "--key", ARN]) == ExitStatus.REFUSED
    assert "add --give-up-key raw-rsa/" in capfd.readouterr().err


def test_a_file_stays_if_its_new_data_key_may_not_be_decrypted(file, monkeypatch):
    class EncryptingService(OneKeyService):
        def request(self, operation, **members):
            if operation == "Decrypt":
                raise ServiceError("AccessDeniedException", "you may only encrypt")
            return super().request(operation, **members)

    clients = {"old": OneKeyService(), "new": EncryptingService()}
    monkeypatch.setattr(reencryption, "create_isolated_client", lambda name, _: clients[name])
    old_keys = messages.DataKeyProvider(AnotherKeyService(), ["old"], {})
    file.write_bytes(before := b"".join(messages.encrypt_stream(io.BytesIO(b"anvils"), old_keys)))
    move(file, status=ExitStatus.REFUSED)
    assert file.read_bytes() == before


def test_a_key_that_aws_does_not_find_by_its_bare_id_belongs_to_another_account(file):
    class AnotherAccountsService(OneKeyService):
        def request(self, operation, **members):
            if members["KeyId"] not in {None, ARN}:
                raise ServiceError("NotFoundException", "no such key in this account")
            return super().request(operation, **members)

    def decrypt(*keys):
        provider = messages.DataKeyProvider(AnotherAccountsService(), keys, {})
        return b"".join(messages.decrypt_stream(io.BytesIO(file.read_bytes()), provider))

    with pytest.raises(messages.UnnamedKeyError):
        decrypt()
    assert decrypt(ARN) == b"anvils"


def test_a_moved_file_gets_a_new_mode_but_not_the_access_list_of_its_directory(file):
    os.setxattr(file.parent, "system.posix_acl_default", encode_access_list(2))
    move(file, 0o660)
    assert file.stat().st_mode & 0o777 == 0o660
    assert "system.posix_acl_access" not in os.listxattr(file)


def test_a_backup_is_asked_for_before_the_first_file_is_replaced(file, capfd):
    move(file, 0o660)
    assert "have a backup taken now" in capfd.readouterr().err.partition("[1/1]")[0]


@pytest.mark.parametrize(
    ("setting", "response"),
    [
        ("aws_access_key_id = a\naws_secret_access_key = b", (400, b'{"__type": "ExpiredTokenException"}')),
        (
            "source_profile = base\nrole_arn = arn:aws:iam::111122223333:role/reader",
            (403, b"<ErrorResponse><Error><Code>ExpiredToken</Code></Error></ErrorResponse>"),
        ),
    ],
    ids=["session", "role"],
)
def test_an_expired_login_is_tried_once(file, monkeypatch, capfd, setting, response):
    file.write_bytes(file.read_bytes().replace(b"us-east-1", b"us-west-2"))
    config = file.with_name("config")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(config))
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")  # newer versions of botocore repeat the request within one login
    with serve_responses([response]) as (url, requests):
        config.write_text(
            "[profile base]\naws_access_key_id = a\naws_secret_access_key = b\n"
            f"[profile old]\nregion = us-west-2\nendpoint_url = {url}\n{setting}\n"
        )
        clients = {"old": create_isolated_client("old", None), "new": OneKeyService()}
        monkeypatch.setattr(reencryption, "create_isolated_client", lambda name, _: clients[name])
        assert "3 of 3 files" in move(file, times=3, status=ExitStatus.REFUSED)
    printed = capfd.readouterr().err
    assert len(requests) == printed.count("ExpiredToken") == 1
    assert "aws sts get-caller-identity --profile old" in printed


def test_a_directory_stands_for_the_encrypted_files_below_it(file, capfd):
    directory = file.parent / "reports"
    (directory / "2027").mkdir(parents=True)
    inner = file.rename(directory / "2027" / "a\u202fb")
    (directory / "link").symlink_to(inner)
    (directory / "notes").write_text("not encrypted")
    move(directory, 0o660)
    assert inner.stat().st_mode & 0o777 == 0o660
    printed = capfd.readouterr().err
    assert "[1/1]" in printed
    assert f"skipped as not encrypted, or damaged: {directory}/notes" in printed


def test_a_link_does_not_lead_out_of_the_directory(file):
    directory = file.parent / "shared"
    directory.mkdir()
    (directory / "link").symlink_to(file)
    before = file.read_bytes()
    assert "1 of 1 files" in move(directory, 0o660, status=ExitStatus.NOT_FOUND)
    assert file.read_bytes() == before


def test_a_context_name_is_not_both_added_and_removed(capsys):
    assert run_cli(["reencrypt", "file", "--context", "a=1", "--remove-context", "a"]) == ExitStatus.USAGE
    assert "a would be both added to the context and removed" in capsys.readouterr().err


def test_a_mode_is_refused_where_it_has_no_effect(monkeypatch, capsys):
    monkeypatch.setattr("keystead.cli.files.sys", SimpleNamespace(platform="win32"))
    assert run_cli(["reencrypt", "file.enc", "--mode", "640"]) == ExitStatus.USAGE
    assert "--mode has no effect on Windows" in capsys.readouterr().err
