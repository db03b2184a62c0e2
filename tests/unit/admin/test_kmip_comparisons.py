"""An import compares key material, and the limits of a KMIP client belong to an authenticated user."""

import asyncio
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from keystead.admin.kmip import import_objects
from keystead.errors import SignatureError
from keystead.primitives.digest import require_equal
from keystead.services.kmip.object_store import KmipCaller, KmipObjectStore


def make_response(material):
    item = Mock(**{"as_bytes.return_value": material})
    item.require.return_value = item
    return Mock(fields=[item])


@pytest.mark.parametrize("copied", [b"same", b"else"])
def test_a_copy_with_other_key_material_differs(monkeypatch, copied):
    monkeypatch.setattr(import_objects, "KeyBlock", MagicMock())
    is_same = import_objects._has_same_value(make_response(b"same"), make_response(copied))  # noqa: SLF001
    assert is_same == (copied == b"same")


def test_an_unknown_certificate_identifies_no_client():
    store = Mock(
        _users={}, authenticate=AsyncMock(side_effect=lambda caller: require_equal(b"known", caller.fingerprint))
    )
    with pytest.raises(SignatureError):
        asyncio.run(KmipObjectStore.identify(store, KmipCaller(b"unknown", "127.0.0.1")))
