import re
import tomllib
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.errors import UsageError
from keystead.host.config import production
from keystead.host.config.host_settings import HostSettings, TlsServerSettings
from keystead.host.config.overrides import require_known_processes
from keystead.host.config.settings_file import edit_text, list_changes, parse_settings, write_settings_file

FILE = Path("keystead.toml")
CHOSEN = HostSettings(
    port=443,
    tls_cert=Path("/a.pem"),
    tls_key=Path("/a.key"),
    request_quotas=("all=inf",),
    kmip=TlsServerSettings(tls_names=("kmip.example",)),
    overrides={"module": {"cache_mib": 5}, "eu-west-1/cryptography": {"request_quotas": {"all": "inf"}}},
)


def parse(text: str) -> HostSettings:
    return parse_settings(text.encode(), FILE)


def test_a_new_file_has_the_defaults_and_explains_every_setting() -> None:
    text = edit_text(None, HostSettings())
    assert parse(text) == HostSettings()
    examples = tomllib.loads(re.sub(r"(?m)^#(?=\S)", "", text))
    assert examples.keys() == set(HostSettings.__struct_fields__)
    assert examples["kmip"].keys() == set(TlsServerSettings.__struct_fields__) - {"listener"}


@pytest.mark.parametrize("start", [None, "", "port = 1\nkmip.port = 2\noverrides.audit.compress = true\n", "[kmip]\n"])
def test_settings_are_written_and_taken_back(start: str | None) -> None:
    text = edit_text(start, CHOSEN)
    assert not list_changes(parse(text), CHOSEN)
    assert not list_changes(parse(edit_text(text, HostSettings())), HostSettings())


def test_an_edit_keeps_comments_and_puts_a_setting_where_it_is_explained() -> None:
    text = edit_text(None, HostSettings(port=443)).replace("port = 443", "# ours\nport = 443  # for the firewall")
    assert edit_text(text, HostSettings(port=8443, cores=2)) == text.replace("443", "8443").replace(
        "#cores = 0", "cores = 2"
    )


def test_a_file_from_windows_is_read_and_edited(tmp_path: Path) -> None:
    file = tmp_path / FILE
    file.write_bytes(b"\xef\xbb\xbf# ours\r\nport = 443\r\n")
    assert not write_settings_file(file, HostSettings(port=443))
    assert write_settings_file(file, HostSettings(port=444))
    assert file.read_text() == "# ours\nport = 444\n"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("prot = 1", "no setting prot.*did you mean port"),
        ("port = 70000", "<= 65535 - at `port`"),
        ("port = ", "is not TOML"),
        ("tls_cert = 3", "Expected a path"),
        ('tls_cert = "/a"', "set both tls_cert and tls_key"),
        ("[kmip]\nmost_keys = 3", "other settings belong above it"),
        ("[kmip]\nlistener = 3", "no setting listener"),
        ("[overrides.modul]\ncache_mib = 3", "did you mean module"),
        ("[overrides.kmip]\ncache = 3", "has no field cache"),
        ('request_quotas = ["Encrpyt=3"]', "no request quota Encrpyt"),
    ],
)
def test_an_invalid_file_is_named_with_its_mistake(text: str, message: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse(text)
    assert re.search(f"^keystead.toml.*{message}", f"{raised.value.problem} {raised.value.next_step}")


def test_the_most_specific_override_wins_and_tables_merge() -> None:
    chosen = parse("""
        request_quotas = ["CreateKey=3"]
        overrides.module.cache_mib = 5
        overrides.module-2.cache_mib = 6
        overrides.cryptography = {standby_seconds = 0, request_quotas = {all = inf}}
    """)
    host = production.ProductionSettings(domain="00", region="r", modules={"module-1": False, "module-2": False})
    files: dict = production.build_configurations(replace(host, **chosen.to_settings_dict() | {"region": "r"}))
    assert [files[name].cache_mib for name in host.modules] == [5, 6]
    assert files["cryptography"].regions[0].standby_seconds == 0
    assert files["cryptography"].request_quotas == {"CreateKey": 3, "all": float("inf")}


def test_a_difference_hides_the_urls_of_webhooks() -> None:
    (change,) = list_changes(HostSettings(), parse('overrides.coordinator.notify = ["https://a.example/secret"]'))
    assert change.describe() == "overrides.coordinator.notify: not set -> (hidden)"


def test_an_override_names_a_process_with_or_without_its_region():
    processes = ["eu-west-1/module-1", "us-west-2/module-2"]
    for key in ("module", "module-2", "us-west-2/module-2"):
        require_known_processes(parse(f'overrides."{key}".cache_mib = 9'), HostSettings(), processes)
    with pytest.raises(UsageError, match="names no process"):
        require_known_processes(parse('overrides."eu-west-1/module-2".cache_mib = 9'), HostSettings(), processes)
