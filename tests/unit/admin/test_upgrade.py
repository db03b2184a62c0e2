"""``keystead upgrade``: what operators are told before the way back closes."""

import asyncio
import io
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from threading import Event, Thread

import pytest

from keystead.admin.status import upgrade_warnings
from keystead.cli.app import run
from keystead.core.format_level import NEWEST
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.coordination import (
    ANSWERS,
    REQUESTS,
    Answer,
    FormatLevelStatus,
    ProcessLevel,
    RaiseFormatLevel,
    RequestRefused,
)
from keystead.errors import ProcessesTooOld
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.endpoint import ISOLATION, SEPARATED, Endpoint, write_endpoint
from keystead.host.terminal import Exit
from keystead.transport.unix import UnixNetwork


class FakeCoordinator(ChannelHandler):
    """Raises the level once the module reads it."""

    level = 1
    newest = NEWEST
    module_reads = NEWEST

    def opened(self, channel: Channel) -> None:
        """Store the channel."""
        self._channel = channel

    def received(self, message: Buffer) -> None:
        """Answer a request."""
        self._channel.send(ANSWERS.encode(self._answer(raises=isinstance(REQUESTS.decode(message), RaiseFormatLevel))))

    def closed(self) -> None:
        """Do nothing."""

    def _answer(self, *, raises: bool) -> Answer:
        if raises and self.module_reads < NEWEST:
            return RequestRefused(ProcessesTooOld.number, "the format level is not read by module-1")
        if raises:
            FakeCoordinator.level = NEWEST
        module = ProcessLevel("module-1", self.module_reads)
        return FormatLevelStatus(self.level, self.newest, (module,), (ProcessLevel("cryptography", NEWEST),))


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A data directory with the socket of a coordinator."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(FakeCoordinator, "level", 1)
    (tmp_path / "run").mkdir()
    ready, loop = Event(), asyncio.new_event_loop()
    ended = asyncio.Event()

    async def serve() -> None:
        listener = await UnixNetwork().listen("unix:run/coordinator.sock", FakeCoordinator)
        ready.set()
        await ended.wait()
        await listener.close()

    thread = Thread(target=loop.run_until_complete, args=(serve(),))
    thread.start()
    ready.wait()
    yield tmp_path
    loop.call_soon_threadsafe(ended.set)
    thread.join()
    loop.close()


class Terminal(io.StringIO):
    """Standard input with a person at it."""

    def isatty(self) -> bool:
        """Say so."""
        return True


def upgrade(data: Path, *arguments: str) -> int:
    """Run a command."""
    return run(["upgrade", *arguments, "--data", str(data)])


def test_the_way_back_closes_only_when_a_person_agrees(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Who asks without a terminal is told the cost, and what to add."""
    assert upgrade(data, "status") == Exit.WAITING
    assert "version 0.1.0 can still be started on this data" in capsys.readouterr().out
    assert upgrade(data, "finish") == Exit.FAILED
    told = capsys.readouterr().err
    assert "loses all later changes" in told
    assert "keystead upgrade finish --yes" in told
    monkeypatch.setattr(sys, "stdin", Terminal("no\n"))
    assert upgrade(data, "finish") == Exit.FAILED
    assert FakeCoordinator.level == 1
    monkeypatch.setattr(sys, "stdin", Terminal("yes\n"))
    assert upgrade(data, "finish") == Exit.DONE
    assert FakeCoordinator.level == NEWEST
    assert upgrade(data, "status", "--json") == Exit.DONE
    assert json.loads(capsys.readouterr().out.partition("\n")[2])["finished"] is True


@pytest.mark.usefixtures("data")
def test_the_status_reminds_of_an_unfinished_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some requests are refused until then."""
    assert asyncio.run(upgrade_warnings()) == ["an upgrade is not finished: see keystead upgrade status"]
    monkeypatch.setattr(FakeCoordinator, "level", NEWEST)
    assert asyncio.run(upgrade_warnings()) == []


def test_nothing_is_undone_while_the_new_coordinator_runs(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It would miss its tables."""
    assert upgrade(data, "undo") == Exit.REFUSED
    assert "stop it first" in capsys.readouterr().err


def test_additions_are_undone_beside_the_coordinator_of_the_version_before(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """It uses none of them. Here there is no database that could be changed."""
    monkeypatch.setattr(FakeCoordinator, "newest", NEWEST - 1)
    assert upgrade(data, "undo") != Exit.REFUSED
    assert "stop it first" not in capsys.readouterr().err


def test_processes_of_the_old_version_are_named(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """They have to be replaced first."""
    monkeypatch.setattr(FakeCoordinator, "module_reads", 1)
    assert upgrade(data, "status") == Exit.WAITING
    assert "next: start in this version: module-1\n" in capsys.readouterr().out
    assert upgrade(data, "finish", "--yes") == Exit.REFUSED
    assert "not read by module-1" in capsys.readouterr().err


@pytest.mark.parametrize(("isolation", "noted"), [(ISOLATION, NEWEST), (SEPARATED, 0)])
def test_older_versions_refuse_the_data_directory_afterwards(data: Path, isolation: str, noted: int) -> None:
    """Those of ``keystead up`` alone: it would run without its coordinator. Production hosts have no such command."""
    DataDirectory(data).complete(Installation(account_id="123456789012", region="us-east-1", domain="ab" * 32))
    write_endpoint(data, Endpoint("http://127.0.0.1:7600", "us-east-1", isolation=isolation))
    assert upgrade(data, "finish", "--yes") == Exit.DONE
    found = DataDirectory(data).installation()
    assert found is not None
    assert found.format_level == noted
