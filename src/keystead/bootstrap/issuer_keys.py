"""Connects the authentication service to the fetcher, which downloads the public keys of identity providers."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

from msgspec.structs import replace

from keystead.core.audit.identity_events import build_event_for_local_action
from keystead.core.common_metrics import Sample
from keystead.core.identities import fetch_report
from keystead.core.identities.issuers import IssuerKey, apply_fetched_keys
from keystead.core.ports import Network
from keystead.core.request_ids import RequestIdGenerator
from keystead.host import service_names
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.audit_trail import ChangeRecorder, IdentityAuditTrail
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.identity_requests import IdentityRequestHandler
from keystead.services.authentication.issuer_keys import IssuerKeyRefresher
from keystead.transport.clients.fetcher_client import fetch_key_set


def create_key_refresher(
    network: Network,
    address: str,
    credentials: CredentialStore,
    lock_store: Callable[[ChangeRecorder], AbstractContextManager[CredentialStore]],
    trail: IdentityAuditTrail,
    requests: IdentityRequestHandler,
    report: Callable[[str], object],
) -> IssuerKeyRefresher | None:
    """Return the task that refreshes the public keys of identity providers; None if no fetcher is configured.

    ``address`` is the fetcher service's address, or empty. ``lock_store`` locks the identity store. The refresher is
    also registered with the STS request handler (``requests``). That handler triggers a refresh when it cannot verify a
    web identity token with any known key.
    """
    if not address:
        return None

    def store_keys(url: str, keys: tuple[IssuerKey, ...]) -> None:
        event = build_event_for_local_action(
            RequestIdGenerator(SystemRandomness()).generate(),
            service_names.AUTHENTICATION_SERVICE,
            "fetch-keys",
            trail.operator,
        )
        with lock_store(ChangeRecorder(trail, event)) as locked:
            stored = locked.current
            locked.save_new_version(replace(stored, issuers=apply_fetched_keys(stored.issuers, url, keys)))

    refresher = IssuerKeyRefresher(
        lambda: credentials.keys_and_settings.issuers,
        lambda url: fetch_key_set(network, address, url),
        lambda url, keys: asyncio.to_thread(store_keys, url, keys),
        report,
    )
    requests.refresh_issuer_keys = refresher.refresh_on_demand
    return refresher


def list_metrics_for_issuer_keys(
    refresher: IssuerKeyRefresher | None, credentials: CredentialStore
) -> Iterator[Sample]:
    """Yield metric samples on whether the public keys of each identity provider could be fetched."""
    if refresher is not None:
        yield from refresher.list_download_problems()
        return
    yield fetch_report.KEY_DOWNLOADS_DISABLED_REPORT
    for issuer in credentials.keys_and_settings.issuers:
        if issuer.is_fetched and not issuer.keys:  # otherwise another host may be fetching them
            yield fetch_report.build_issuer_status_metric(fetch_report.ISSUER_WITHOUT_FETCHER_METRIC_NAME, issuer.url)
