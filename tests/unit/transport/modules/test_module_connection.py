"""One connection: what happens to it in an order that a fleet seldom meets."""

import asyncio

import pytest

from keystead.core.domain.state import RootSlotKind
from keystead.core.ports import Buffer, Channel
from keystead.core.protocols.module_session.messages import (
    UNSOLICITED_CALL_NUMBER,
    ErrorResponse,
    Identify,
    ModulePublicKeysResponse,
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


def make_greeted_connection() -> tuple[ModuleConnection, FakeChannel, ConnectionOwner]:
    """Return a connection that a module greeted."""
    ear, channel = ConnectionOwner(), FakeChannel()
    connection = ModuleConnection(ear)
    connection.on_channel_open(channel)
    connection.on_channel_message(
        encode_reply(UNSOLICITED_CALL_NUMBER, DOMAIN.start_module(0, SeededRandomness(1, "module")).make_greeting())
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


def test_the_close_is_reported_once() -> None:
    """``close`` and the end of the channel count as one end; messages after it are ignored."""

    async def story() -> None:
        connection, _, ear = make_greeted_connection()
        assert connection.is_live
        connection.close()
        connection.on_channel_close()
        connection.on_channel_message(b"\x00anything")
        assert ear.ends == 1
        assert [connection.is_live, connection.is_idle, connection.has_session] == [False, False, False]

    simulate(story)


def test_a_rejected_frame_closes_the_connection_with_the_modules_reason() -> None:
    """The reason is available for the error of a later failure."""

    async def story() -> None:
        connection, channel, _ = make_greeted_connection()
        connection.on_channel_message(
            encode_reply(UNSOLICITED_CALL_NUMBER, ErrorResponse(SessionExpired.number, "the session has expired"))
        )
        assert channel.closed
        assert isinstance(connection.close_reason, SessionExpired)

    simulate(story)


def test_no_request_is_sent_on_a_closed_connection() -> None:
    """Calls fail with PeerUnavailable."""

    async def story() -> None:
        connection, _, _ = make_greeted_connection()
        connection.close()
        with pytest.raises(PeerUnavailable):
            await connection.call(Identify())

    simulate(story)


def test_a_response_that_nobody_waits_for_is_dropped() -> None:
    """A call that was cancelled keeps its place: the next answer goes to the next call."""

    async def story() -> None:
        connection, channel, _ = make_greeted_connection()
        first, second = (asyncio.ensure_future(connection.call(Identify())) for _ in range(2))
        await asyncio.sleep(0.1)
        first.cancel()
        await asyncio.sleep(0.1)
        for number, name in ((1, "first"), (2, "second")):
            connection.on_channel_message(
                encode_reply(number, ModulePublicKeysResponse(bytes(32), b"", b"", RootSlotKind.FILE, name))
            )
        answer = await second
        assert isinstance(answer, ModulePublicKeysResponse)
        assert answer.fingerprint == "second"
        assert not channel.closed

    simulate(story)


def test_a_draining_connection_closes_after_its_last_response() -> None:
    """The channel closes after the frames in flight are answered."""

    async def story() -> None:
        connection, channel, _ = make_greeted_connection()
        call = asyncio.ensure_future(connection.call(Identify()))
        await asyncio.sleep(0.1)
        connection.drain()
        assert not channel.closed
        connection.on_channel_message(
            encode_reply(1, ModulePublicKeysResponse(bytes(32), b"", b"", RootSlotKind.FILE, ""))
        )
        assert channel.closed
        await call

    simulate(story)


def test_a_late_greeting_is_harmless() -> None:
    """The greeting may arrive after the wait for it was cancelled, and before the connection closes."""

    async def story() -> None:
        connection, channel = ModuleConnection(ConnectionOwner()), FakeChannel()
        connection.on_channel_open(channel)
        connection.greeting.cancel()
        connection.on_channel_message(
            encode_reply(UNSOLICITED_CALL_NUMBER, DOMAIN.start_module(0, SeededRandomness(1, "module")).make_greeting())
        )
        connection.close()
        assert channel.closed

    simulate(story)
