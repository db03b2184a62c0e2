"""The text that ``keystead up`` prints when keys can be used, or when they cannot."""

import asyncio
import re

import msgspec
import pytest

from keystead.bootstrap.supervisor import main
from keystead.bootstrap.supervisor.main import format_ready_banner
from keystead.host.endpoint import RootCredentials
from keystead.host.plan import StartupPlan, StorageStartupSettings
from keystead.host.seaweedfs_executable import SeaweedFsBuild
from tests.certificates import create_localhost_certificate

PLAN = StartupPlan(
    data="/data",
    host="127.0.0.1",
    known_as="127.0.0.1",
    port=7600,
    listener=3,
    regions=("eu-west-1", "us-east-1"),
    account_id="123456789012",
    tls_cert=None,
    tls_key=None,
    most_keys=100,
)


def test_the_banner_shows_client_settings_and_service_isolation() -> None:
    """It has endpoint, regions, account, access key ID and isolation, but no secret."""
    told = format_ready_banner(PLAN, RootCredentials("AKIAEXAMPLE", "a secret"), 1.25)
    assert dict(re.findall(r"^  ([a-z: ]+?)  +(.+)$", told, re.MULTILINE)) == {
        "endpoint": "http://127.0.0.1:7600",
        "region": "eu-west-1, us-east-1",
        "account": "123456789012",
        "access key": "AKIAEXAMPLE, whose secret keystead env --data /data prints",
        "data": "/data",
        "services:": "run with one user (development)",
    }


def test_the_banner_explains_how_to_get_an_access_key_if_none_is_stored() -> None:
    """As after the restore of a host in production."""
    assert "keystead principal key root --data /data" in format_ready_banner(PLAN, None, 1.25)


def test_the_banner_warns_of_data_in_memory() -> None:
    in_memory = msgspec.structs.replace(PLAN, data="/dev/shm")  # noqa: S108 - only looked at
    assert "is in memory, so every key is lost" in format_ready_banner(in_memory, None, 1.25)
    assert "in memory" not in format_ready_banner(PLAN, None, 1.25)


def test_the_banner_says_how_to_trust_a_self_signed_certificate(tmp_path) -> None:
    certificate, key = create_localhost_certificate(tmp_path)
    plan = msgspec.structs.replace(PLAN, tls_cert=certificate, tls_key=key)
    assert f"AWS_CA_BUNDLE={certificate}\n" in format_ready_banner(plan, None, 1.25)


def test_the_banner_names_the_storage_service_if_there_is_one() -> None:
    plan = msgspec.structs.replace(
        PLAN,
        storage_port=7680,
        storage_service=StorageStartupSettings(
            port=7680, listener=4, object_store_ports=(8333,), weed=SeaweedFsBuild("weed")
        ),
    )
    assert "  storage      http://127.0.0.1:7680\n" in format_ready_banner(
        plan, RootCredentials("AKIAEXAMPLE", "a secret"), 1.25
    )


def test_a_startup_timeout_is_reported_as_a_timeout(monkeypatch, tmp_path) -> None:
    """Not that a file cannot be used."""

    def too_slow(*_):
        raise TimeoutError

    told = []
    monkeypatch.setattr(main, "_run_startup_plan", too_slow)
    monkeypatch.setattr(main, "try_print_message", lambda *lines: told.extend(lines))
    with (tmp_path / "watchdog").open("wb") as watchdog:
        assert main.supervise("", watchdog.fileno(), is_restart=False) == 1
    assert told[0] == "a service did not respond in time"


def test_a_long_history_gets_more_time_to_start(monkeypatch, tmp_path) -> None:
    async def note_timeout(_plan, _ready, timeout_seconds):
        timeouts.append(timeout_seconds)

    timeouts = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(main, "harden_process", lambda **_: None)
    monkeypatch.setattr(main.os, "umask", lambda _: None)
    monkeypatch.setattr(main, "_prepare_region", lambda *_: None)
    monkeypatch.setattr(main, "_supervise_until_stopped", note_timeout)
    monkeypatch.setattr(main, "run_event_loop", asyncio.run)
    (tmp_path / "domain").mkdir()
    (tmp_path / "domain" / "token-00000001").write_bytes(bytes(2 * 1024 * 1024))
    plan = msgspec.json.encode(msgspec.structs.replace(PLAN, data=str(tmp_path))).decode()
    for is_restart in (False, True):
        assert main.supervise(plan, -1, is_restart=is_restart) == 0
    assert timeouts == [80, None]


def test_the_watchdog_is_told_before_the_banner_is_printed(monkeypatch, tmp_path) -> None:
    """If the supervisor died in between, the watchdog would take the next error for a failed start, and give up."""

    async def start_nothing(*_):
        return ()

    def die(*_):
        raise InterruptedError

    async def start():
        supervisor = main.Supervisor(print, main.SystemRandomness())
        await main._start_and_watch_services(PLAN, supervisor, lambda: told.append("ready"), None)  # noqa: SLF001

    told = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(main, "_start_all_services", start_nothing)
    monkeypatch.setattr(main, "try_print_lines", die)
    with pytest.raises(InterruptedError):
        asyncio.run(start())
    assert told == ["ready"]


@pytest.mark.parametrize("linked", ["own", "other"])
def test_commands_have_no_path_if_a_link_on_the_path_leads_to_this_program(linked, tmp_path, monkeypatch):
    for name in ("own", "other"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "keystead").touch(0o700)
    (tmp_path / "keystead").symlink_to(tmp_path / linked / "keystead")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sys.executable", str(tmp_path / "own/python"))
    assert main.find_keystead_executable() == ("keystead" if linked == "own" else str(tmp_path / "own/keystead"))
