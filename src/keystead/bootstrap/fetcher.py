"""Entry point of the fetcher, which downloads the public keys of identity providers."""

import ssl
from pathlib import Path
from typing import Final

from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core.protocols.monitoring import Report
from keystead.errors import OperatorError
from keystead.host.configuration import load
from keystead.host.role_configuration import FetcherConfiguration
from keystead.host.system import HostClock
from keystead.primitives.process import harden_process
from keystead.services.fetcher.issuers import Issuers
from keystead.services.fetcher.server import Fetching
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork

_SEE: Final = "see docs/how-to/web-identity.md"


def serve(config: Path) -> int:
    """Run the fetcher until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = load(config, FetcherConfiguration)
    run(_serve(configuration, _tls(configuration.authorities)))
    return 0


async def _serve(configuration: FetcherConfiguration, tls: ssl.SSLContext) -> None:
    clock = HostClock()
    log = Log("fetcher", clock)
    issuers = Issuers(configuration.hosts, tls, clock.monotonic)
    report = log.reporter("keys_not_fetched")
    fetching = Fetching(issuers.key_set, report, clock)

    def log_failure(error: Exception) -> None:
        report(type(error).__name__)

    async def monitoring_report() -> Report:
        return Report(fetching.problem, ())

    group = configuration.group_may_connect
    async with watched(monitoring_report, clock, configuration.monitoring, group_may_connect=group):
        network = UnixNetwork(group_may_connect=group)
        listener = await network.listen(configuration.listen, lambda: RequestConnection(fetching.answer, log_failure))
        await until_stopped()
        await listener.close()


def _tls(authorities: str) -> ssl.SSLContext:
    """Return the TLS context that verifies identity providers' certificates; raises OperatorError."""
    context = ssl.create_default_context()
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        if authorities:
            context.load_verify_locations(authorities)
    except OSError as error:
        raise OperatorError(
            f"cannot use the certificates in {authorities}: {error.strerror or error}", f"specify a PEM file; {_SEE}"
        ) from None
    return context
