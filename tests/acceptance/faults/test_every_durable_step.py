"""Real processes are killed before and after every durable step of installation, rotation and the deletion of keys.

Each round is a complete rotation that installs three tokens and abandons one, while clients use and change keys. Every
process is killed on both sides of each of its steps: once, and many times in ``make soak``.
"""

import asyncio
import json
import subprocess
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest
from botocore.exceptions import ClientError

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.domain_token import hash_token
from keystead.core.failpoints import DurableWriteKind, FailpointPosition
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.protocols.coordination import DomainStatus, RotationAction, RotationStatus
from keystead.errors import KeysteadError
from keystead.host.data_directory import locate_repository
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.schema import SqlDataFormatLevelRepository
from keystead.transport.clients.coordinator_client import fetch_format_levels
from keystead.transport.unix import UnixNetwork
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.failpoint_killer import DEFAULT_MAX_KILLS, FailpointKiller
from tests.acceptance.faults.client_load import run_client_load
from tests.acceptance.observed_modules import read_audit_trails, read_greeting
from tests.acceptance.service import count_records_under, modify_repository, run_keystead_command
from tests.acceptance.service_processes import (
    HOST_SERVICES,
    ServiceProcesses,
    make_clock_ahead_program,
    running_services,
)
from tests.effort import choose_repetitions
from tests.forking.programs import get_service_command
from tests.simulators.history import CallOutcome, History
from tests.simulators.invariants import check_invariants

pytestmark = pytest.mark.real_processes

MIN_KILL_COUNT: Final = choose_repetitions(0, 200)
"""How many there are at least, of the coordinator and of modules; front ends die besides."""
KEY_COUNT: Final = 100
SECRET: Final = b"attack at dawn"
TIMEOUT_SECONDS: Final = 300.0

COORDINATOR_STEPS: Final = frozenset(
    {
        DurableWriteKind.DECISION, DurableWriteKind.PROMISE, DurableWriteKind.INSTALLATION,
        DurableWriteKind.ABANDONMENT, DurableWriteKind.PRUNING,
        DurableWriteKind.RELEASE, DurableWriteKind.BURIAL, DurableWriteKind.STAGE,
        DurableWriteKind.ADMISSION, DurableWriteKind.FENCE, DurableWriteKind.ROTATION, DurableWriteKind.ROTATION_CHANGE,
        DurableWriteKind.RESEALING, DurableWriteKind.JOURNAL,
    }
)  # fmt: skip
MODULE_STEPS: Final = frozenset(
    {
        DurableWriteKind.MODULE_FILE,
        DurableWriteKind.SLOT_PREPARATION,
        DurableWriteKind.SLOT_DESTRUCTION,
        DurableWriteKind.AUDIT,
    }
)
FRONT_END_STEPS: Final = frozenset({DurableWriteKind.KEY_CHANGE})
DISK_STEPS: Final = frozenset({DurableWriteKind.FILE_REPLACEMENT, DurableWriteKind.FILE_REMOVAL})
COORDINATOR_BACKGROUND_STEPS: Final = frozenset({DurableWriteKind.FILE_REPLACEMENT, DurableWriteKind.USAGE})

Plan = Mapping[str, frozenset[DurableWriteKind]]
ROTATION_PLANS: Final[tuple[Plan, ...]] = (
    {"coordinator": COORDINATOR_STEPS, "module-1": MODULE_STEPS, "module-2": MODULE_STEPS},
    {
        "coordinator": COORDINATOR_BACKGROUND_STEPS,
        "module-1": DISK_STEPS,
        "module-2": DISK_STEPS,
        "cryptography": FRONT_END_STEPS,
    },
)
"""Who dies at which steps in which round: a disk's steps are parts of a module's, and a coordinator that dies on and on
lives too short to ask modules what they did."""
SWEEP_PLAN: Final[Plan] = {"coordinator": frozenset({DurableWriteKind.KEY_CHANGE})}
"""Who ends and rotates keys that are due."""
UPGRADE_PLAN: Final[Plan] = {"coordinator": frozenset({DurableWriteKind.FORMAT_LEVEL})}
"""Who finishes an upgrade."""
IDENTITY_STORE_PLAN: Final[Plan] = {"principal": frozenset({DurableWriteKind.REGISTER})}
"""Which command changes users; ``tests/unit/persistence/stores/test_shared_store_changes.py`` kills it at each step."""
ARCHIVING_PLAN: Final[Plan] = {
    "audit": frozenset({DurableWriteKind.FILE_REPLACEMENT}),
    "module-1": frozenset({DurableWriteKind.AUDIT_REMOVAL}),
}
"""Who copies audit trails, and who removes what was copied."""


