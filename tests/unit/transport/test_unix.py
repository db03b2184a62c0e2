"""Unix channels: framing, limits, who may listen where, and an orderly end; on asyncio's loop and on uvloop."""

import asyncio
import os
import socket
import stat
from collections.abc import Callable, Coroutine
from contextlib import chdir, suppress
from pathlib import Path
from shutil import rmtree
from typing import Any

import pytest
import uvloop

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.errors import OperatorError, PeerUnavailable
from keystead.transport.unix import (
    MAX_MESSAGE_BYTES,
    BoundSocket,
    PeerCredentials,
    UnixChannel,
    UnixNetwork,
    find_listening_process,
    is_listening,
    list_worker_addresses,
    make_worker_address,
    remove_extra_worker_sockets,
)

Run = Callable[[Coroutine[Any, Any, None]], None]


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Run:
    """Run a coroutine on either loop."""
    factory = asyncio.new_event_loop if request.param == "asyncio" else uvloop.new_event_loop

    def run(main: Coroutine[Any, Any, None]) -> None:
        with asyncio.Runner(loop_factory=factory) as runner:
            runner.run(main)

    return run


class Recorder(ChannelHandler):
    """Queues what it hears."""

    def __init__(self) -> None:
        self.channel: Channel | None = None
        self.heard: asyncio.Queue[bytes] = asyncio.Queue()
        self.ended = asyncio.Event()

    def on_channel_open(self, channel: Channel) -> None:
        """Keep the channel."""
        self.channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Keep the message."""
        self.heard.put_nowait(bytes(message))

    def on_channel_close(self) -> None:
        """Note the end."""
        self.ended.set()


@pytest.fixture
def address(tmp_path: Path) -> str:
    """Return a free address."""
    return f"unix:{tmp_path}/a.sock"


async def connect_raw(address: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect without framing."""
    return await asyncio.open_unix_connection(address.removeprefix("unix:"))


async def assert_reachable(far: Recorder, address: str) -> None:
    """Connect and see that a message gets there."""
    channel = await UnixNetwork().connect(address, Recorder())
    channel.send(b"reached")
    assert await far.heard.get() == b"reached"


def test_messages_arrive_whole_and_in_order(run: Run, address: str) -> None:
    """Small, empty and largest messages pass both ways, whole, in order."""

    async def main() -> None:
        far, near = Recorder(), Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        channel = await UnixNetwork().connect(address, near)
        messages = [b"", b"one", bytes(range(256)) * 1000, bytes(MAX_MESSAGE_BYTES), b"last"]
        for message in messages:
            channel.send(message)
        assert [await far.heard.get() for _ in messages] == messages
        assert far.channel is not None
        far.channel.send(bytearray(b"back"))
        assert await near.heard.get() == b"back"
        channel.close()
        await far.ended.wait()
        await near.ended.wait()
        await listener.close()

    run(main())


def test_a_message_may_come_byte_by_byte(run: Run, address: str) -> None:
    """However the stream is cut, the messages are the same."""

    async def main() -> None:
        far = Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        _, writer = await connect_raw(address)
        for byte in b"\x00\x00\x00\x03abc\x00\x00\x00\x00\x00\x00\x00\x01d":
            writer.write(bytes((byte,)))
            await writer.drain()
            await asyncio.sleep(0)
        assert [await far.heard.get() for _ in range(3)] == [b"abc", b"", b"d"]
        writer.close()
        await listener.close()

    run(main())


def test_a_message_above_the_limit_closes_the_channel(run: Run, address: str) -> None:
    """A peer that announces more than LIMIT is disconnected before anything is buffered."""

    async def main() -> None:
        far = Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        reader, writer = await connect_raw(address)
        writer.write((MAX_MESSAGE_BYTES + 1).to_bytes(4, "big"))
        await far.ended.wait()
        assert far.heard.empty()
        assert await reader.read() == b""
        writer.close()
        await listener.close()

    run(main())


def test_a_message_above_the_limit_is_not_sent(run: Run, address: str) -> None:
    """A mistake of the sender is raised at the sender."""

    async def main() -> None:
        far = Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        channel = await UnixNetwork().connect(address, Recorder())
        with pytest.raises(ValueError, match="longer"):
            channel.send(bytes(MAX_MESSAGE_BYTES + 1))
        channel.send(b"short")
        assert await far.heard.get() == b"short"
        await listener.close()

    run(main())


