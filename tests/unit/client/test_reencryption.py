"""A repeated move does not take a file's header for proof that the file has moved."""

import io
import os
from base64 import b64encode

import pytest

from keystead.client import messages, reencryption
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.client_options import ConnectionOptions
from tests.unit.host.access_lists import encode_access_list

ARN = "arn:aws:kms:us-east-1:000000000000:key/11111111-1111-4111-8111-111111111111"


class OneKeyService:
    """Has one key with one data key."""

    endpoint, region = "memory", "us-east-1"

    def request(self, operation, **members):
        return {"KeyMetadata": {"Arn": ARN}, "KeyId": ARN, "Plaintext": b64encode(bytes(32)), "CiphertextBlob": "AAAA"}


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(reencryption, "create_isolated_client", lambda *_: OneKeyService())
    keys = messages.DataKeyProvider(OneKeyService(), [ARN], {})
    path = tmp_path / "file"
    path.write_bytes(b"".join(messages.encrypt_stream(io.BytesIO(b"anvils"), keys)))
    return path


def move(file, mode=None):
    changes = reencryption.Changes(
        keys=[ARN], context={}, removed_context=(), mode=mode, source_profile="old", source_region=None
    )
    reencryption.reencrypt_files(ConnectionOptions(profile="new"), [str(file)], changes, as_json=False)


def test_a_damaged_file_with_the_new_key_does_not_count_as_moved(file):
    move(file)
    file.write_bytes(file.read_bytes()[:-1])
    with pytest.raises(OperatorError, match="1 of 1 files"):
        move(file)


def test_a_move_leaves_a_file_with_a_key_outside_a_kms(file):
    file.write_bytes(file.read_bytes().replace(b"aws-kms", b"raw-rsa"))
    with pytest.raises(ForbiddenError):
        move(file)


def test_a_moved_file_gets_a_new_mode_but_not_the_access_list_of_its_directory(file):
    os.setxattr(file.parent, "system.posix_acl_default", encode_access_list(2))
    move(file, 0o660)
    assert file.stat().st_mode & 0o777 == 0o660
    assert "system.posix_acl_access" not in os.listxattr(file)
