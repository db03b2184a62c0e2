"""Operators who rotate a domain key while faults are injected, from the start command to the drop of the old key.

Two operators request each change at once, through two modules, with different tokens; one of them is installed.
"""

import asyncio
from collections.abc import Awaitable, Callable

from keystead.core.domain import change_request
from keystead.core.domain.change_request import (
    AddDomainKey,
    ApprovedRequest,
    ChangeRequest,
    DomainChange,
    DropDomainKey,
    ReplaceDomainSettings,
    RetireDomainKey,
)
from keystead.core.domain.state import DomainSettings, DomainState
from keystead.core.protocols.coordination import RotationAction, RotationStatus, sign_rotation_command
from keystead.core.protocols.module_session.messages import (
    DomainTokenResponse,
    MakeOffer,
    OfferResponse,
    Propose,
)
from keystead.errors import KeysteadError
from keystead.transport.clients.coordinator_client import fetch_rotation_status, send_rotation_command
from keystead.transport.modules.module_client import ModuleClient
from tests.simulation.installation import COORDINATOR, GOVERNORS, MODULES, Installation
from tests.simulators.simulated_host import SeededRandomness

REQUEST_LIFETIME_MS = 600_000
INITIAL_BACKOFF_SECONDS = 0.2
MAX_BACKOFF_SECONDS = 3.0


class Operators:
    """The operators, with a client to each module."""

    def __init__(self, at: Installation) -> None:
        self._at = at
        self._clients: list[ModuleClient] = []
        self._dice = [SeededRandomness(at.seed, f"rival {number}") for number in range(len(MODULES))]

    async def rotate(self) -> None:
        """Return once every module has a new domain key and none has the old one."""
        self._clients = [self._at.make_module_client(name) for name in MODULES]
        running = [self._at.tools.start(client.run()) for client in self._clients]
        await self._install_change(
            ReplaceDomainSettings(DomainSettings(0)), lambda state: state.parameters.retirement_ms == 0
        )
        await self._drive_rotation_until(RotationAction.BEGIN, lambda status: status.number > 0)
        old = self._at.read_published_domain().state.newest_key_id
        await self._install_change(AddDomainKey(), lambda state: state.newest_key_id != old)
        await self._install_change(RetireDomainKey(old), lambda state: old in state.retired_key_ids)
        await self._install_change(None, lambda state: state.find_domain_key(old) is None, old)
        await self._drive_rotation_until(None, lambda status: status.stage == "dropped")
        for task in running:
            task.cancel()

    async def _install_change(
        self, change: DomainChange | None, done: Callable[[DomainState], bool], dropping: bytes = b""
    ) -> None:
        """Return once every module has installed a change, or the drop of a domain key."""
        async with asyncio.TaskGroup() as rivals:
            for client, randomness in zip(self._clients, self._dice, strict=True):
                rivals.create_task(
                    self._retry_until(
                        lambda: done(self._at.read_published_domain().state),
                        lambda client=client, randomness=randomness: self._try_change(
                            client, randomness, change, dropping
                        ),  # type: ignore[misc]
                    )
                )

    async def _try_change(
        self, client: ModuleClient, randomness: SeededRandomness, change: DomainChange | None, dropping: bytes
    ) -> None:
        answer = await client.send_admin_request(
            Propose(approve_change(self._at, change or await self._make_drop_change(dropping), randomness))
        )
        assert isinstance(answer, DomainTokenResponse)
        self._at.proposed.append(answer.token)
        await self._at.install(answer.token)

    async def _make_drop_change(self, domain_key: bytes) -> DropDomainKey:
        # A key that is found and rewrapped only now needs another backup, or another waiver.
        await self._drive_rotation_until(RotationAction.WAIVE_BACKUP, lambda status: not status.obstacles)
        offers = []
        for client in self._clients:
            answer = await client.send_admin_request(MakeOffer(domain_key))
            assert isinstance(answer, OfferResponse)
            assert client.greeting is not None
            offers.append((client.greeting.module, answer.offer))
        return DropDomainKey(domain_key, tuple(offer for _, offer in sorted(offers)), ())

    async def _drive_rotation_until(
        self, action: RotationAction | None, done: Callable[[RotationStatus], bool]
    ) -> None:
        """Wait until the rotation reaches a state, sending the command ``action`` if one is given."""
        network, alice = self._at.network.make_node(self._at.tools), self._at.founders[0]
        found: list[RotationStatus] = []

        async def attempt() -> None:
            found.append(await fetch_rotation_status(network, COORDINATOR))
            if action is not None and not done(found[-1]):
                signed = sign_rotation_command(found[-1], action, alice.to_operator().id, alice.key)
                found.append(await send_rotation_command(network, COORDINATOR, signed))

        await self._retry_until(lambda: bool(found) and done(found[-1]), attempt)

    async def _retry_until(self, done: Callable[[], bool], attempt: Callable[[], Awaitable[None]]) -> None:
        pause = INITIAL_BACKOFF_SECONDS
        while not done():
            try:
                await attempt()
            except KeysteadError:
                await asyncio.sleep(pause)
                pause = min(2 * pause, MAX_BACKOFF_SECONDS)
            else:
                await asyncio.sleep(INITIAL_BACKOFF_SECONDS / 10)


def approve_change(at: Installation, change: DomainChange, randomness: SeededRandomness) -> bytes:
    """Return a request for a change of the published state, signed by a quorum."""
    view = at.read_published_domain()
    expires = at.clocks["tools"].now() + REQUEST_LIFETIME_MS
    request = change_request.CODEC.encode(
        ChangeRequest(view.domain, view.hash, change, expires, randomness.generate_bytes(16))
    )
    signatures = [
        change_request.sign_request(request, founder.to_operator().id, founder.key)
        for founder in at.founders
        if founder.name in GOVERNORS
    ]
    return change_request.APPROVED_REQUEST_CODEC.encode(
        ApprovedRequest(request, tuple(sorted(signatures, key=lambda signature: signature.operator)))
    )
