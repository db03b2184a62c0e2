"""Domain key rotation with real processes: no request fails under load, and an interrupted rotation continues."""

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from random import Random
from typing import Any, Self

import pytest

from keystead.core.protocols.coordination import RotationAction, RotationStatus, sign_rotation_command
from keystead.errors import PeerUnavailable, RotationDenied
from keystead.transport.clients.coordinator_client import fetch_rotation_status, send_rotation_command
from keystead.transport.unix import UnixNetwork
from tests.acceptance.service import count_records_under, is_repository_locked, modify_repository, run_keystead_command
from tests.acceptance.service_processes import TIMEOUT_SECONDS, ServiceProcesses, running_services
from tests.effort import choose_repetitions
from tests.twice import run_twice

pytestmark = [pytest.mark.real_processes("coordinator", "module-1", "module-2"), pytest.mark.slow]
of_one_service = pytest.mark.xdist_group("rotation")
"""Marks the tests that share ``small``, so that one worker runs them all."""

KEY_COUNT = choose_repetitions(500, 1500)
REWRAPPED_KEYS_PER_SECOND = 500
"""Keys that are rewrapped each second, so that clients work meanwhile."""
CLIENT_THREAD_COUNT = 4
SECRET = b"attack at dawn"
NO_RETRIES = {"total_max_attempts": 1}
SETTLE_SECONDS = 3
ZEROED_HEAD_HASH = sha256(bytes(100)).digest()


class RotatingService:
    """A running service with keys, whose domain key is rotated."""

    def __init__(self, roles: ServiceProcesses, keys: int) -> None:
        self.roles = roles
        self.client = roles.create_client(max_pool_connections=CLIENT_THREAD_COUNT)
        with ThreadPoolExecutor(CLIENT_THREAD_COUNT) as makers:
            self.keys = list(makers.map(lambda _: self.client.create_key()["KeyMetadata"]["KeyId"], range(keys)))
            self.blobs = list(makers.map(self.encrypt, self.keys))

    def encrypt(self, key: str) -> bytes:
        """Return a ciphertext."""
        blob: bytes = self.client.encrypt(KeyId=key, Plaintext=SECRET)["CiphertextBlob"]
        return blob

    def fetch_status(self) -> RotationStatus:
        """Return the rotation's status, once the coordinator answers."""
        begun = time.monotonic()
        while True:
            try:
                return asyncio.run(fetch_rotation_status(UnixNetwork(), self.roles.coordinator))
            except PeerUnavailable:
                assert time.monotonic() - begun < TIMEOUT_SECONDS, self.roles.read_logs()
                time.sleep(0.05)

    def send_command(self, action: RotationAction, limit: int = 0) -> RotationStatus:
        """Send an order of the operator, and return the status after it."""
        operator = self.roles.load_operator()
        signed = sign_rotation_command(self.fetch_status(), action, operator.operator, operator.key, limit)
        return asyncio.run(send_rotation_command(UnixNetwork(), self.roles.coordinator, signed))

    def wait_until(self, *stages: str) -> RotationStatus:
        """Return the status once the rotation is at one of the stages."""
        begun = time.monotonic()
        while (status := self.fetch_status()).stage not in stages:
            assert time.monotonic() - begun < 2 * TIMEOUT_SECONDS, (status, self.roles.read_logs())
            time.sleep(0.05)
        return status

    def check_all(self) -> None:
        """Assert that every earlier ciphertext decrypts."""
        with ThreadPoolExecutor(CLIENT_THREAD_COUNT) as readers:
            opened = readers.map(lambda blob: self.client.decrypt(CiphertextBlob=blob)["Plaintext"], self.blobs)
            assert set(opened) == {SECRET}

    def count_wrapped_records(self, domain_key: bytes) -> int:
        """Return how many records the database has under a domain key."""
        return count_records_under(self.roles.data, domain_key)


