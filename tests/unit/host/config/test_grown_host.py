"""The configuration of a host after ``keystead host grow``."""

from typing import Any

import pytest
from msgspec.structs import replace

from keystead.errors import ForbiddenError
from keystead.host.builtin_database import DATABASE_URL
from keystead.host.config import production
from keystead.host.config.grown_host import configure_grown_host
from keystead.host.config.service_table import TlsServerSettings

BARE = production.ProductionSettings(domain="00", region="eu-central-1", modules={"module-1": False})
FULL = replace(
    BARE,
    kmip=TlsServerSettings(port=5696),
    identity=production.IdentityServiceSettings(),
    object_store="https://s3.example",
    events=True,
    audit_archives=("/mnt/archive",),
    issuer_hosts=("issuer.example",),
)
GROWTH = {"database": DATABASE_URL, "has_database_credentials": True, "name": "host-a", "address": "a.example:7601"}


def grow(current: dict[str, Any]) -> dict[str, Any]:
    return current | configure_grown_host(current, replace(BARE, **GROWTH))


@pytest.mark.parametrize("settings", [BARE, FULL, replace(FULL, name="host-a")])
def test_a_grown_host_is_configured_like_a_new_one(settings: production.ProductionSettings) -> None:
    expected = production.build_configurations(replace(settings, **GROWTH))
    assert grow(production.build_configurations(settings)) == expected


def test_edits_stay() -> None:
    current = production.build_configurations(BARE)
    current["cryptography"] = replace(current["cryptography"], port=443)
    assert grow(current)["cryptography"].port == 443


def test_key_stores_move_into_the_database_from_which_backups_read_them() -> None:
    current = production.build_configurations(replace(BARE, key_stores=production.KEY_STORE_BACKENDS_FILE))
    assert grow(current)["keystores"].register.startswith(DATABASE_URL)


def test_a_service_with_another_database_is_refused() -> None:
    current = production.build_configurations(BARE)
    current["coordinator"] = replace(current["coordinator"], repository="/srv/keys.sqlite")
    with pytest.raises(ForbiddenError, match=r"repository in coordinator\.toml"):
        grow(current)