class RotatingInstallation:
    """An installation whose domain key is rotated repeatedly."""

    def __init__(self, roles: ServiceProcesses, killer: FailpointKiller) -> None:
        self.roles = roles
        self.domain_operator = DomainOperator(roles)
        self.killer = killer
        client = roles.create_client(max_pool_connections=4)
        with ThreadPoolExecutor(4) as makers:
            self.keys = list(makers.map(lambda _: client.create_key()["KeyMetadata"]["KeyId"], range(KEY_COUNT)))
            self.blobs = list(
                makers.map(lambda key: client.encrypt(KeyId=key, Plaintext=SECRET)["CiphertextBlob"], self.keys)
            )
        self.domain_operator.set_min_retirement_time(0)

    def rotate(self) -> None:
        """Rotate, drop the old domain key, and abandon a token that one member cannot promise."""
        before = self.fetch_rotation_status().number
        self._retry(
            lambda: self.domain_operator.send_command(RotationAction.BEGIN),
            lambda: self.fetch_rotation_status().number > before,
        )
        self._retry(lambda: None, lambda: self.fetch_rotation_status().stage == "retired")
        self._retry(
            lambda: self.domain_operator.send_command(RotationAction.WAIVE_BACKUP),
            lambda: not self.fetch_rotation_status().obstacles,
        )
        (old,) = self.fetch_rotation_status().old
        self._retry(lambda: self.domain_operator.drop(old), lambda: self.fetch_rotation_status().stage == "dropped")
        self._abandon_token()
        assert old not in [entry.id for entry in self.domain_operator.state.domain_keys]
        assert count_records_under(self.roles.data, old) == 0

    def _abandon_token(self) -> None:
        version = self.fetch_domain_status().version
        self.killer.keep_down("module-2")
        made: list[bytes] = []
        self._retry(lambda: made.append(self.domain_operator.request_token(AddDomainKey())), lambda: bool(made))
        (token,) = made
        self._retry(
            lambda: self.domain_operator.install(token, 0.5), lambda: self._fetch_in_flight_hash() == hash_token(token)
        )
        self._retry(
            lambda: self.domain_operator.abandon(token), lambda: self.fetch_domain_status().stage == "abandoning"
        )
        self.killer.bring_up("module-2")
        self._retry(lambda: None, lambda: self._fetch_in_flight_hash() is None)
        assert self.fetch_domain_status().version == version

    def wait_for_all_kills(self, plan: Plan) -> None:
        """Return once every step of a round was interrupted on both sides.

        A rotation takes each step, but a process that waits to be killed after one step passes the others unharmed. So
        rotations go on until none is left.
        """
        self._retry(self.rotate, lambda: not list_missed_steps(self.killer, plan))

    def check(self) -> None:
        """Assert that every original ciphertext decrypts, and that both modules have the same token."""
        client = self.roles.create_client(max_pool_connections=4)
        with ThreadPoolExecutor(4) as readers:
            opened = readers.map(lambda blob: client.decrypt(CiphertextBlob=blob)["Plaintext"], self.blobs)
            assert list(opened) == [SECRET] * KEY_COUNT
        greetings = [read_greeting(self.roles.data, name) for name in ("module-1", "module-2")]
        assert {greeting and greeting.token_hash for greeting in greetings} == {self.domain_operator.directory.hash}
        assert len(self.domain_operator.state.domain_keys) == 1

    def fetch_rotation_status(self) -> RotationStatus:
        """Return the status of the rotation, once the coordinator answers."""
        return self._call_until_success(self.domain_operator.read_rotation_status)

    def fetch_domain_status(self) -> DomainStatus:
        """Return the status of the domain, once the coordinator answers."""
        return self._call_until_success(self.domain_operator.read_installation_status)

    def _fetch_in_flight_hash(self) -> bytes | None:
        return self.fetch_domain_status().in_flight_hash

    def _call_until_success[T](self, ask: Callable[[], T]) -> T:
        answers: list[T] = []
        self._retry(lambda: answers.append(ask()), lambda: bool(answers))
        return answers[-1]

    def _retry(self, attempt: Callable[[], object], done: Callable[[], bool]) -> None:
        """Repeat an action until it is done, as an operator does without an answer."""
        begun, kill_count = time.monotonic(), len(self.killer.kills)
        while not done():
            # One wait can span a hundred restarts. A round has a limited number of kills, so each one is progress.
            if len(self.killer.kills) > kill_count:
                begun, kill_count = time.monotonic(), len(self.killer.kills)
            assert time.monotonic() - begun < TIMEOUT_SECONDS, (
                f"{self.killer.format_report()}\n{self.roles.read_logs()}"
            )
            with suppress(KeysteadError, TimeoutError, OSError):
                attempt()
            time.sleep(0.1)


