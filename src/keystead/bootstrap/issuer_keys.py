"""Connects the authentication service to the fetcher, which downloads the public keys of identity providers."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager

from msgspec.structs import replace

from keystead.core.audit.identity_events import act_of_host
from keystead.core.identities.issuers import IssuerKey, with_fetched_keys
from keystead.core.ports import Network
from keystead.core.request_ids import RequestIds
from keystead.host import roles
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import SealedCredentials
from keystead.services.authentication.identity_requests import IdentityRequests
from keystead.services.authentication.issuer_keys import IssuerKeys
from keystead.services.authentication.trail import IdentityTrail, Witness
from keystead.transport.fetcher_client import fetch_key_set


async def follow_issuers(
    network: Network,
    address: str,
    credentials: SealedCredentials,
    change: Callable[[Witness], AbstractContextManager[SealedCredentials]],
    trail: IdentityTrail,
    requests: IdentityRequests,
    report: Callable[[str], object],
) -> None:
    """Refresh the keys of identity providers until cancelled. Do nothing if the fetcher's ``address`` is empty.

    ``lock_store`` locks the identity store. Requests whose token names an unknown key wait for a refresh.
    """
    if not address:
        return

    def store(url: str, keys: tuple[IssuerKey, ...]) -> None:
        act = act_of_host(RequestIds(SystemRandomness()).make(), roles.AUTHENTICATION, "fetch-keys", trail.operator)
        with change(Witness(trail, act)) as register:
            stored = register.stored
            register.store(replace(stored, issuers=with_fetched_keys(stored.issuers, url, keys)))

    followed = IssuerKeys(
        lambda: credentials.keys.issuers,
        lambda url: fetch_key_set(network, address, url),
        lambda url, keys: asyncio.to_thread(store, url, keys),
        report,
    )
    requests.seek_key = followed.seek
    await followed.run()
