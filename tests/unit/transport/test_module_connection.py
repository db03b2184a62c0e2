"""One connection: what happens to it in an order that a fleet seldom meets."""

import asyncio

import pytest

from keystead.core.domain.state import RootSecretStorageKind
from keystead.core.ports import Buffer, Channel
from keystead.core.protocols.module_session.messages import (
    UNSOLICITED_CALL_NUMBER,
    ErrorResponse,
    Identify,
    PublicIdentity,
    encode_reply,
)
from keystead.errors import PeerUnavailable, SessionExpired
from keystead.transport.modules.module_connection import ModuleConnection
from tests.simulators.loop import simulate
from tests.simulators.session_modules import SessionDomain
from tests.simulators.simulated_host import SeededRandomness, SettableClock

DOMAIN = SessionDomain(1, SettableClock(), SeededRandomness(1, "domain"))


class FakeChannel(Channel):
    """Keeps what is sent."""

    def __init__(self) -> None:
        self.sent: list[bytes] = []
        self.closed = False

    def send(self, message: Buffer) -> None:
        """Keep it."""
        self.sent.append(bytes(message))

    def close(self) -> None:
        """Note it."""
        self.closed = True


class ConnectionOwner:
    """Counts events."""

    def __init__(self) -> None:
        self.ends = 0

    def on_response(self, connection: ModuleConnection, content: bytearray) -> None:
        """Nothing is asked here."""

    def on_closed(self, connection: ModuleConnection) -> None:
        """Count."""
        self.ends += 1


def greeted() -> tuple[ModuleConnection, FakeChannel, ConnectionOwner]:
    """Return a connection that a module greeted."""
    ear, channel = ConnectionOwner(), FakeChannel()
    connection = ModuleConnection(ear)
    connection.on_channel_open(channel)
    connection.on_channel_message(
        encode_reply(UNSOLICITED_CALL_NUMBER, DOMAIN.module(0, SeededRandomness(1, "module")).greeting())
    )
    return connection, channel, ear


def test_a_connection_that_was_given_up_is_closed_when_it_opens() -> None:
    """Cancelling an attempt to connect leaves no connection behind."""

    async def story() -> None:
        connection, channel = ModuleConnection(ConnectionOwner()), FakeChannel()
        connection.close()
        connection.on_channel_open(channel)
        assert channel.closed

    simulate(story)


def test_the_end_is_told_once() -> None:
    """``close`` and the end of the channel count as one end; messages after it are ignored."""

    async def story() -> None:
        connection, _, ear = greeted()
        assert connection.is_live
        connection.close()
        connection.on_channel_close()
        connection.on_channel_message(b"\x00anything")
        assert ear.ends == 1
        assert [connection.is_live, connection.is_idle, connection.has_session] == [False, False, False]

    simulate(story)


def test_a_module_that_refuses_a_frame_is_left_with_its_reason() -> None:
    """The reason is available for the error of a later failure."""

    async def story() -> None:
        connection, channel, _ = greeted()
        connection.on_channel_message(
            encode_reply(UNSOLICITED_CALL_NUMBER, ErrorResponse(SessionExpired.number, "the session has expired"))
        )
        assert channel.closed
        assert isinstance(connection.close_reason, SessionExpired)

    simulate(story)


def test_nothing_is_asked_on_a_closed_connection() -> None:
    """Calls fail with PeerUnavailable."""

    async def story() -> None:
        connection, _, _ = greeted()
        connection.close()
        with pytest.raises(PeerUnavailable):
            await connection.call(Identify())

    simulate(story)


def test_an_answer_that_nobody_waits_for_is_dropped() -> None:
    """A call that was cancelled keeps its place: the next answer goes to the next call."""

    async def story() -> None:
        connection, channel, _ = greeted()
        first, second = (asyncio.ensure_future(connection.call(Identify())) for _ in range(2))
        await asyncio.sleep(0.1)
        first.cancel()
        await asyncio.sleep(0.1)
        for number, name in ((1, "first"), (2, "second")):
            connection.on_channel_message(
                encode_reply(number, PublicIdentity(bytes(32), b"", b"", RootSecretStorageKind.FILE, name))
            )
        answer = await second
        assert isinstance(answer, PublicIdentity)
        assert answer.fingerprint == "second"
        assert not channel.closed

    simulate(story)


def test_a_draining_connection_closes_after_its_last_answer() -> None:
    """The channel closes after the frames in flight are answered."""

    async def story() -> None:
        connection, channel, _ = greeted()
        call = asyncio.ensure_future(connection.call(Identify()))
        await asyncio.sleep(0.1)
        connection.drain()
        assert not channel.closed
        connection.on_channel_message(
            encode_reply(1, PublicIdentity(bytes(32), b"", b"", RootSecretStorageKind.FILE, ""))
        )
        assert channel.closed
        await call

    simulate(story)


def test_a_greeting_that_comes_too_late_harms_nothing() -> None:
    """The greeting may arrive after the wait for it was cancelled, and before the connection closes."""

    async def story() -> None:
        connection, channel = ModuleConnection(ConnectionOwner()), FakeChannel()
        connection.on_channel_open(channel)
        connection.greeting.cancel()
        connection.on_channel_message(
            encode_reply(UNSOLICITED_CALL_NUMBER, DOMAIN.module(0, SeededRandomness(1, "module")).greeting())
        )
        connection.close()
        assert channel.closed

    simulate(story)
