"""Nothing that another host or an identity provider sends ends a service, or keeps it from starting again."""

import asyncio

import pytest
from msgspec.structs import replace

from keystead.core.identities.principals import Identity
from keystead.errors import FormatError, PeerUnavailable
from keystead.primitives.secret import Secret
from keystead.services.authentication.joining import obtain_identity_store
from keystead.services.authentication.store_codec import encode_store
from keystead.services.key_stores.registry import KeyStoreRegistry
from keystead.transport.clients.identity_store_client import FetchedIdentityStore
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import MemoryDisk
from tests.unit.services.authentication.joined_services import SEEDED_RANDOMNESS
from tests.unit.services.authentication.key_provider import URL, Provider
from tests.unit.services.authentication.sharing_hosts import Hosts

KEY, SHORT_KEY = Secret.random(32, SEEDED_RANDOMNESS), Secret.random(16, SEEDED_RANDOMNESS)
FAULTS = {
    "not a store": lambda file, _stored: (file.seal(b"\xc1", 9), None),
    "no keys": lambda file, stored: (file.seal(encode_store(replace(stored, session_keys=())), 9), None),
    "bad ARN": lambda file, stored: (file.seal(encode_store(replace(stored, identities=(Identity("", ""),))), 9), None),
    "last generation": lambda file, stored: (file.seal(encode_store(stored), 2**64 - 1), None),
    "short key": lambda file, stored: (file.seal(encode_store(stored), 9, SHORT_KEY), SHORT_KEY),
    "another key": lambda file, stored: (file.seal(encode_store(stored), 9), KEY),
}


class OtherHost:
    """Gives this response to every request, also as the only one of all other hosts."""

    def __init__(self, sealed, key):
        self._response = FetchedIdentityStore(sealed, key)

    async def fetch_identity_store_if_newer(self, *_):
        return self._response

    def get_clients_for_configured_peers(self):
        return {"other": self}

    def refresh(self):
        """Stand for the domain, which does not change."""


@pytest.mark.parametrize("fault", FAULTS)
def test_an_unusable_store_of_another_host_changes_nothing(fault):
    hosts = Hosts()
    host = hosts.all[0]
    before = host.disk.snapshot()
    asyncio.run(
        host.sharing.synchronize_with_peers(
            [OtherHost(*FAULTS[fault](host.credentials.file, host.credentials.current))]
        )
    )
    assert host.disk.snapshot() == before
    assert host.problems
    assert "unexpected" not in host.problems[0]


def test_a_new_host_keeps_waiting_after_an_unusable_store():
    disk, problems = MemoryDisk(SEEDED_RANDOMNESS), []
    other = OtherHost(Hosts().all[0].credentials.file.seal(b"\xc1", 9, KEY), KEY)

    async def join():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(
                obtain_identity_store(disk, other, other, lambda event, **_: problems.append(event)), 3
            )

    simulate(join)
    assert (disk.snapshot(), set(problems)) == ({}, {"register_key_awaited"})


def test_an_unusable_key_store_registry_is_not_written():
    disk = MemoryDisk(SEEDED_RANDOMNESS)
    file = KeyStoreRegistry(disk, SEEDED_RANDOMNESS).file
    with pytest.raises(FormatError):
        file.replace_with_copy_from_peer(file.seal(b"\xc1", 9))
    assert file.ciphertext is None


def test_an_unexpected_error_with_fetched_keys_is_reported_without_its_message():
    provider = Provider()
    provider.failures.append(ZeroDivisionError("may be a secret"))

    async def seek():
        with pytest.raises(PeerUnavailable):
            await provider.followed.refresh_on_demand(URL)

    simulate(seek)
    assert provider.told == [f"{URL}: unexpected ZeroDivisionError"]
