"""``keystead rotation``: signed orders to the coordinator, and the progress of a rotation."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from threading import Event, Thread

import msgspec
import pytest

from keystead.admin.domain.rotation import build_rotation_report, describe_rotation
from keystead.cli.app import run_cli
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.coordination import (
    REQUEST_CODEC,
    RESPONSE_CODEC,
    DomainKeyUsageCounts,
    ErrorResponse,
    Request,
    RotationAction,
    RotationCommand,
    RotationStatus,
    SignedRotationCommand,
    verify_rotation_command,
)
from keystead.errors import RotationDenied
from keystead.host.terminal import ExitStatus
from keystead.identifiers import DomainId
from keystead.output.printing import print_result
from keystead.output.result import Result
from keystead.primitives.openssh import OperatorKey
from keystead.transport.unix import UnixNetwork
from tests.simulators.simulated_host import SeededRandomness

KEY = OperatorKey.generate(SeededRandomness(1, "rotating"), "operator")
STATUS = RotationStatus(
    domain=DomainId(bytes(32)),
    number=2,
    orders=3,
    stage="resealing",
    cause="order",
    begun=1_700_000_000_000,
    paused=False,
    limit=500,
    done=1_000,
    left=9_000,
    left_behind=4,
    rate=450,
    old=(bytes(16),),
    new=bytes([1]) * 16,
    obstacles=("a backup is to be made",),
    trouble="",
    counts=(),
    obstacle_codes=("drop-needs-backup",),
)
STATUS_WITHOUT_ROTATION = msgspec.structs.replace(
    STATUS, number=0, orders=0, stage="", cause="", left=0, done=0, old=(), new=None
)


class FakeCoordinator(ChannelHandler):
    """Answers with a given status, and records the orders whose signatures are valid."""

    status = STATUS
    denies = False
    orders: list[RotationCommand]

    def on_channel_open(self, channel: Channel) -> None:
        """Store the channel."""
        self._channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Answer a request."""
        self._channel.send(RESPONSE_CODEC.encode(self._answer(REQUEST_CODEC.decode(message))))

    def on_channel_close(self) -> None:
        """Do nothing."""

    def _answer(self, request: Request) -> RotationStatus | ErrorResponse:
        if isinstance(request, SignedRotationCommand):
            FakeCoordinator.orders.append(verify_rotation_command(request, KEY.public_key))
            if self.denies:
                return ErrorResponse(RotationDenied.number, "no rotation is under way")
        return self.status


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Return a data directory with an operator's key and the fake coordinator's socket."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "run").mkdir()
    (tmp_path / "operator").mkdir()
    (tmp_path / "operator" / "operator_key").write_bytes(KEY.dump())
    FakeCoordinator.orders = []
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


def run_rotation_command(*arguments: object) -> int:
    """Run a command."""
    return run_cli(["rotation", *(str(one) for one in arguments)])


@pytest.mark.parametrize(
    ("arguments", "action", "number", "orders", "limit"),
    [
        (["pause"], RotationAction.PAUSE, 2, 3, 0),
        (["resume"], RotationAction.RESUME, 2, 3, 0),
        (["abort"], RotationAction.ABORT, 2, 3, 0),
        (["waive-backup"], RotationAction.WAIVE_BACKUP, 2, 3, 0),
        (["throttle", "250"], RotationAction.THROTTLE, 2, 3, 250),
    ],
)
def test_a_rotation_command_is_signed_for_the_current_rotation_and_time(
    data: Path, arguments: list[str], action: RotationAction, number: int, orders: int, limit: int
) -> None:
    """The order names the rotation and the number of former orders."""
    assert run_rotation_command(*arguments, "--data", data) == 0
    (given,) = FakeCoordinator.orders
    assert (given.action, given.rotation, given.orders, given.limit) == (action, number, orders, limit)


