"""A standby coordinator, which forwards operators' connections to the leader until it becomes the leader itself."""

import asyncio
from collections.abc import Callable
from typing import Final

from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.errors import PeerUnavailable
from keystead.persistence.locking.lease import LeaseGuardedDatabase

MAX_PENDING_MESSAGES: Final = 16
"""Limit on an operator's messages that are buffered until the leader is connected."""
_UNCONTESTED_LEASE_WAIT_SECONDS: Final = 0.5
"""A coordinator acquires the lease within this time if there is no other leader."""


async def wait_for_leadership(
    lease: LeaseGuardedDatabase,
    network: Network,
    address: str,
    leader: Callable[[], str | None],
    shutdown_task: asyncio.Task[None],
) -> bool:
    """Wait until this coordinator is the leader and return True. Return False if ``shutdown_task`` finishes first.

    While waiting, the coordinator listens at ``address`` and forwards operators' connections to the current leader.
    ``leader`` returns that leader's address, or None if it is unknown.
    """
    acquiring = asyncio.create_task(lease.acquire())
    await asyncio.wait(
        (acquiring, shutdown_task), timeout=_UNCONTESTED_LEASE_WAIT_SECONDS, return_when=asyncio.FIRST_COMPLETED
    )
    if not acquiring.done() and not shutdown_task.done():
        listener = await network.listen(address, lambda: ForwardedConnection(network, leader))
        await asyncio.wait((acquiring, shutdown_task), return_when=asyncio.FIRST_COMPLETED)
        await listener.close()
    acquiring.cancel()
    return not shutdown_task.done()


class ForwardedConnection(ChannelHandler):
    """An operator's connection, whose messages are relayed unchanged to and from the leader."""

    def __init__(self, network: Network, leader: Callable[[], str | None]) -> None:
        """``leader`` returns the address of the leader, or None if it is unknown."""
        self._network = network
        self._leader = leader
        self._operator: Channel | None = None
        self._leader_channel: Channel | None = None
        self._pending: list[bytes] = []
        self._connecting: asyncio.Task[None] | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Connect to the leader."""
        self._operator = channel
        self._connecting = asyncio.get_running_loop().create_task(self._connect(channel))

    def on_channel_message(self, message: Buffer) -> None:
        """Forward a request to the leader."""
        if self._leader_channel is not None:
            self._leader_channel.send(message)
        elif len(self._pending) < MAX_PENDING_MESSAGES:
            self._pending.append(bytes(message))
        elif self._operator is not None:
            self._operator.close()

    def on_channel_close(self) -> None:
        """Close the connection to the leader when the operator's connection closes."""
        self._operator = None
        if self._connecting is not None:
            self._connecting.cancel()
        if self._leader_channel is not None:
            self._leader_channel.close()

    async def _connect(self, operator: Channel) -> None:
        address = self._leader()
        try:
            if address is None:
                raise PeerUnavailable("no coordinator is the leader")
            leader_channel = await self._network.connect(address, _LeaderConnection(operator))
        except PeerUnavailable:
            operator.close()
            return
        for message in self._pending:
            leader_channel.send(message)
        self._pending.clear()
        self._leader_channel = leader_channel


class _LeaderConnection(ChannelHandler):
    """The connection to the leader, whose responses are relayed to the operator."""

    def __init__(self, operator: Channel) -> None:
        self._operator = operator

    def on_channel_open(self, channel: Channel) -> None:
        """Nothing to do."""

    def on_channel_message(self, message: Buffer) -> None:
        """Forward a response to the operator."""
        self._operator.send(message)

    def on_channel_close(self) -> None:
        """Disconnect the client whose requests were being forwarded, because the leader has disconnected."""
        self._operator.close()
