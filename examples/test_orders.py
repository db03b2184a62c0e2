"""Tests that use the fixtures of conftest.py."""

import pytest
from botocore.client import BaseClient


def test_an_order_decrypts(kms: BaseClient, key: str) -> None:
    """A ciphertext names its key."""
    ciphertext = kms.encrypt(KeyId=key, Plaintext=b"3 anvils")["CiphertextBlob"]
    assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"3 anvils"


def test_a_disabled_key_takes_no_orders(kms: BaseClient, key: str) -> None:
    """A test may break its key, because each test has its own."""
    kms.disable_key(KeyId=key)
    with pytest.raises(kms.exceptions.DisabledException):
        kms.encrypt(KeyId=key, Plaintext=b"3 anvils")