def count_kills(killer: FailpointKiller) -> int:
    """Return how often the processes that install and rotate were killed."""
    return sum(kill.role != "cryptography" for kill in killer.kills)


def list_missed_steps(killer: FailpointKiller, plan: Plan) -> list[tuple[str, str]]:
    """Return the steps at which a process was not killed."""
    places = [(role, f"{side}-{step}") for role, steps in plan.items() for step in steps for side in FailpointPosition]
    return [place for place in places if not killer.count_kills(*place)]


def test_every_durable_step_is_covered() -> None:
    """A new step needs kills in the tests below."""
    assert frozenset().union(
        *(
            steps
            for plan in (*ROTATION_PLANS, SWEEP_PLAN, ARCHIVING_PLAN, UPGRADE_PLAN, IDENTITY_STORE_PLAN)
            for steps in plan.values()
        )
    ) == frozenset(DurableWriteKind)


@pytest.mark.slow
@pytest.mark.timeout(choose_repetitions(600, 3_600))
def test_rotations_survive_a_kill_on_both_sides_of_every_step(tmp_path: Path) -> None:
    """Each rotation completes, and no acknowledged change is lost."""
    history = History()
    with (
        running_services(tmp_path / "data", rotation_settle=0) as roles,
        FailpointKiller(roles, choose_repetitions(1, DEFAULT_MAX_KILLS)) as killer,
    ):
        turning = RotatingInstallation(roles, killer)
        with run_client_load(roles, history):
            number = 0
            while number < len(ROTATION_PLANS) or count_kills(killer) < MIN_KILL_COUNT:
                killer.start_round(ROTATION_PLANS[number % len(ROTATION_PLANS)])
                turning.rotate()
                turning.wait_for_all_kills(ROTATION_PLANS[number % len(ROTATION_PLANS)])
                number += 1
            killer.start_round({})
        turning.check()
        print(killer.format_report())  # noqa: T201 - which steps were hit
    assert killer.unexpected == []
    assert [place for plan in ROTATION_PLANS for place in list_missed_steps(killer, plan)] == []
    assert any(call.fate is CallOutcome.DONE for call in history.calls)
    read_audit_trails(tmp_path / "data", history)
    check_invariants(history).require("I1", "I3", "I7", "I9")


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.real_processes("coordinator")
def test_exactly_the_due_deletions_happen_despite_kills(tmp_path: Path) -> None:
    """Eight days ahead, the coordinator is killed before and after it stores each deletion."""
    with running_services(tmp_path / "data") as roles:
        client = roles.create_client()
        keys = [client.create_key()["KeyMetadata"]["KeyId"] for _ in range(5)]
        *due, waiting, used = keys
        blob = client.encrypt(KeyId=used, Plaintext=SECRET)["CiphertextBlob"]
        for key in due:
            client.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
        client.schedule_key_deletion(KeyId=waiting, PendingWindowInDays=30)
        _run_interrupted_sweep(roles, 8, len(due))
        for key in due:
            with pytest.raises(ClientError, match="NotFoundException"):
                client.describe_key(KeyId=key)
        assert client.describe_key(KeyId=waiting)["KeyMetadata"]["KeyState"] == "PendingDeletion"
        assert client.decrypt(CiphertextBlob=blob)["Plaintext"] == SECRET


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.real_processes("coordinator")
def test_each_due_key_rotates_once_despite_kills(tmp_path: Path) -> None:
    """A hundred days ahead, the coordinator is killed before and after it stores each new version."""
    with running_services(tmp_path / "data") as roles:
        client = roles.create_client()
        keys = [client.create_key()["KeyMetadata"]["KeyId"] for _ in range(4)]
        *due, waiting = keys
        blobs = {key: client.encrypt(KeyId=key, Plaintext=SECRET)["CiphertextBlob"] for key in keys}
        for key in due:
            client.enable_key_rotation(KeyId=key, RotationPeriodInDays=90)
        client.enable_key_rotation(KeyId=waiting, RotationPeriodInDays=101)
        day = {key: client.get_key_rotation_status(KeyId=key)["NextRotationDate"] for key in keys}
        _run_interrupted_sweep(roles, 100, len(due))
        for key in keys:
            rotations = client.list_key_rotations(KeyId=key)["Rotations"]
            assert [one["RotationType"] for one in rotations] == ["AUTOMATIC"] * (key in due)
            passed = client.get_key_rotation_status(KeyId=key)["NextRotationDate"] - day[key]
            assert passed.days == (90 if key in due else 0)
            old = client.decrypt(CiphertextBlob=blobs[key])
            new = client.decrypt(CiphertextBlob=client.encrypt(KeyId=key, Plaintext=SECRET)["CiphertextBlob"])
            assert old["Plaintext"] == new["Plaintext"] == SECRET
            assert (old["KeyMaterialId"] != new["KeyMaterialId"]) is (key in due)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.real_processes("audit", "module-1", "module-2")
