"""What the coordinator writes for services that cannot."""

import asyncio
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from keystead.core.keys.record import KeyTransaction
from keystead.core.protocols.module_session import messages
from keystead.errors import ConflictError, PeerUnavailable, RepositoryUnavailable
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityKey
from keystead.services.coordinator.forwarded_changes import ForwardedChangeWriter
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import SeededRandomness

IDENTITY, OTHER = (IdentityKey.generate(SeededRandomness(number, "identity")) for number in range(2))


class Module:
    """A module that remembers numbered changes."""

    def __init__(self, changes: int, signing: IdentityKey = IDENTITY) -> None:
        self.signing = signing
        self.greeting: Any = SimpleNamespace(incarnation=bytes(16), module=b"module")
        self.changes = [KeyTransaction((), (number,)) for number in range(1, changes + 1)]  # type: ignore[arg-type]
        self.asked: list[int] = []

    async def send_admin_request(self, request: messages.Request) -> messages.Response:
        """Return two changes at most."""
        assert isinstance(request, messages.ReadForwardedChanges)
        self.asked.append(request.after)
        if not self.changes:
            raise PeerUnavailable("away")
        found = tuple(self.changes[request.after : request.after + 2])
        answer = messages.QueuedKeyChangesResponse(found, request.after + len(found))
        signed = messages.encode_key_changes_for_signing(bytes(16), request.after, answer)
        return replace(answer, signature=self.signing.sign_ed25519(DomainSeparationLabel.FORWARDED_CHANGES, signed))


class Repository:
    """Writes what is not refused."""

    def __init__(self, *failures: Exception | None) -> None:
        self.failures = list(failures)
        self.written: list[Any] = []

    async def apply(self, change: KeyTransaction, *, records_use: bool) -> None:
        """Fail as planned, or write."""
        assert records_use
        failure = self.failures.pop(0) if self.failures else None
        if failure is not None:
            raise failure
        self.written += change.aliases


def collect_written_changes(repository: Repository, *modules: Module) -> tuple[list[Any], list[str]]:
    """Return what is written within some rounds, and the reported events."""
    events: list[str] = []

    async def scenario() -> None:
        writer = ForwardedChangeWriter(
            repository,
            modules,
            lambda: [SimpleNamespace(id=b"module", ed25519=IDENTITY.public_key.ed25519)],
            lambda event, **_: events.append(event),
        )
        running = asyncio.create_task(writer.run())
        await asyncio.sleep(2)
        running.cancel()

    simulate(scenario, 1, 60.0)
    return repository.written, events


def test_each_change_is_written_once() -> None:
    """However many there are, also beside a module that does not answer."""
    assert collect_written_changes(Repository(), Module(0), Module(5)) == ([1, 2, 3, 4, 5], [])


def test_changes_from_other_sources_are_not_written() -> None:
    """Whoever is between the coordinator and a module could destroy keys."""
    assert collect_written_changes(Repository(), Module(1, signing=OTHER)) == ([], ["key_use_not_signed"] * 4)


def test_a_key_that_has_changed_since_does_not_hold_up_others() -> None:
    """Its next use is written."""
    assert collect_written_changes(Repository(ConflictError("changed")), Module(3)) == ([2, 3], [])


def test_nothing_is_lost_while_the_repository_is_unavailable() -> None:
    """It is written in a later round."""
    changes, events = collect_written_changes(Repository(None, RepositoryUnavailable("away")), Module(3))
    assert (sorted(set(changes)), events) == ([1, 2, 3], ["key_use_not_written"])
