"""A changed host equals a new one with the same edits, and an operator's text stays text."""

import shlex
from pathlib import Path

import msgspec
import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from keystead.admin.common.systemd_units import quote_path
from keystead.admin.database_options import build_pgpass_content
from keystead.core.protocols.introductions import DatabaseHostAnnouncement
from keystead.errors import UsageError
from keystead.host.builtin_database import DATABASE_URL
from keystead.host.config import production, toml_io
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.reconfigure import reconfigure
from keystead.host.config.toml_edits import edit_text
from keystead.services.database import patroni
from keystead.services.database.files import DatabaseDirectories

BARE = production.ProductionSettings(domain="00", region="eu-central-1", modules={"module-1": False})
CHANGES = [
    {"kmip": TlsServerSettings(port=5697)},
    {"identity": True},
    {"object_store": "https://s3.example"},
    {"events": True},
    {"audit_archives": ("/mnt/archive",)},
    {"issuer_hosts": ("issuer.example",)},
    {"key_stores": production.KEY_STORE_BACKENDS_FILE},
    {"modules": {"module-1": False, "module-2": True}},
    {"host": "192.0.2.1", "port": 443},
    {"tls_cert": production.CERTIFICATE_FILE, "tls_key": production.CERTIFICATE_KEY_FILE},
    {"database": DATABASE_URL, "has_database_credentials": True, "name": "host-a", "address": "a.example:7601"},
]
EDITS = {
    "metrics": {"host": "192.0.2.2"},
    "coordinator": {"rotation_age": 5},
    **{name: {"standby_seconds": 0} for name in ("cryptography", "storage", "kmip")},
    **{name: {"audit_keep": 3} for name in ("module-1", "module-2")},
}
TEXT = st.lists(st.text(max_size=3) | st.sampled_from([*"\"'\\\n\r\x7f\u2028#%=", "\n[a]\n"]), max_size=6).map("".join)


def build_edited_host(settings: production.ProductionSettings) -> dict:
    generated = production.build_configurations(settings)
    return {name: toml_io.replace_fields(entry, EDITS.get(name, {})) for name, entry in generated.items()}


@given(st.permutations(CHANGES))
def test_the_order_of_changes_does_not_matter(changes: list[dict]) -> None:
    settings, current = BARE, build_edited_host(BARE)
    for change in changes:
        settings = replace(settings, **change)
        current |= reconfigure(current, {}, **change)
        assert current == build_edited_host(settings)


@pytest.mark.parametrize("change", CHANGES[:-1], ids=lambda change: next(iter(change)))
def test_a_repetition_completes_an_interrupted_change(change: dict) -> None:
    """Growing is left out, because it installs all files before any service starts."""
    current = build_edited_host(replace(BARE, object_store="https://s3.example", name="host-a"))
    desired = reconfigure(current, {}, **change)
    for count in range(len(desired) + 1):
        interrupted = current | dict(list(desired.items())[:count])
        assert interrupted | reconfigure(interrupted, {}, **change) == current | desired


def test_an_old_link_offers_an_added_service() -> None:
    current = production.build_configurations(replace(BARE, name="host-a"))
    current["coordinator"] = replace(current["coordinator"], name="")
    current["link"] = replace(current["link"], offers={})
    assert list(reconfigure(current, {}, events=True)["link"].offers) == ["events"]


@given(TEXT)
def test_text_stays_text_in_configuration_files(text: str) -> None:
    current = build_edited_host(replace(BARE, kmip=TlsServerSettings(port=5696)))
    overrides = {"coordinator": {"notify": [text], "others": {text: text}}}
    changes = dict.fromkeys(("host", "name", "address", "database", "object_store"), text)
    for name, desired in reconfigure(
        current, overrides, audit_archives=(text,), issuer_hosts=(text,), **changes
    ).items():
        former = current.get(name, desired)
        for written in filter(None, (toml_io.dump(desired), edit_text(toml_io.dump(former), former, desired))):
            assert toml_io.decode(written.encode(), Path(), type(desired)) == desired


@given(TEXT)
@example("/archive\nUser=root")
def test_a_path_stays_one_word_in_a_unit(path: str) -> None:
    if path.isprintable():
        assert shlex.split(quote_path(path)) == [path.replace("%", "%%")]
    else:
        with pytest.raises(UsageError):
            quote_path(path)


@given(st.sampled_from(["name", "address"]), TEXT | st.sampled_from(["no", "null", "1.0", "0x1f", "2027-01-01"]))
@example("name", "no")
@example("name", "host-a\n")
@example("address", "a.example sslmode=disable")
def test_text_stays_text_in_the_files_of_patroni(field: str, text: str) -> None:
    """Patroni reads our JSON as YAML, and copies both fields into PostgreSQL's settings and connection strings."""
    name, address = ({"name": "host-a", "address": "a.example"} | {field: text}).values()
    try:
        host = msgspec.convert([bytes(32), bytes(16), name, address, b"", b""], DatabaseHostAnnouncement)
    except msgspec.ValidationError:
        assert text != "no"
        return
    assert shlex.quote(text) == text
    configuration = patroni.build_configuration(host, DatabaseDirectories(*[Path("/a")] * 4), "", may_bootstrap=True)
    assert yaml.safe_load(msgspec.json.format(msgspec.json.encode(configuration))) == configuration


def test_a_password_stays_one_line_in_the_password_file(tmp_path: Path) -> None:
    (tmp_path / "password").write_bytes(b"a:b\r\nsecond line\n")
    assert build_pgpass_content(tmp_path / "password") == b"*:*:*:*:a:b\n"
