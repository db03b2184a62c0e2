"""Tests for a rewrapping pass over all records."""

import asyncio
from collections.abc import Callable, Sequence

import pytest

from keystead.core.domain_key_rotation.repository import KeyToRewrap, RemainingKeyCounts, RewrapOutcome, RewrapResult
from keystead.core.keys.record import KeyChange
from keystead.core.protocols.module_session.rewrapping import (
    KeyRewrapResult,
    WrappedKeyRecord,
    decode_rewrap_request,
    encode_rewrap_response,
)
from keystead.errors import ConflictError, FormatError, RecordError
from keystead.identifiers import AccountId, DomainKeyId, KeyId, Region
from keystead.primitives.digest import sha256
from keystead.services.coordinator.domain_key_rotation.rewrapping import KEYS_PER_BATCH_WHILE_BUSY as PAGE
from keystead.services.coordinator.domain_key_rotation.rewrapping import (
    KEYS_PER_BATCH_WHILE_IDLE,
    KEYS_PER_LISTING,
    SECONDS_UNTIL_MODULES_COUNT_AS_IDLE,
    Rewrapper,
    RewrapRateLimiter,
)
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.simulated_host import SettableClock, SimClock

OLD, NEW = DomainKeyId(bytes(16)), DomainKeyId(b"n" * 16)
Answer = Callable[[tuple[WrappedKeyRecord, ...]], Sequence[KeyRewrapResult]]


class FakeRepository:
    """A repository that lists keys until they are rewrapped."""

    def __init__(self, keys: int) -> None:
        self.waiting = {KeyId(f"key-{number:06}"): b"head %d" % number for number in range(keys)}
        self.lies: set[KeyId] = set()
        self.pages: list[int] = []
        self.written: list[int] = []
        self.now: Callable[[], int] = SettableClock().now

    async def list_keys_under_domain_key(self, domain_key: DomainKeyId, after: KeyId, limit: int) -> list[KeyToRewrap]:
        """Return a page."""
        assert domain_key == OLD
        found = [key for key in sorted(self.waiting) if key > after][:limit]
        self.pages.append(len(found))
        return [KeyToRewrap(key, WrappedKeyRecord(self.waiting[key], {1: b"token"})) for key in found]

    async def has_keys_under_domain_key(self, domain_key: DomainKeyId) -> bool:
        """Return whether any key under a domain key needs rewrapping."""
        return bool(await self.list_keys_under_domain_key(domain_key, KeyId(""), 1))

    async def filter_used_domain_keys(self, domain_keys):
        return domain_keys

    async def count_keys_under_domain_key(self, domain_key: DomainKeyId) -> RemainingKeyCounts:
        """Return the number of remaining keys."""
        assert domain_key == OLD
        return RemainingKeyCounts(len(self.waiting), 0)

    async def rewrap(self, rotation: int, moved: Sequence[RewrapOutcome], now: int) -> RewrapResult:
        """Store the result."""
        assert (rotation, now) == (1, self.now())
        if any(one.listed.key_id in self.lies for one in moved):
            raise ConflictError("a key token is not as it was read")
        for one in moved:
            self.waiting.pop(one.listed.key_id, None)
        self.written.append(len(moved))
        return RewrapResult(len(moved))


class FakeFrameClient:
    """Two modules with configurable answers."""

    modules = (None, None)

    def __init__(self, answer: Answer) -> None:
        self.answer = answer

    async def send_to_any_module(self, content: bytes) -> bytes:
        """Answer a frame."""
        await asyncio.sleep(0)
        return encode_rewrap_response(tuple(self.answer(decode_rewrap_request(content).records)), 0)


def make_rewrapped_key(resting: WrappedKeyRecord) -> KeyRewrapResult:
    """Return the answer of an honest module."""
    number = int(resting.head.removeprefix(b"head "))
    key = KeyId(f"key-{number:06}")
    owner = (AccountId("111122223333"), Region("eu-central-1"))
    return KeyRewrapResult(KeyChange(key, *owner, sha256(resting.head), b"new " + resting.head, NEW))


def respond_honestly(records: tuple[WrappedKeyRecord, ...]) -> list[KeyRewrapResult]:
    """Answer honestly."""
    return [make_rewrapped_key(one) for one in records]


