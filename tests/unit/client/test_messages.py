"""Messages with a required encryption context, which the header does not store."""

import io
from base64 import b64encode

import pytest
from aws_encryption_sdk import EncryptionSDKClient
from aws_encryption_sdk.materials_managers.default import DefaultCryptoMaterialsManager

from keystead.client import messages
from keystead.errors import ForbiddenError, FormatError, NotFoundError, ServiceError

ARN = "arn:aws:kms:us-east-1:000000000000:key/11111111-1111-4111-8111-111111111111"
CONTEXT = {"tenant": "7", "year": "1"}


class Service:
    """Has one data key, which is bound to the context of the first request."""

    endpoint, region, account = "memory", "us-east-1", "000000000000"
    context = None
    ignores_context = False

    def request(self, operation, **members):
        self.context = self.context or members["EncryptionContext"]
        if members["EncryptionContext"] != self.context and not self.ignores_context:
            raise ServiceError("InvalidCiphertextException", "")
        return {"KeyId": ARN, "Plaintext": b64encode(bytes(32)), "CiphertextBlob": "AAAA"}


class TenantRequiringManager(DefaultCryptoMaterialsManager):
    def get_encryption_materials(self, request):
        materials = super().get_encryption_materials(request)
        materials.required_encryption_context_keys = ["tenant"]
        return materials


@pytest.fixture
def service(monkeypatch):
    monkeypatch.setattr(messages, "_is_foreign", lambda _: False)
    return Service()


@pytest.fixture
def decrypt(service):
    manager = TenantRequiringManager(messages.DataKeyProvider(service, [ARN], {}))
    message, header = EncryptionSDKClient().encrypt(
        source=b"pay", materials_manager=manager, encryption_context=CONTEXT
    )
    assert "tenant" not in header.encryption_context
    return lambda context: b"".join(
        messages.decrypt_stream(io.BytesIO(message), messages.DataKeyProvider(service, (), context))
    )


@pytest.mark.parametrize("context", [{"tenant": "7"}, CONTEXT])
def test_the_required_pairs_open_the_message(decrypt, context):
    assert decrypt(context) == b"pay"


@pytest.mark.parametrize("wrong", [{"tenant": "8"}, {"year": "2"}, {"surplus": "1"}])
def test_a_wrong_pair_is_refused(decrypt, wrong):
    with pytest.raises(ForbiddenError, match="not encrypted with the context"):
        decrypt(CONTEXT | wrong)


def test_without_the_required_pairs_the_error_asks_for_them(decrypt):
    with pytest.raises(NotFoundError, match="context that it does not store") as raised:
        decrypt({})
    assert "add --context NAME=VALUE" in raised.value.next_step


def test_a_large_frame_is_taken_from_the_library_at_once(service):
    """Each smaller read would copy the rest of the frame."""
    frame = 2 * 1024 * 1024
    keys = messages.DataKeyProvider(service, [ARN], {})
    message, _ = EncryptionSDKClient().encrypt(source=bytes(2 * frame + 1), key_provider=keys, frame_length=frame)
    assert list(map(len, messages.decrypt_stream(io.BytesIO(message), keys))) == [frame, frame, 1]


def test_the_header_authenticates_the_pairs_too(decrypt, service):
    service.ignores_context = True
    with pytest.raises(FormatError):
        decrypt({"tenant": "8"})
