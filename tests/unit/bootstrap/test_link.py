"""The configuration of the link process."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.bootstrap.link import _bind_proxy_socket, _serve, serve
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.config.schema import LinkConfiguration, LinkPeer
from keystead.host.config.toml_io import dump
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import DomainDirectory, publish_genesis_document
from tests.unit.services.link.joined_hosts import LINKS, Domain


def make_link_configuration(**changed: object) -> LinkConfiguration:
    """Return a configuration with these fields."""
    fields = {"operator_key": "key", "domain_directory": "domain", "domain": "00" * 32, "host": "127.0.0.1"}
    return LinkConfiguration(**fields | changed)


@pytest.mark.parametrize("address", ["unix:/run/keystead/module-1/keeper", "unix:run/module-1.keeper"])
def test_root_secrets_cannot_be_offered_to_other_hosts(tmp_path: Path, address: str) -> None:
    """Neither with the socket names of the units, nor with those of ``keystead up``."""
    file = tmp_path / "link.toml"
    file.write_text(dump(make_link_configuration(offers={"module-1": address})))
    with pytest.raises(ForbiddenError, match="never leave their host"):
        serve(file)


@pytest.mark.parametrize(
    "changed",
    [{"offers": {"../x": "unix:a"}}, {"peers": [LinkPeer("..", "b:1")]}, {"peers": [LinkPeer("b", "b:1", ["a/b"])]}],
    ids=["service", "peer", "wanted service"],
)
def test_a_name_must_be_a_single_path_component(tmp_path: Path, changed: dict[str, object]) -> None:
    """Names of hosts and services become names of folders and sockets."""
    file = tmp_path / "link.toml"
    file.write_text(dump(make_link_configuration(**changed)))
    with pytest.raises(OperatorError, match="matching regex"):
        serve(file)


@pytest.mark.parametrize(
    ("changed", "modes"), [({}, (0o700, 0o600)), ({"group_may_connect": True}, (0o710, 0o660))], ids=["user", "group"]
)
def test_directory_permissions_match_socket_permissions(
    tmp_path: Path, changed: dict[str, object], modes: tuple[int, int]
) -> None:
    """The folder lets in whom the socket lets in, and nobody else."""
    configuration = make_link_configuration(sockets=f"unix:{tmp_path}/HOST/ROLE", **changed)
    bound = _bind_proxy_socket(configuration, "host-b", "module-1")
    path = tmp_path / "host-b" / "module-1"
    assert (path.parent.stat().st_mode & 0o777, path.stat().st_mode & 0o777) == modes
    bound.socket.close()
    bound.release()


def test_root_secrets_cannot_be_offered_by_a_reloaded_configuration(tmp_path: Path, monkeypatch) -> None:
    parties = Domain().parties
    disk = HostDisk(tmp_path / "domain", public=True)
    publish_genesis_document(disk, parties.genesis)
    configuration = make_link_configuration(domain_directory=str(tmp_path / "domain"), port=0)
    file = tmp_path / "link.toml"
    file.write_text(dump(configuration))
    reloaded = asyncio.Event()
    refusals = []

    async def reload(_hosts, apply, _log) -> None:
        try:
            await apply(replace(configuration, offers={"module-1": f"unix:{tmp_path}/keeper"}))
        except ForbiddenError as error:
            refusals.append(str(error))
        reloaded.set()

    monkeypatch.setattr("keystead.bootstrap.link._watch_configuration", reload)
    monkeypatch.setattr("keystead.bootstrap.link.wait_for_stop_signal", reloaded.wait)
    asyncio.run(_serve(file, configuration, LINKS["host-a"].key, DomainDirectory(disk, parties.state.domain_id)))
    assert "never leave their host" in "".join(refusals)
