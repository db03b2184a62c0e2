"""Tests of an application, with the throwaway Keystead of ``keystead_client.pytest_plugin``."""

import boto3
import pytest
from botocore.client import BaseClient

from keystead_client import NoKeyError, Tenants

tenants = Tenants(prefix="tenant/")


def test_an_order_decrypts() -> None:
    """The library needs no fixture, even if it is set up at import."""
    tenants.create("acme")
    assert tenants.decrypt("acme", tenants.encrypt("acme", b"3 anvils")) == b"3 anvils"


def test_an_erased_tenant_has_no_orders(eraser: boto3.Session) -> None:
    """Erasing takes separate credentials, as in production."""
    tenants.create("leaving")
    order = tenants.encrypt("leaving", b"3 anvils")
    Tenants(prefix="tenant/", session=eraser).erase("leaving")
    with pytest.raises(NoKeyError):
        tenants.decrypt("leaving", order)


def test_a_disabled_key_takes_no_orders(kms: BaseClient, key: str) -> None:
    """A test may break its key, because each test has its own."""
    kms.disable_key(KeyId=key)
    with pytest.raises(kms.exceptions.DisabledException):
        kms.encrypt(KeyId=key, Plaintext=b"3 anvils")
