"""Roles follow their configuration and credentials; a wrong file changes nothing."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from keystead.bootstrap.runtime.service_config import (
    CONFIGURATION_POLL_INTERVAL_SECONDS,
    IDENTITY_STORE_POLL_INTERVAL_SECONDS,
    create_module_address_updater,
    parse_tcp_address,
    watch_certificate,
    watch_identity_store,
    watch_module_addresses,
)
from keystead.errors import OperatorError, SealError
from keystead.host.config.schema import AuthenticationConfiguration, RegionConfiguration
from keystead.host.config.toml_io import dump
from keystead.identifiers import Region
from tests.simulators.loop import simulate


def write_authentication_configuration(path: Path, modules: list[str], remote: list[str]) -> None:
    """Write the configuration of an authentication service with these modules."""
    regions = [
        RegionConfiguration("us-east-1", "d", "", modules, remote),
        RegionConfiguration("us-west-1", "e", "", ["unix:3"]),
    ]
    configuration = AuthenticationConfiguration(directory="d", listen="unix:l", operator_key="k", regions=regions)
    path.write_text(dump(configuration))


def test_modules_are_reloaded_and_an_invalid_file_is_reported_each_time(tmp_path: Path) -> None:
    """New addresses are used for the regions that are served."""
    path = tmp_path / "authentication.toml"
    used: list[tuple[list[str], list[str]]] = []
    pool = SimpleNamespace(set_addresses=lambda modules, remote: used.append((modules, remote)))
    use = create_module_address_updater({Region("us-east-1"): pool})
    complaints: list[str] = []

    async def story() -> None:
        write_authentication_configuration(path, ["unix:1"], [])
        following = asyncio.create_task(
            watch_module_addresses(path, AuthenticationConfiguration, use, complaints.append)
        )
        await asyncio.sleep(0.5 * CONFIGURATION_POLL_INTERVAL_SECONDS)
        path.write_text("modules = [")
        await asyncio.sleep(3 * CONFIGURATION_POLL_INTERVAL_SECONDS)
        write_authentication_configuration(path, ["unix:1", "unix:2"], ["unix:other/1"])
        await asyncio.sleep(CONFIGURATION_POLL_INTERVAL_SECONDS)
        path.write_text("modules = 3")
        await asyncio.sleep(CONFIGURATION_POLL_INTERVAL_SECONDS)
        path.unlink()
        path.mkdir()  # cannot be opened as a file
        await asyncio.sleep(CONFIGURATION_POLL_INTERVAL_SECONDS)
        following.cancel()

    simulate(story, 1)
    assert used == [(["unix:1"], []), (["unix:1", "unix:2"], ["unix:other/1"])]
    assert len(complaints) == 5
    assert all(str(path) in one for one in complaints)


def test_the_identity_store_is_polled_and_an_error_is_reported_each_time() -> None:
    """The service continues with the last valid register."""
    outcomes = iter([None, SealError("altered"), SealError("altered"), None, OSError("no disk"), *[None] * 5])
    complaints: list[str] = []

    async def refresh() -> None:
        outcome = next(outcomes)
        if outcome is not None:
            raise outcome

    async def story() -> None:
        following = asyncio.create_task(watch_identity_store(refresh, complaints.append))
        await asyncio.sleep(8 * IDENTITY_STORE_POLL_INTERVAL_SECONDS)
        following.cancel()

    simulate(story, 1)
    assert complaints == ["altered", "altered", "no disk"]


def test_a_renewed_certificate_is_logged_and_an_invalid_pair_is_reported_each_time() -> None:
    """An unchanged pair is not reported."""
    outcomes = iter([False, True, OperatorError("no pair", "mend it"), OperatorError("no pair", "mend it"), True])
    told: list[str] = []

    def refresh() -> bool:
        outcome = next(outcomes, False)
        if isinstance(outcome, OperatorError):
            raise outcome
        return outcome

    async def story() -> None:
        certificate = SimpleNamespace(refresh=refresh)
        following = asyncio.create_task(watch_certificate(certificate, lambda: told.append("renewed"), told.append))
        await asyncio.sleep(8 * CONFIGURATION_POLL_INTERVAL_SECONDS)
        following.cancel()

    simulate(story, 1)
    assert told == ["renewed", "no pair", "no pair", "renewed"]


@pytest.mark.parametrize("text", ["", "xks.example.org", ":443", "xks.example.org:", "xks.example.org:https"])
def test_an_address_without_host_or_port_is_refused(text: str) -> None:
    """The error shows the format."""
    with pytest.raises(OperatorError, match="HOST:PORT"):
        parse_tcp_address(text)


def test_an_ipv6_address_is_enclosed_in_brackets() -> None:
    """As in a URL."""
    assert parse_tcp_address("[2001:db8::1]:443") == ("2001:db8::1", 443)