def test_a_peer_that_does_not_read_is_disconnected(run: Run, address: str) -> None:
    """The buffer for a peer that does not read is limited."""

    async def main() -> None:
        far = Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        _, writer = await connect_raw(address)
        writer.write(b"\x00\x00\x00\x01x")
        await far.heard.get()
        assert far.channel is not None
        for _ in range(4):
            far.channel.send(bytes(MAX_MESSAGE_BYTES))
        await far.ended.wait()
        writer.close()
        await listener.close()

    run(main())


def test_sending_on_a_closed_channel_is_silent(run: Run, address: str) -> None:
    """As the port promises: dropped, not raised."""

    async def main() -> None:
        far, near = Recorder(), Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        channel = await UnixNetwork().connect(address, near)
        channel.close()
        channel.send(b"dropped")
        await near.ended.wait()
        channel.send(b"dropped")
        channel.close()
        await far.ended.wait()
        assert far.heard.empty()
        await listener.close()

    run(main())


def test_closing_the_listener_closes_its_channels_and_frees_the_address(run: Run, address: str, tmp_path: Path) -> None:
    """Peers hear the end, the socket file is gone, and the address can be used again."""

    async def main() -> None:
        far, near = Recorder(), Recorder()
        first = await UnixNetwork().listen(address, lambda: far)
        channel = await UnixNetwork().connect(address, near)
        channel.send(b"here")
        await far.heard.get()
        await first.close()
        await first.close()
        await near.ended.wait()
        assert not (tmp_path / "a.sock").exists()
        second = await UnixNetwork().listen(address, Recorder)
        await second.close()

    run(main())


def test_an_address_without_a_listener_raises_peer_unavailable(run: Run, address: str, tmp_path: Path) -> None:
    """Neither a missing socket nor one that its process left behind can be connected."""

    async def main() -> None:
        with pytest.raises(PeerUnavailable):
            await UnixNetwork().connect(address, Recorder())
        create_stale_socket(tmp_path / "a.sock")
        with pytest.raises(PeerUnavailable):
            await UnixNetwork().connect(address, Recorder())

    run(main())


def create_stale_socket(path: Path) -> None:
    """Leave a socket file as a killed process does."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as end:
        end.bind(str(path))


def test_the_socket_of_a_dead_process_is_replaced(run: Run, address: str, tmp_path: Path) -> None:
    """A stale file does not keep a service from starting."""

    async def main() -> None:
        create_stale_socket(tmp_path / "a.sock")
        far = Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        await assert_reachable(far, address)
        await listener.close()

    run(main())


def test_the_address_of_a_living_process_is_refused(run: Run, address: str) -> None:
    """Two processes cannot listen at one address; the second gets an error with the next step."""

    async def main() -> None:
        far = Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        with pytest.raises(OperatorError, match="in use"):
            await UnixNetwork().listen(address, Recorder)
        await assert_reachable(far, address)
        await listener.close()

    run(main())


def test_a_file_that_is_not_a_socket_is_not_replaced(run: Run, address: str, tmp_path: Path) -> None:
    """Nobody's data is deleted."""

    async def main() -> None:
        (tmp_path / "a.sock").write_text("precious")
        with pytest.raises(OperatorError, match="not a socket"):
            await UnixNetwork().listen(address, Recorder)
        assert (tmp_path / "a.sock").read_text() == "precious"

    run(main())


@pytest.mark.parametrize(("group", "mode"), [(False, 0o600), (True, 0o660)])
def test_a_socket_is_for_its_user_or_for_its_group_too(
    run: Run,
    address: str,
    tmp_path: Path,
    group: bool,  # noqa: FBT001 -- a case of two
    mode: int,
) -> None:
    """Whatever the umask is."""

    async def main() -> None:
        before = os.umask(0)
        try:
            listener = await UnixNetwork(group_may_connect=group).listen(address, Recorder)
        finally:
            os.umask(before)
        assert stat.S_IMODE((tmp_path / "a.sock").stat().st_mode) == mode
        await listener.close()

    run(main())


def test_the_peer_is_known(run: Run, address: str) -> None:
    """The kernel's word on who connected is at hand while the channel is open."""

    async def main() -> None:
        far, near = Recorder(), Recorder()
        listener = await UnixNetwork().listen(address, lambda: far)
        channel = await UnixNetwork().connect(address, near)
        channel.send(b"x")
        await far.heard.get()
        assert isinstance(far.channel, UnixChannel)
        assert far.channel.peer == PeerCredentials(os.getpid(), os.getuid(), os.getgid())
        channel.close()
        await far.ended.wait()
        with pytest.raises(PeerUnavailable):
            _ = far.channel.peer
        await listener.close()

    run(main())


