"""Leaves a token half promised, and asks to abandon it."""

import asyncio

from keystead.core.domain import domain_token
from keystead.core.domain.change_request import AbandonPendingDomainToken
from keystead.core.protocols.coordination import InstallDomainTokenRequest
from keystead.transport.clients.coordinator_client import abandon_pending_domain_token
from tests.simulators.coordination import CoordinationWorld


def make_abandon_request(world: CoordinationWorld, request: InstallDomainTokenRequest, *lost: bytes) -> bytes:
    """Return the quorum's request to abandon a token of version 1."""
    return world.domain.make_approved_request(
        AbandonPendingDomainToken(domain_token.hash_token(request.token), tuple(sorted(lost)))
    )


async def request_abandonment(world: CoordinationWorld, approved: bytes) -> int:
    """Ask the coordinator to abandon the token in flight."""
    version: int = await world.operator.start(
        abandon_pending_domain_token(world.network.make_node(world.operator), "coordinator", approved)
    )
    return version


async def submit_half_promised_token(world: CoordinationWorld) -> InstallDomainTokenRequest:
    """Return a token in flight that only the first module has promised, while the second is down."""
    world.modules["module-2"].kill()
    request = world.make_install_request()
    asking = asyncio.ensure_future(world.install(request))
    await world.wait_until(lambda: world.steps[-1:] == ["save promise"])
    await asyncio.sleep(1)
    asking.cancel()
    return request
