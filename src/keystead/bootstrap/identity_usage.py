"""Builds the authentication service's components that enforce quotas and track when credentials were last used."""

from pathlib import Path

from keystead.bootstrap.runtime.process import ServiceLog
from keystead.core.identities.last_used import LastUseTracker
from keystead.core.identities.request_quotas import RequestLimiter
from keystead.core.ports import Clock
from keystead.errors import NotWrittenDown
from keystead.host.config.request_quotas import compute_sts_and_iam_rate_limits
from keystead.host.config.schema import AuthenticationConfiguration
from keystead.host.system import HostClock, HostDisk
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.last_use_store import DIRECTORY_NAME, LastUsedTimeSynchronizer


def build_last_use_store(
    configuration: AuthenticationConfiguration, tracker: LastUseTracker, credentials: CredentialStore, log: ServiceLog
) -> LastUsedTimeSynchronizer:
    """Return the component that saves the last-used times of access keys and roles."""
    return LastUsedTimeSynchronizer(
        tracker,
        lambda: credentials.contents_without_secrets.identities,
        lambda: HostDisk(Path(configuration.directory) / DIRECTORY_NAME),
        log.create_throttled_logger("register_not_shared"),
        HostClock(),
    )


def build_sts_and_iam_rate_limiter(configuration: AuthenticationConfiguration, clock: Clock) -> RequestLimiter:
    """Return the rate limiter for STS and IAM requests; raises UsageError for an invalid quota."""
    return RequestLimiter(compute_sts_and_iam_rate_limits(configuration.request_quotas), clock.monotonic)


def log_failed_request(log: ServiceLog, request_id: str, error_type: str) -> None:
    """Log a request to AWS STS or AWS IAM that failed for an internal reason."""
    if error_type == NotWrittenDown.__name__:  # one line for each request would use up the rest of a nearly full disk
        log.log_throttled("error", "request_failed", request="", kind=error_type)
    else:
        log.log_internal_error(request_id, error_type)
