"""Every role uses the services of the hosts in one file."""

import os
from pathlib import Path

import msgspec
import pytest

from keystead.host.config.other_hosts import (
    DISCOVERED_HOSTS_FILE,
    PeerHost,
    PeerHostAddresses,
    add_other_hosts,
    exclude_hosts_from_configuration,
    load_config_with_peer_addresses,
    read_discovered_hosts,
)
from keystead.host.config.production import ProductionSettings, build_configurations
from keystead.host.config.schema import LinkPeer
from keystead.host.config.toml_io import dump

PEER_HOSTS = PeerHostAddresses(
    "unix:/run/link/HOST/ROLE", [PeerHost("host-b", "host-b.example:7601", ["module-1", "module-2"])]
)
MODULES = ["unix:/run/link/host-b/module-1", "unix:/run/link/host-b/module-2"]
PRODUCTION_SETTINGS = ProductionSettings(domain="00", region="eu-central-1", modules={"module-1": False}, name="host-a")
AUTHENTICATION = ["unix:/run/link/host-b/authentication"]


@pytest.fixture
def service_configurations(tmp_path: Path) -> dict[str, msgspec.Struct]:
    """Return the configuration of each role, as the role reads it."""
    (tmp_path / "hosts.toml").write_text(dump(PEER_HOSTS))
    found = build_configurations(PRODUCTION_SETTINGS)
    for name, one in found.items():
        text = dump(one).replace("/etc/keystead", str(tmp_path))
        (tmp_path / f"{name}.toml").write_text(text)
    return {name: load_config_with_peer_addresses(tmp_path / f"{name}.toml", type(one)) for name, one in found.items()}


def test_each_service_gets_the_addresses_it_needs_on_other_hosts(
    service_configurations: dict[str, msgspec.Struct],
) -> None:
    """Its own host's modules come first, and the others only where there is a choice."""
    coordinator, authentication, front_end, link = map(
        service_configurations.__getitem__, ("coordinator", "authentication", "cryptography", "link")
    )
    own = "unix:/run/keystead/module-1/socket"
    assert coordinator.modules == [own, *MODULES]  # type: ignore[attr-defined]
    assert coordinator.others == {"host-b": "unix:/run/link/host-b/coordinator"}  # type: ignore[attr-defined]
    for one in (authentication, front_end):
        (region,) = one.regions  # type: ignore[attr-defined]
        assert (region.modules, region.remote_modules) == ([own], MODULES)
    assert authentication.others == AUTHENTICATION  # type: ignore[attr-defined]
    assert front_end.remote_authentication == AUTHENTICATION  # type: ignore[attr-defined]
    assert front_end.clocks == {"host-b": "unix:/run/link/host-b/clock"}  # type: ignore[attr-defined]
    assert front_end.link == link.front_ends == "unix:/run/link/.front-ends"  # type: ignore[attr-defined]
    services = ["module-1", "module-2", "coordinator", "authentication", "keystores", "events", "clock", "settings"]
    assert link.peers == [LinkPeer("host-b", "host-b.example:7601", services)]  # type: ignore[attr-defined]


def test_a_region_with_key_stores_uses_whichever_service_works() -> None:
    """One without any has none on other hosts either."""
    front_end = build_configurations(PRODUCTION_SETTINGS)["cryptography"]
    (region,) = front_end.regions  # type: ignore[attr-defined]
    with_own = msgspec.structs.replace(region, key_stores="unix:own")
    for one, expected in ((region, []), (with_own, ["unix:/run/link/host-b/keystores"])):
        found = add_other_hosts(msgspec.structs.replace(front_end, regions=[one]), PEER_HOSTS)
        assert found.regions[0].remote_key_stores == expected  # type: ignore[attr-defined]


def test_a_front_end_queries_the_event_readers_of_all_hosts() -> None:
    """If its own host has one."""
    (region,) = build_configurations(msgspec.structs.replace(PRODUCTION_SETTINGS, events=True))["cryptography"].regions  # type: ignore[attr-defined]
    front_end = build_configurations(PRODUCTION_SETTINGS)["cryptography"]
    for one, expected in ((region, ["unix:/run/link/host-b/events"]), (front_end.regions[0], [])):  # type: ignore[attr-defined]
        found = add_other_hosts(msgspec.structs.replace(front_end, regions=[one]), PEER_HOSTS)
        assert found.regions[0].remote_events == expected  # type: ignore[attr-defined]


def test_a_host_without_others_needs_no_file(tmp_path: Path) -> None:
    """It is written when the first one joins."""
    coordinator = build_configurations(
        ProductionSettings(domain="00", region="eu-central-1", modules={}, name="host-a")
    )["coordinator"]
    (tmp_path / "role.toml").write_text(dump(coordinator).replace("/etc/keystead", str(tmp_path)))
    assert load_config_with_peer_addresses(tmp_path / "role.toml", type(coordinator)).others == {}  # type: ignore[attr-defined]


def test_a_fifo_in_place_of_the_host_list_does_not_block_services(tmp_path: Path) -> None:
    """The coordinator and the link can write where every role reads it."""
    os.mkfifo(tmp_path / DISCOVERED_HOSTS_FILE)
    assert read_discovered_hosts(tmp_path) is None
    writing = os.open(tmp_path / DISCOVERED_HOSTS_FILE, os.O_RDWR)
    assert read_discovered_hosts(tmp_path) is None
    os.close(writing)


def test_a_front_end_can_do_without_a_host() -> None:
    """It goes on with the services of its own host, and of all others."""
    more = msgspec.structs.replace(PEER_HOSTS, hosts=[*PEER_HOSTS.hosts, PeerHost("host-c", "c:1", ["module-1"])])
    front_end = add_other_hosts(build_configurations(PRODUCTION_SETTINGS)["cryptography"], more)
    left = exclude_hosts_from_configuration(front_end, {"host-b"})  # type: ignore[arg-type]
    assert left.regions[0].remote_modules == ["unix:/run/link/host-c/module-1"]
    assert left.remote_authentication == ["unix:/run/link/host-c/authentication"]
    assert left.regions[0].modules
    assert exclude_hosts_from_configuration(left, {"host-x"}) == left