class Load:
    """Clients that constantly use, change and create keys, without retries."""

    def __init__(self, rotating: RotatingService) -> None:
        self.rotating = rotating
        self.failures: list[str] = []
        self.done = 0
        self._ended = threading.Event()
        self._clients = [threading.Thread(target=self._run, args=(number,)) for number in range(CLIENT_THREAD_COUNT)]

    def __enter__(self) -> Self:
        for client in self._clients:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        for client in self._clients:
            client.join()

    def _run(self, number: int) -> None:
        client, dice = self.rotating.roles.create_client(retries=NO_RETRIES), Random(number)
        keys = self.rotating.keys
        while not self._ended.is_set():
            chosen = dice.randrange(number, len(keys), CLIENT_THREAD_COUNT)  # each client changes keys of its own
            try:
                self._use(client, dice, chosen)
                self.done += 1
            except Exception as error:  # noqa: BLE001 - whatever it is, it is told
                self.failures.append(f"{type(error).__name__}: {error}")

    def _use(self, client: Any, dice: Random, chosen: int) -> None:
        key, blob = self.rotating.keys[chosen], self.rotating.blobs[chosen]
        match dice.randrange(6):
            case 0:
                client.update_key_description(KeyId=key, Description=str(dice.random()))
            case 1:
                client.create_key()
            case 2:
                client.rotate_key_on_demand(KeyId=key)
            case 3:
                fresh = client.encrypt(KeyId=key, Plaintext=SECRET)["CiphertextBlob"]
                assert client.decrypt(CiphertextBlob=fresh)["Plaintext"] == SECRET
            case _:
                assert client.decrypt(CiphertextBlob=blob)["Plaintext"] == SECRET


def test_no_request_fails_while_all_keys_are_rewrapped(tmp_path: Path) -> None:
    """All keys end under the new domain key, and the old one is retired."""
    with running_services(tmp_path / "data", rotation_settle=SETTLE_SECONDS) as roles:
        rotating = RotatingService(roles, KEY_COUNT)
        with Load(rotating) as load:
            rotating.send_command(RotationAction.BEGIN)
            rotating.send_command(RotationAction.THROTTLE, limit=REWRAPPED_KEYS_PER_SECOND)
            moved = rotating.wait_until("resealed", "retired")
            assert moved.done >= KEY_COUNT
            retired = rotating.wait_until("retired")
            wait_for_load(load, load.done + 100)
        assert load.failures == []
        (old,) = retired.old
        assert rotating.count_wrapped_records(old) == 0
        assert rotating.count_wrapped_records(retired.new or b"") > 2 * KEY_COUNT
        counts = {one.domain_key: one for one in retired.counts}
        assert counts[old].refusals == 0
        rotating.check_all()


def wait_for_load(load: Load, done: int) -> None:
    """Return once the clients have done this many operations, or failed."""
    begun = time.monotonic()
    while load.done < done and not load.failures:
        assert time.monotonic() - begun < TIMEOUT_SECONDS
        time.sleep(0.05)


@pytest.fixture(scope="module")
def small_service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RotatingService]:
    """A service with few keys, whose old domain keys are not retired automatically."""
    with running_services(tmp_path_factory.mktemp("keystead") / "data", rotation_settle=3600) as roles:
        yield RotatingService(roles, 150)


def finish(rotating: RotatingService) -> None:
    """Complete a rotation, and make room for another."""
    status = rotating.wait_until("resealed")
    for old in status.old:
        assert rotating.count_wrapped_records(old) == 0
    rotating.check_all()
    rotating.send_command(RotationAction.ABORT)


KILL_POINTS = [
    ("after-rotation", 1),
    ("after-decision", 1),
    ("before-rotation-change", 1),
    ("after-rotation-change", 1),
    ("before-fence", 1),
    ("after-fence", 1),
    ("after-rotation-change", 3),
    ("before-resealing", 2),
    ("after-resealing", 2),
    ("before-rotation-change", 4),
]


