"""``keystead upgrade``: what operators are told before the way back closes."""

import asyncio
import io
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from threading import Event, Thread

import pytest
from msgspec.structs import replace

from keystead.admin.status.facts import query_coordinator
from keystead.admin.status.service_warnings import find_upgrade_warnings
from keystead.cli.app import run_cli
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL
from keystead.core.identities.issuers import Issuer
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.coordination import (
    REQUEST_CODEC,
    RESPONSE_CODEC,
    ErrorResponse,
    FormatLevelStatus,
    RaiseFormatLevelRequest,
    Response,
    SupportedFormatLevel,
)
from keystead.errors import ProcessesTooOld
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.endpoint import SEPARATE_USERS_ISOLATION, SHARED_USER_ISOLATION, Endpoint, write_endpoint_file
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.identifiers import AccountId
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from keystead.transport.clients.coordinator_client import fetch_format_levels
from keystead.transport.unix import UnixNetwork
from tests.simulators.identity_trail import initialize_authentication


class FakeCoordinator(ChannelHandler):
    """Raises the level once the module reads it."""

    level = MIN_WRITTEN_FORMAT_LEVEL
    newest = MAX_SUPPORTED_FORMAT_LEVEL
    module_reads = MAX_SUPPORTED_FORMAT_LEVEL

    def on_channel_open(self, channel: Channel) -> None:
        """Store the channel."""
        self._channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Answer a request."""
        self._channel.send(
            RESPONSE_CODEC.encode(
                self._answer(raises=isinstance(REQUEST_CODEC.decode(message), RaiseFormatLevelRequest))
            )
        )

    def on_channel_close(self) -> None:
        """Do nothing."""

    def _answer(self, *, raises: bool) -> Response:
        if raises and self.module_reads < MAX_SUPPORTED_FORMAT_LEVEL:
            return ErrorResponse(ProcessesTooOld.number, "the format level is not supported by module-1")
        if raises:
            FakeCoordinator.level = MAX_SUPPORTED_FORMAT_LEVEL
        module = SupportedFormatLevel("module-1", self.module_reads)
        return FormatLevelStatus(
            self.level, self.newest, (module,), (SupportedFormatLevel("cryptography", MAX_SUPPORTED_FORMAT_LEVEL),)
        )


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A data directory with the socket of a coordinator."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(FakeCoordinator, "level", MIN_WRITTEN_FORMAT_LEVEL)
    # This coordinator never writes the file that the command waits for.
    monkeypatch.setattr("keystead.admin.provision.upgrade.format_upgrade._MAX_WAIT_FOR_COORDINATOR_SECONDS", 0)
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


def run_upgrade_command(data: Path, *arguments: str) -> int:
    """Run a command."""
    return run_cli(["upgrade", *arguments, "--data", str(data)])


def test_finishing_an_upgrade_requires_confirmation(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Who asks without a terminal is told the cost, and what to add."""
    assert run_upgrade_command(data, "status") == ExitStatus.WAITING
    assert "version 0.12.0 can still be started on this data" in capsys.readouterr().out
    assert run_upgrade_command(data, "finish") == ExitStatus.REFUSED
    told = capsys.readouterr().err
    assert "loses all later changes" in told
    assert "keystead upgrade finish --yes" in told
    monkeypatch.setattr(sys, "stdin", Terminal("no\n"))
    assert run_upgrade_command(data, "finish") == ExitStatus.REFUSED
    assert FakeCoordinator.level == MIN_WRITTEN_FORMAT_LEVEL
    monkeypatch.setattr(sys, "stdin", Terminal("yes\n"))
    assert run_upgrade_command(data, "finish") == ExitStatus.DONE
    assert FakeCoordinator.level == MAX_SUPPORTED_FORMAT_LEVEL
    assert run_upgrade_command(data, "status", "--json") == ExitStatus.DONE
    assert json.loads(capsys.readouterr().out.partition("\n")[2])["finished"] is True


@pytest.mark.usefixtures("data")
def test_the_status_reminds_of_an_unfinished_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some requests are refused until then."""
    assert [
        note.format_line() for note in find_upgrade_warnings(asyncio.run(query_coordinator(fetch_format_levels)))
    ] == ["an upgrade is not finished: see keystead upgrade status"]
    monkeypatch.setattr(FakeCoordinator, "level", MAX_SUPPORTED_FORMAT_LEVEL)
    assert [
        note.format_line() for note in find_upgrade_warnings(asyncio.run(query_coordinator(fetch_format_levels)))
    ] == []


def test_nothing_is_undone_while_the_new_coordinator_runs(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It would miss its tables."""
    assert run_upgrade_command(data, "undo") == ExitStatus.REFUSED
    assert "stop it first" in capsys.readouterr().err


