"""Checks of XKS proxy responses; ``services/key_stores`` tests the client against a proxy."""

import pytest

from keystead.core.key_stores.store import KeyStoreError, KeyStoreFailure
from keystead.core.protocols.xks_proxy import (
    RequestMetadata,
    XksEncryptRequest,
    XksEncryptResponse,
    extract_outer_ciphertext,
)
from keystead.primitives.digest import sha256

ENCRYPT_REQUEST = XksEncryptRequest(
    request_metadata=RequestMetadata(kms_request_id="1", kms_operation="Encrypt"),
    plaintext=b"inner",
    additional_authenticated_data=b"arn",
)


def make_encrypt_response(ciphertext: bytes) -> XksEncryptResponse:
    """Return a response with this ciphertext and a valid integrity value."""
    vector, tag = bytes(12), bytes(16)
    return XksEncryptResponse(
        ciphertext=ciphertext,
        initialization_vector=vector,
        authentication_tag=tag,
        ciphertext_data_integrity_value=sha256(b"arn", b"", vector, ciphertext, tag),
    )


def test_a_ciphertext_of_another_length_than_its_plaintext_is_refused() -> None:
    """AES-GCM keeps the length, so the proxy used something else."""
    assert extract_outer_ciphertext(ENCRYPT_REQUEST, make_encrypt_response(b"outer")).ciphertext == b"outer"
    for other in (b"oute", b"outer "):
        with pytest.raises(KeyStoreError) as caught:
            extract_outer_ciphertext(ENCRYPT_REQUEST, make_encrypt_response(other))
        assert caught.value.codes is KeyStoreFailure.UNREADABLE.value