def run_one_pass(
    repository: FakeRepository, answer: Answer = respond_honestly, may_go_on: Callable[[], bool] = lambda: True
) -> Rewrapper:
    """Run one pass."""
    clock = SettableClock()
    rewrapping = Rewrapper(repository, repository, FakeFrameClient(answer), clock, RewrapRateLimiter(clock))  # type: ignore[arg-type]
    asyncio.run(rewrapping.run_pass(1, (OLD,), may_go_on))
    return rewrapping


@pytest.mark.parametrize(
    "keys", [0, 1, PAGE - 1, PAGE, PAGE + 1, 7 * PAGE + 3, KEYS_PER_LISTING, 5 * KEYS_PER_LISTING + 1]
)
def test_a_pass_rewraps_every_key(keys: int) -> None:
    """Any number of keys is listed in bounded parts."""
    repository = FakeRepository(keys)
    rewrapping = run_one_pass(repository)
    assert repository.waiting == {}
    assert sum(repository.written) == keys
    assert max(repository.pages, default=0) <= KEYS_PER_LISTING
    assert rewrapping.rejected_count == 0
    assert asyncio.run(rewrapping.is_complete((OLD,)))


def test_the_listings_stay_one_ahead_of_the_modules() -> None:
    repository = FakeRepository(3 * KEYS_PER_LISTING)
    listings = []

    def respond(records):
        listings.append(len(repository.pages))
        return respond_honestly(records)

    run_one_pass(repository, respond)
    assert listings[0] == 2


def test_pages_share_a_transaction(monkeypatch) -> None:
    monkeypatch.setattr(f"{Rewrapper.__module__}._MAX_GATHERING_SECONDS", 3600)
    repository = FakeRepository(15 * PAGE)
    run_one_pass(repository)
    assert repository.written == [15 * PAGE]


def test_refused_records_are_counted_and_skipped() -> None:
    """All others are rewrapped."""
    repository = FakeRepository(PAGE)
    refusal = KeyRewrapResult(refusal_number=RecordError.number)
    rewrapping = run_one_pass(repository, lambda records: [refusal, *respond_honestly(records[1:])])
    assert (len(repository.waiting), rewrapping.rejected_count) == (1, 1)
    assert not asyncio.run(rewrapping.is_complete((OLD,)))


def test_keys_left_behind_count_as_done() -> None:
    """A key marked for shredding is unchanged, but not refused."""
    repository = FakeRepository(PAGE)
    left = KeyRewrapResult(left_behind=True)
    assert run_one_pass(repository, lambda records: [left, *respond_honestly(records[1:])]).rejected_count == 0
    assert repository.waiting == {}


@pytest.mark.parametrize(
    "answer",
    [lambda records: respond_honestly(records)[:-1], lambda records: respond_honestly(records)[::-1]],
    ids=["too few outcomes", "outcomes of other keys"],
)
def test_a_wrong_response_ends_the_pass(answer: Answer) -> None:
    """Nothing of the page is stored."""
    repository = FakeRepository(PAGE)
    with pytest.raises(FormatError):
        run_one_pass(repository, answer)
    assert repository.written == []


def test_the_caller_of_a_failed_pass_can_wait_with_a_timeout() -> None:
    """The rotation tries again after a pause. A failed pass must not look like a cancellation of the rotation."""

    async def fail_and_wait() -> None:
        clock = SettableClock()
        repository = FakeRepository(1)
        clients = FakeFrameClient(lambda _: ())
        rewrapping = Rewrapper(repository, repository, clients, clock, RewrapRateLimiter(clock))  # type: ignore[arg-type]
        with pytest.raises(FormatError):
            await rewrapping.run_pass(1, (OLD,), lambda: True)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await asyncio.Event().wait()

    asyncio.run(fail_and_wait())


def test_a_key_whose_token_changed_is_skipped() -> None:
    """The others of its page are stored one by one."""
    repository = FakeRepository(5)
    repository.lies = {KeyId("key-000002")}
    rewrapping = run_one_pass(repository)
    assert set(repository.waiting) == repository.lies
    assert repository.written == [1, 1, 1, 1]
    assert rewrapping.rejected_count == 1


def test_a_pass_stops_when_it_must() -> None:
    """Pages in progress are stored, and no other page starts."""
    repository = FakeRepository(20 * PAGE)
    begun: list[None] = []

    def may_go_on() -> bool:
        begun.append(None)
        return len(begun) <= 9

    run_one_pass(repository, may_go_on=may_go_on)
    assert PAGE <= sum(repository.written) <= 3 * PAGE
    assert len(repository.waiting) == 20 * PAGE - sum(repository.written)


