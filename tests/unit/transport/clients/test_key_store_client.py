"""Orders on their way to the key store service."""

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols import key_store_requests
from keystead.errors import PeerUnavailable
from keystead.transport.clients.key_store_client import KeyStoreClient
from keystead.transport.unix import UnixNetwork

REQUEST_FIELDS = {"module": bytes(16), "proof": bytes(16), "expires": 1, "account": "", "region": "", "principal": ""}


def make_signed_request(task: key_store_requests.KeyStoreTask, operation: str = "Encrypt") -> bytes:
    """Return a request that a module signed."""
    asked = key_store_requests.KeyStoreRequest(**REQUEST_FIELDS, operation=operation, task=task)
    return key_store_requests.sign_request(asked, lambda _label, _message: bytes(64))


class Service(ChannelHandler):
    """Answers an order with itself, backwards; closes at an empty one."""

    def on_channel_open(self, channel: Channel) -> None:
        """Take the channel."""
        self.channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Answer."""
        if len(message):
            self.channel.send(bytes(message)[::-1])
        else:
            self.channel.close()

    def on_channel_close(self) -> None:
        """Nothing more comes."""


async def send_concurrently(address: str, *requests: bytes) -> list[bytes]:
    """Return the answers to orders that are given at once."""
    listener = await UnixNetwork().listen(address, Service)
    try:
        client = KeyStoreClient(UnixNetwork(), address)
        return list(await asyncio.gather(*map(client.send_request, requests)))
    finally:
        await listener.close()


def test_each_request_gets_its_own_response(tmp_path: Path) -> None:
    """Also with many concurrent requests."""
    requests = [b"%03d" % number for number in range(50)]
    assert asyncio.run(send_concurrently(f"unix:{tmp_path}/socket", *requests)) == [
        request[::-1] for request in requests
    ]


def test_a_refused_request_fails_at_once(tmp_path: Path) -> None:
    """The service closes the connection."""
    with pytest.raises(PeerUnavailable, match="closed the connection"):
        asyncio.run(send_concurrently(f"unix:{tmp_path}/socket", b""))


@pytest.mark.parametrize("address", ["", "unix:/nowhere/socket"])
def test_a_request_without_a_service_fails(address: str) -> None:
    """Whether none is configured or none runs."""
    with pytest.raises(PeerUnavailable):
        asyncio.run(KeyStoreClient(UnixNetwork(), address).send_request(b"order"))


class CountingService(ChannelHandler):
    """Counts requests, and answers them or closes the connection."""

    def __init__(self, counts: dict[str, int], name: str, *, answers: bool) -> None:
        self.counts = counts
        self.name = name
        self.answers = answers

    def on_channel_open(self, channel: Channel) -> None:
        """Take the channel."""
        self.channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Count it."""
        self.counts[self.name] += 1
        if self.answers:
            self.channel.send(self.name.encode())
        else:
            self.channel.close()

    def on_channel_close(self) -> None:
        """Nothing more comes."""


def count_deliveries(tmp_path: Path, order: bytes, *, first: bool | None) -> dict[str, int]:
    """Send a request twice to two services, and return how many each got.

    The first one answers, closes the connection, or does not run (None).
    """
    counts = {"first": 0, "second": 0}

    async def story() -> None:
        network = UnixNetwork()
        listeners = [
            await network.listen(f"unix:{tmp_path}/{name}", partial(CountingService, counts, name, answers=answers))
            for name, answers in (("first", first), ("second", True))
            if answers is not None
        ]
        client = KeyStoreClient(network, f"unix:{tmp_path}/first", [f"unix:{tmp_path}/second"])
        for _ in range(2):
            with suppress(PeerUnavailable):
                await client.send_request(order)
        for listener in listeners:
            await listener.close()

    asyncio.run(story())
    return counts


@pytest.mark.parametrize("task", ["place", "decrypt"])
def test_a_service_that_is_not_reached_is_replaced(tmp_path: Path, task: key_store_requests.KeyStoreTask) -> None:
    """Whatever the request, since nobody has seen it; a service that answers is kept."""
    assert count_deliveries(tmp_path, make_signed_request(task), first=None) == {"first": 0, "second": 2}
    assert count_deliveries(tmp_path, make_signed_request(task), first=True) == {"first": 2, "second": 0}


@pytest.mark.parametrize(
    "order",
    [
        *map(make_signed_request, ("look", "encrypt", "decrypt", "random", "reconcile")),
        make_signed_request("manage", "DescribeCustomKeyStores"),
    ],
)
def test_a_request_may_be_repeated_elsewhere_if_that_is_harmless(tmp_path: Path, order: bytes) -> None:
    """The service that answered gets the next request, too."""
    assert count_deliveries(tmp_path, order, first=False) == {"first": 1, "second": 2}


@pytest.mark.parametrize("order", [make_signed_request("place"), make_signed_request("manage", "DeleteCustomKeyStore")])
def test_a_request_that_may_have_changed_something_is_not_repeated(tmp_path: Path, order: bytes) -> None:
    """Another service would create a second key, or refuse the proof. It gets the next request."""
    assert count_deliveries(tmp_path, order, first=False) == {"first": 1, "second": 1}