def test_undo_is_allowed_while_the_previous_versions_coordinator_runs(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """It uses none of them. Here there is no database that could be changed."""
    monkeypatch.setattr(FakeCoordinator, "newest", MAX_SUPPORTED_FORMAT_LEVEL - 1)
    assert run_upgrade_command(data, "undo") != ExitStatus.REFUSED
    assert "stop it first" not in capsys.readouterr().err


def test_undo_names_the_only_version_that_starts_afterwards(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """After a migration, that is not the version from which the operator came."""

    async def undo_upgrade(_: object) -> bool:
        return True

    monkeypatch.setattr(FakeCoordinator, "newest", MAX_SUPPORTED_FORMAT_LEVEL - 1)
    monkeypatch.setattr("keystead.persistence.engines.engine.undo_upgrade", undo_upgrade)
    assert run_upgrade_command(data, "undo") == ExitStatus.DONE
    printed = capsys.readouterr().out
    assert "the schema of version 0.12 again" in printed
    assert "breaking-changes.md#go-back-after-a-migration" in printed


def test_processes_of_the_old_version_are_named(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """They have to be replaced first."""
    monkeypatch.setattr(FakeCoordinator, "module_reads", MIN_WRITTEN_FORMAT_LEVEL)
    assert run_upgrade_command(data, "status") == ExitStatus.WAITING
    assert "not in this version yet: module-1\n" in capsys.readouterr().out
    assert run_upgrade_command(data, "finish", "--yes") == ExitStatus.REFUSED
    assert "not supported by module-1" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("isolation", "noted"), [(SHARED_USER_ISOLATION, MAX_SUPPORTED_FORMAT_LEVEL), (SEPARATE_USERS_ISOLATION, 0)]
)
def test_older_versions_refuse_the_data_directory_afterwards(data: Path, isolation: str, noted: int) -> None:
    """Those of ``keystead up`` alone: it would run without its coordinator. Production hosts have no such command."""
    DataDirectory(data).complete_initialization(
        Installation(account_id="123456789012", region="us-east-1", domain="ab" * 32)
    )
    write_endpoint_file(data, Endpoint("http://127.0.0.1:7600", "us-east-1", isolation=isolation))
    assert run_upgrade_command(data, "finish", "--yes") == ExitStatus.DONE
    found = DataDirectory(data).read_installation()
    assert found is not None
    assert found.format_level == noted


def test_the_json_status_names_the_regions_that_it_omits(data, capsys):
    (data / "regions" / "eu-west-1").mkdir(parents=True)
    DataDirectory(data / "regions" / "eu-west-1").complete_initialization(
        Installation("0" * 12, "eu-west-1", "ab" * 32)
    )
    run_upgrade_command(data, "status", "--json")
    assert "the region eu-west-1 is not included" in capsys.readouterr().err


def test_the_status_names_the_issuers_whose_sign_ins_may_stop(data, monkeypatch, capsys):
    initialize_authentication(data, AccountId("123456789012"))
    store = CredentialStore(HostDisk(data / "authentication"), SystemRandomness())
    issuer = Issuer(name="by-id.example", url="https://id.example", audiences=("keystead",), keys=(), is_fetched=True)
    issuers = (
        issuer,
        replace(issuer, name="by-mail.example", subject="email"),
        replace(issuer, name="chosen.example", subject="email", accepts_unverified_email=True),
    )
    store.save_new_version(replace(store.current, issuers=issuers))
    assert run_upgrade_command(data, "status") == ExitStatus.WAITING
    assert "sign-ins" not in capsys.readouterr().out, "the last release has this rule too"
    monkeypatch.setattr(FakeCoordinator, "level", MIN_WRITTEN_FORMAT_LEVEL - 1)
    assert run_upgrade_command(data, "status") == ExitStatus.WAITING
    assert re.findall(r"sign-ins through (\S+)", capsys.readouterr().out) == ["by-mail.example"]


def test_finishing_names_the_backups_that_have_ended(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_upgrade_command(data, "finish", "--yes") == ExitStatus.DONE
    assert "warning: this host has no automatic backups" in capsys.readouterr().err


def test_an_upgrade_from_below_the_floor_is_not_finished(data, monkeypatch, capsys):
    monkeypatch.setattr(FakeCoordinator, "level", MIN_WRITTEN_FORMAT_LEVEL - 1)
    assert run_upgrade_command(data, "finish", "--yes") == ExitStatus.REFUSED
    assert "keystead upgrade status" in capsys.readouterr().err
    assert FakeCoordinator.level < MIN_WRITTEN_FORMAT_LEVEL


def test_the_status_says_what_would_keep_this_version_from_starting(data, monkeypatch, capsys):
    monkeypatch.setattr(FakeCoordinator, "module_reads", MIN_WRITTEN_FORMAT_LEVEL)
    monkeypatch.setattr("sqlite3.sqlite_version_info", (3, 31, 1))
    assert run_upgrade_command(data, "status", "--json") == ExitStatus.WAITING
    findings = {finding["code"]: finding["what"] for finding in json.loads(capsys.readouterr().out)["findings"]}
    assert "needs SQLite 3.34" in findings["start-refused"]