class TimedModules:
    """Modules that take 10 ms for a frame, with or without customers."""

    def __init__(self, modules: int, meanwhile: int) -> None:
        self.modules = (None,) * modules
        self.meanwhile = meanwhile
        self.asked: list[float] = []
        self.at_once = 0
        self.most = 0

    def count_customer_requests(self, _frame: int) -> int:
        """Return how many customers' requests a module executed before a frame."""
        return self.meanwhile

    async def send_to_any_module(self, content: bytes) -> bytes:
        """Answer after a delay."""
        frame = len(self.asked)
        self.asked.append(asyncio.get_running_loop().time())
        self.at_once += 1
        self.most = max(self.most, self.at_once)
        await asyncio.sleep(0.01)
        self.at_once -= 1
        return encode_rewrap_response(
            tuple(respond_honestly(decode_rewrap_request(content).records)), self.count_customer_requests(frame)
        )


class AlternatelyBusyModules(TimedModules):
    """Modules of which every other one has customers."""

    def count_customer_requests(self, frame: int) -> int:
        """Return some for every other frame."""
        return frame % 2


@pytest.mark.parametrize(
    ("timed", "modules", "meanwhile", "seconds"),
    [
        (TimedModules, 1, 0, 0.2),
        (TimedModules, 1, 5, 1.0),
        (TimedModules, 2, 0, 0.1),
        (TimedModules, 2, 5, 0.5),
        (AlternatelyBusyModules, 2, 1, 0.5),
    ],
)
def test_rewrapping_backs_off_while_modules_serve_customers(
    timed: type[TimedModules], modules: int, meanwhile: int, seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each processes one frame at a time. If any has customers, all rest four times as long as a frame takes."""
    monkeypatch.setattr(f"{Rewrapper.__module__}.KEYS_PER_BATCH_WHILE_IDLE", PAGE)

    async def scenario() -> TimedModules:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        clock, repository, frame_client = SimClock(loop), FakeRepository(20 * PAGE), timed(modules, meanwhile)
        repository.now = clock.now
        rewrapping = Rewrapper(repository, repository, frame_client, clock, RewrapRateLimiter(clock))  # type: ignore[arg-type]
        begun = loop.time()
        await rewrapping.run_pass(1, (OLD,), lambda: True)
        frame_client.asked = [one - begun for one in frame_client.asked]
        assert repository.waiting == {}
        return frame_client

    frame_client = simulate(scenario, 1)
    assert frame_client.most <= modules
    assert len(frame_client.asked) == 20
    assert frame_client.asked[-1] == pytest.approx(seconds - (0.05 if meanwhile else 0.01), abs=0.005)


def test_frames_grow_while_modules_are_idle() -> None:
    """They are large once the modules have reported no customers, and small for a second after a request."""

    class Noting(TimedModules):
        async def send_to_any_module(self, content: bytes) -> bytes:
            sizes.append((asyncio.get_running_loop().time() - begun[0], len(decode_rewrap_request(content).records)))
            self.meanwhile = 1 if len(sizes) == comes else 0
            return await super().send_to_any_module(content)

    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        clock, repository = SimClock(loop), FakeRepository(200 * PAGE)
        repository.now = clock.now
        rewrapping = Rewrapper(repository, repository, Noting(1, 0), clock, RewrapRateLimiter(clock))  # type: ignore[arg-type]
        begun.append(loop.time())
        await rewrapping.run_pass(1, (OLD,), lambda: True)
        assert repository.waiting == {}

    sizes: list[tuple[float, int]] = []
    begun: list[float] = []
    comes = 10
    simulate(scenario, 1)
    under_way = 3  # pages that were made before it was known
    assert max(size for _, size in sizes[:under_way]) == PAGE
    assert max(size for _, size in sizes[comes - 5 : comes]) == KEYS_PER_BATCH_WHILE_IDLE
    idle_again = sizes[comes - 1][0] + SECONDS_UNTIL_MODULES_COUNT_AS_IDLE
    assert max(size for when, size in sizes[comes + under_way :] if when < idle_again) == PAGE
    assert max(size for when, size in sizes if when > idle_again) == KEYS_PER_BATCH_WHILE_IDLE