@of_one_service
@pytest.mark.soak  # test_every_durable_step.py kills it at the same steps
@pytest.mark.parametrize(("point", "nth"), KILL_POINTS, ids=[f"{point} {nth}" for point, nth in KILL_POINTS])
def test_a_restarted_coordinator_completes_the_rotation(small_service: RotatingService, point: str, nth: int) -> None:
    """After a kill at a durable step, without losing a key."""
    small_service.roles.kill("coordinator")
    small_service.roles.start("coordinator", f"{point}:kill:{nth}")
    before = small_service.fetch_status().number
    with suppress(PeerUnavailable):  # it may die before it answers
        small_service.send_command(RotationAction.BEGIN)
    small_service.roles.wait_until_killed("coordinator")
    small_service.roles.start("coordinator")
    assert small_service.fetch_status().number == before + 1
    finish(small_service)


def _update_description(rotating: RotatingService, key: str) -> None:
    rotating.client.update_key_description(KeyId=key, Description="changed meanwhile")


def _rotate_key(rotating: RotatingService, key: str) -> None:
    rotating.client.rotate_key_on_demand(KeyId=key)


def _schedule_deletion(rotating: RotatingService, key: str) -> None:
    rotating.client.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)


@of_one_service
def test_changes_during_rewrapping_are_not_overwritten(small_service: RotatingService) -> None:
    """Keys are changed, rotated, deleted and created after a page was rewrapped and before it is stored."""
    small_service.roles.kill("coordinator")
    small_service.roles.start("coordinator", "before-resealing:stop")
    small_service.send_command(RotationAction.BEGIN)
    small_service.roles.wait_until_stopped("coordinator")
    while is_repository_locked(small_service.roles.data):
        small_service.roles.kill("coordinator")
        small_service.roles.start("coordinator", "before-resealing:stop")
        small_service.roles.wait_until_stopped("coordinator")
    first, second, third = sorted(small_service.keys)[:3]  # of the first page
    changes: tuple[Callable[[RotatingService, str], None], ...] = (_update_description, _rotate_key, _schedule_deletion)
    for change, key in zip(changes, (first, second, third), strict=True):
        change(small_service, key)
    created = small_service.client.create_key()["KeyMetadata"]["KeyId"]
    small_service.roles.resume("coordinator")
    assert small_service.client.describe_key(KeyId=created)["KeyMetadata"]["Enabled"]
    status = small_service.wait_until("resealed")
    assert small_service.count_wrapped_records(status.old[-1]) == 0
    assert small_service.client.describe_key(KeyId=first)["KeyMetadata"]["Description"] == "changed meanwhile"
    assert len(small_service.client.list_key_rotations(KeyId=second)["Rotations"]) == 1
    assert small_service.client.describe_key(KeyId=third)["KeyMetadata"]["KeyState"] == "PendingDeletion"
    small_service.client.cancel_key_deletion(KeyId=third)
    small_service.client.enable_key(KeyId=third)
    finish(small_service)


@of_one_service
def test_a_rotation_is_paused_throttled_resumed_and_ended_by_commands(small_service: RotatingService) -> None:
    """Each order takes effect once, and no second rotation can begin meanwhile."""
    small_service.roles.kill("coordinator")
    small_service.roles.start("coordinator")
    begun = small_service.send_command(RotationAction.BEGIN)
    assert small_service.send_command(RotationAction.PAUSE).paused
    with pytest.raises(RotationDenied):
        small_service.send_command(RotationAction.BEGIN)
    status = small_service.send_command(RotationAction.THROTTLE, limit=2000)
    assert (status.limit, status.orders) == (2000, begun.orders + 2)
    operator = small_service.roles.load_operator()
    resume = sign_rotation_command(status, RotationAction.RESUME, operator.operator, operator.key)
    assert not asyncio.run(send_rotation_command(UnixNetwork(), small_service.roles.coordinator, resume)).paused
    with pytest.raises(RotationDenied):
        asyncio.run(send_rotation_command(UnixNetwork(), small_service.roles.coordinator, resume))
    finish(small_service)
    assert small_service.fetch_status().stage == "aborted"