def test_an_unauthorized_peer_receives_nothing(run: Run, address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """With ``own_user_only``, a process does not connect to a socket of another user."""

    async def main() -> None:
        near, ends = Recorder(), [Recorder(), Recorder()]
        listener = await UnixNetwork().listen(address, iter(ends).__next__)
        (await UnixNetwork(own_user_only=True).connect(address, Recorder())).close()
        own = os.geteuid()
        monkeypatch.setattr(os, "geteuid", lambda: own + 1)
        with pytest.raises(PeerUnavailable, match="another user"):
            await UnixNetwork(own_user_only=True).connect(address, near)
        for end in ends:
            await end.ended.wait()
        await listener.close()
        assert near.channel is None
        assert not near.ended.is_set()

    run(main())


class SymlinkSwappedSocket(socket.socket):
    """A socket whose file somebody replaces by a link at once."""

    def bind(self, address: Any) -> None:
        """Bind it, and lay the link."""
        super().bind(address)
        Path(address).unlink()
        Path(address).symlink_to(Path(address).with_name("victim"))


def test_the_mode_of_no_other_file_is_changed(address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """In a folder where others write, a link may take the place of the socket's file."""
    (tmp_path / "victim").touch(mode=0o400)
    monkeypatch.setattr(socket, "socket", SymlinkSwappedSocket)
    with suppress(OperatorError):  # younger kernels refuse to change a link's mode
        asyncio.run(_listen(address))
    assert (tmp_path / "victim").stat().st_mode & 0o777 == 0o400


@pytest.mark.parametrize("address", ["a.sock", "unix:", "tcp:host:1", "unix:/" + "x" * 107])
def test_an_invalid_address_is_a_configuration_error(address: str) -> None:
    """A wrong or too long address is an error of configuration."""
    with pytest.raises(OperatorError):
        asyncio.run(_listen(address))


async def _listen(address: str) -> None:
    await UnixNetwork().listen(address, Recorder)


def test_a_socket_in_a_directory_with_a_long_path_is_reached(run: Run, tmp_path: Path) -> None:
    """Services listen relative to the data directory, but commands connect from anywhere."""
    directory = tmp_path / ("x" * 120)
    directory.mkdir()
    address = f"unix:{directory}/a.sock"

    async def connect() -> None:
        with pytest.raises(PeerUnavailable, match="No such file"):
            await UnixNetwork().connect(address, Recorder())
        assert (is_listening(address), find_listening_process(address)) == (False, None)
        with chdir(directory):
            listener = await UnixNetwork().listen("unix:a.sock", Recorder)
        (await UnixNetwork().connect(address, Recorder())).close()
        assert (is_listening(address), find_listening_process(address)) == (True, os.getpid())
        with chdir(directory):
            await listener.close()

    run(connect())


def test_a_missing_directory_is_reported(tmp_path: Path) -> None:
    """The error has the system's message and the next step."""
    with pytest.raises(OperatorError, match="No such file"):
        asyncio.run(_listen(f"unix:{tmp_path}/missing/a.sock"))


def test_a_socket_of_another_process_in_a_new_directory_stays(tmp_path: Path) -> None:
    """A first start that is repeated removes the folder while the processes of the interrupted one still end."""
    folder = tmp_path / "run"
    folder.mkdir()
    former = BoundSocket(f"unix:{folder}/socket", group_may_connect=False)
    rmtree(folder)
    folder.mkdir()
    present = BoundSocket(f"unix:{folder}/socket", group_may_connect=False)
    for one in (former, present):
        one.socket.close()
    former.release()
    assert (folder / "socket").exists()
    present.release()
    assert not (folder / "socket").exists()


def test_processes_of_one_configuration_are_found_by_their_names(tmp_path: Path) -> None:
    """As many as there are, without gaps; sockets of killed ones are removed when fewer start."""
    address = f"unix:{tmp_path}/socket"
    assert [make_worker_address(address, number) for number in (1, 3)] == [address, f"{address}-3"]
    assert list_worker_addresses(address) == [address]
    bound = [BoundSocket(make_worker_address(address, number), group_may_connect=False) for number in (1, 2, 3)]
    assert list_worker_addresses(address) == [address, f"{address}-2", f"{address}-3"]
    remove_extra_worker_sockets(address, 2)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["socket", "socket-2", "socket-2.lock", "socket.lock"]
    for one in bound:
        one.socket.close()
        one.release()
    assert list(tmp_path.glob("socket*[!k]")) == []
