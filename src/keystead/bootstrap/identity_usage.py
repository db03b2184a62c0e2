"""Builds the components of the authentication service that enforce request quotas and track last uses."""

from pathlib import Path

from keystead.bootstrap.serving import Log
from keystead.core.identities.last_used import LastUseTracker
from keystead.core.identities.request_quotas import RequestLimiter
from keystead.core.ports import Clock
from keystead.errors import NotWrittenDown
from keystead.host.request_quotas import compute_identity_rates
from keystead.host.role_configuration import AuthenticationConfiguration
from keystead.host.system import HostDisk
from keystead.persistence.domain_directory import format_level
from keystead.services.authentication.credentials import SealedCredentials
from keystead.services.authentication.last_use_store import DIRECTORY_NAME, LastUseStore


def build_last_use_store(
    configuration: AuthenticationConfiguration, tracker: LastUseTracker, credentials: SealedCredentials, log: Log
) -> LastUseStore:
    """Return the store that persists when access keys and roles were last used."""
    documents = HostDisk(Path(configuration.regions[0].domain_directory), public=True)
    return LastUseStore(
        tracker,
        lambda: credentials.known.identities,
        lambda: HostDisk(Path(configuration.directory) / DIRECTORY_NAME),
        lambda: format_level(documents),
        log.reporter("register_not_shared"),
    )


def build_limiter(configuration: AuthenticationConfiguration, clock: Clock) -> RequestLimiter:
    """Return the rate limiter for STS and IAM requests; raises UsageError for an invalid quota."""
    return RequestLimiter(compute_identity_rates(configuration.request_quotas), clock.monotonic)


def log_failed_request(log: Log, request: str, kind: str) -> None:
    """Log a request to AWS STS or AWS IAM that failed for an internal reason."""
    if kind == NotWrittenDown.__name__:  # one line for each request would use up the rest of a nearly full disk
        log.rarely("error", "request_failed", request="", kind=kind)
    else:
        log.request_failed(request, kind)