@of_one_service
def test_a_rotation_waits_for_an_unreachable_module(small_service: RotatingService) -> None:
    """No key is rewrapped before every module has the new domain key. Clients are served."""
    small_service.roles.kill("module-2")
    small_service.send_command(RotationAction.BEGIN)
    small_service.wait_until("planned")
    small_service.check_all()
    status = small_service.fetch_status()
    assert (status.stage, status.done, status.new) == ("planned", 0, None)
    small_service.roles.start("module-2")
    finish(small_service)


@of_one_service
@pytest.mark.essential
def test_a_rotation_continues_with_the_other_module_after_a_kill(small_service: RotatingService) -> None:
    """The killed module takes part again after its restart."""
    small_service.send_command(RotationAction.BEGIN)
    small_service.send_command(RotationAction.THROTTLE, limit=50)
    small_service.wait_until("resealing", "resealed", "retired")  # it may end before the limit applies
    small_service.roles.kill("module-1")
    small_service.check_all()
    small_service.roles.start("module-1")
    small_service.send_command(RotationAction.THROTTLE, limit=0)
    finish(small_service)


@of_one_service
def test_damaged_keys_stop_a_rotation_until_a_quorum_discards_them(small_service: RotatingService) -> None:
    """One key lost a version, the other its metadata. The command lists both."""
    data = small_service.roles.data
    versions, whole = (small_service.client.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
    blob = small_service.encrypt(versions)
    small_service.client.rotate_key_on_demand(KeyId=versions)
    newer = small_service.encrypt(versions)
    modify_repository(
        data,
        ("UPDATE key_tokens SET token = ? WHERE key_id = ? AND version = 1", (bytes(100), versions)),
        ("UPDATE keys SET head = ?, head_hash = ? WHERE key_id = ?", (bytes(100), ZEROED_HEAD_HASH, whole)),
    )
    small_service.send_command(RotationAction.BEGIN)
    begun = time.monotonic()
    while f"discard-damaged {' '.join(sorted((versions, whole)))}" not in small_service.fetch_status().trouble:
        assert time.monotonic() - begun < TIMEOUT_SECONDS, small_service.fetch_status()
        time.sleep(0.1)
    operator = str(data / "operator" / "operator_key")
    request = ("domain", "request", "--data", str(data), "--sign-with", operator, "discard-damaged")
    assert "not damaged" in run_keystead_command(*request, small_service.keys[0]).stdout
    file = str(data.parent / "discard.request")
    run_keystead_command(*request[:4], "--output", file, "discard-damaged", versions)
    run_keystead_command("operator", "sign", file, "--key", operator, "--data", str(data))
    run_twice(lambda *words: run_keystead_command(*request, *words[3:]), "domain request discard-damaged", versions)
    again = run_keystead_command("domain", "install", file, f"{file}.sig", "--data", str(data))
    assert "already installed" in again.stdout, again.stderr
    done = run_keystead_command(*request, versions, whole)
    assert done.returncode == 0, done.stderr
    assert f"key/{whole}, and all data encrypted with it" in done.stderr
    finish(small_service)
    assert small_service.client.decrypt(CiphertextBlob=newer)["Plaintext"] == SECRET
    with pytest.raises(small_service.client.exceptions.KMSInvalidStateException):
        small_service.client.decrypt(CiphertextBlob=blob)
    with pytest.raises(small_service.client.exceptions.NotFoundException):
        small_service.client.describe_key(KeyId=whole)


def test_a_domain_key_rotates_after_enough_operations_or_time(tmp_path: Path) -> None:
    """The operations of all modules count together."""
    with running_services(tmp_path / "data", rotation_settle=3600, rotation_operations=100) as roles:
        rotating = RotatingService(roles, 10)
        while rotating.fetch_status().number == 0:
            rotating.check_all()
            time.sleep(0.1)
        assert rotating.wait_until("resealed").cause == "operations"
        rotating.send_command(RotationAction.ABORT)
        roles.kill("coordinator")
        roles.configure_coordinator(rotation_operations=0, rotation_age=1)
        roles.start("coordinator")
        assert rotating.wait_until("resealed").cause == "age"
        rotating.check_all()