def test_a_denial_is_reported(data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """The error says what to do next."""
    monkeypatch.setattr(FakeCoordinator, "denies", True)
    assert run_rotation_command("pause", "--data", data) == ExitStatus.REFUSED
    assert "no rotation is under way" in capsys.readouterr().err


def test_status_is_printed_as_text_and_as_json(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The output has progress, rate and time left."""
    assert run_rotation_command("status", "--data", data) == 0
    printed = capsys.readouterr().out
    assert "rotation 2 (begun on request): the keys are being encrypted under the new domain key" in printed
    assert "1000 re-encrypted, 9000 left (450 per second, at most 500, 20 s left)" in printed
    assert "4 keys marked for shredding are not re-encrypted" in printed
    assert "a backup is to be made" in printed
    assert run_rotation_command("status", "--data", data, "--json") == 0
    report = json.loads(capsys.readouterr().out)
    assert (report["left"], report["rate"], report["seconds_left"], report["new"]) == (9000, 450, 20, "01" * 16)


def test_rejected_requests_under_a_retired_domain_key_are_reported(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Refused requests reveal forgotten keys while the domain key can still be reinstated."""
    counts = (DomainKeyUsageCounts(bytes(16), 70, 3), DomainKeyUsageCounts(bytes([1]) * 16, 80, 0))
    monkeypatch.setattr(FakeCoordinator, "status", msgspec.structs.replace(STATUS, stage="retired", counts=counts))
    assert run_rotation_command("status", "--data", data) == 0
    (told,) = [line for line in capsys.readouterr().out.splitlines() if line.startswith("refused")]
    assert "3 requests" in told
    assert told.endswith(f"reinstate-domain-key {'00' * 16}")
    assert run_rotation_command("status", "--data", data, "--json") == 0
    uses = json.loads(capsys.readouterr().out)["uses"]
    assert [(one["operations"], one["refusals"]) for one in uses] == [(70, 3), (80, 0)]


def test_the_last_step_is_shown_when_nothing_needs_the_old_domain_key(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The drop needs a quorum, so the output names the command."""
    monkeypatch.setattr(FakeCoordinator, "status", msgspec.structs.replace(STATUS, stage="retired", obstacles=()))
    assert run_rotation_command("status", "--data", data) == 0
    command = f"keystead domain request --data {data} drop-domain-key {STATUS.old[0].hex()}"
    assert f"next: {command}" in capsys.readouterr().out


def test_a_rotation_command_prints_the_resulting_status(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """JSON output has the same."""
    assert run_rotation_command("pause", "--data", data, "--json") == ExitStatus.DONE
    assert json.loads(capsys.readouterr().out)["stage"] == "resealing"


@pytest.mark.parametrize(
    "change", [{"paused": True}, {"trouble": "module-2 does not answer"}, {"left": 0, "stage": "resealed"}]
)
def test_status_follow_exits_when_the_rotation_stops_progressing(
    data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], change: dict[str, object]
) -> None:
    """The exit status says that somebody must act."""
    monkeypatch.setattr(FakeCoordinator, "status", msgspec.structs.replace(STATUS, **change))
    assert run_rotation_command("status", "--data", data, "--follow") == (
        ExitStatus.DONE if "left" in change else ExitStatus.WAITING
    )
    printed = capsys.readouterr().out
    assert ("paused" in printed, "module-2" in printed) == ("paused" in change, "trouble" in change)


def test_the_first_step_is_shown_if_there_was_no_rotation(capsys: pytest.CaptureFixture[str]) -> None:
    """The output only names the first command."""
    print_result(Result(lines=list(describe_rotation(build_rotation_report(STATUS_WITHOUT_ROTATION)))))
    assert capsys.readouterr().out == "no domain key has been rotated yet; next: keystead rotation begin\n"


@pytest.mark.parametrize("paused", [False, True])
def test_the_wait_before_retirement_is_explained(capsys, paused):
    print_result(
        Result(
            lines=list(
                describe_rotation(
                    build_rotation_report(msgspec.structs.replace(STATUS, stage="resealed", paused=paused))
                )
            )
        )
    )
    printed = " ".join(capsys.readouterr().out.split())
    assert ("old domain keys go out of use next" in printed) != paused
    assert ("unless you have set a quorum" in printed) != paused