def test_no_audit_record_is_lost_despite_kills(tmp_path: Path) -> None:
    """A module removes each part as soon as it is archived. Archive and module have every answered request."""
    archive = tmp_path / "archive"
    archive.mkdir()
    with running_services(tmp_path / "data") as roles:
        client, answered = roles.create_client(), set()

        def use() -> None:
            answer = client.generate_random(NumberOfBytes=1)
            answered.add(answer["ResponseMetadata"]["RequestId"])

        roles.kill("module-2")
        for _ in range(2):
            use()
            roles.archive_to(archive, "module-1")  # restarts it, so that it begins another part
        roles.start("audit")
        with FailpointKiller(roles, 1) as killer:
            killer.start_round(ARCHIVING_PLAN)
            begun = time.monotonic()
            while list_missed_steps(killer, ARCHIVING_PLAN):
                assert time.monotonic() - begun < TIMEOUT_SECONDS, f"{killer.format_report()}\n{roles.read_logs()}"
                time.sleep(0.1)
            killer.start_round({})
        roles.wait_until_served()
        use()
        assert killer.unexpected == []
    places = ("--data", str(roles.data), "--archive", str(archive))
    verified = run_keystead_command("audit", "verify", *places)
    assert verified.returncode == 0, verified.stderr
    assert "not found" not in verified.stdout
    shown = run_keystead_command("audit", "show", "--json", *places).stdout.splitlines()
    assert answered <= {json.loads(line)["requestID"] for line in shown}
    assert not (roles.data / "module-1" / "audit" / "1.log").exists()


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.real_processes("coordinator")
def test_an_interrupted_end_of_an_upgrade_can_be_repeated(tmp_path: Path) -> None:
    """The format level is raised, or as before."""
    with running_services(tmp_path / "data") as roles:
        roles.kill("coordinator")

        async def level() -> int:
            async with open_database_context(locate_repository(roles.data)) as database:
                return await SqlDataFormatLevelRepository(database).read_data_format_level()

        modify_repository(roles.data, ("INSERT INTO alembic_version VALUES ('0021')", ()))  # as after version 0.12
        for side, expected in ((FailpointPosition.BEFORE, 12), (FailpointPosition.AFTER, MAX_SUPPORTED_FORMAT_LEVEL)):
            roles.start("coordinator", f"{side}-{DurableWriteKind.FORMAT_LEVEL}:kill")
            begun = time.monotonic()
            while roles.processes["coordinator"].poll() is None:
                assert time.monotonic() - begun < TIMEOUT_SECONDS, roles.read_logs()
                with suppress(KeysteadError):
                    asyncio.run(fetch_format_levels(UnixNetwork(), roles.coordinator, MAX_SUPPORTED_FORMAT_LEVEL))
                time.sleep(0.05)
            roles.wait_until_killed("coordinator")
            assert asyncio.run(level()) == expected


def _run_interrupted_sweep(roles: ServiceProcesses, days: int, due: int) -> None:
    """Run a coordinator days ahead that is killed on both sides of each change, then return to the present."""
    _restart(roles, make_clock_ahead_program(days))
    with FailpointKiller(roles) as killer:
        killer.start_round(SWEEP_PLAN)
        subprocess.run([*roles.program, "repository", "confirm-clock", "--yes", "--data", roles.data], check=True)
        begun = time.monotonic()
        while len(killer.kills) < 2 * due:
            assert time.monotonic() - begun < TIMEOUT_SECONDS, f"{killer.format_report()}\n{roles.read_logs()}"
            time.sleep(0.05)
    print(killer.format_report())  # noqa: T201 - which steps were hit
    assert killer.unexpected == []
    assert [kill.point for kill in killer.kills] == [
        "before-key-change",
        "after-key-change",
    ] * due
    _restart(roles, get_service_command())
    roles.wait_until_served()


def _restart(roles: ServiceProcesses, program: tuple[str, ...]) -> None:
    """Restart all roles, in the present or days ahead."""
    roles.program = program
    for role in HOST_SERVICES:
        roles.processes[role].terminate()
        roles.processes[role].wait()
        roles.start(role)
