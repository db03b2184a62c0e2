"""Entry point of the fetcher, which downloads the public keys of identity providers."""

import ssl
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, run_event_loop, wait_for_stop_signal
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.host.config.schema import IssuerKeyFetcherConfiguration
from keystead.host.config.toml_io import load
from keystead.host.pem_files import load_ca_bundle
from keystead.host.system import HostClock
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.tls import create_client_context
from keystead.services.fetcher.issuers import IssuerClient, normalize_host
from keystead.services.fetcher.server import JwksDownloadServer
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork

_DOCUMENTATION_HINT: Final = "see docs/how-to/web-identity.md"


def serve(config: Path) -> int:
    """Run the fetcher until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = load(config, IssuerKeyFetcherConfiguration)
    for host in configuration.bearer_token_files:
        if normalize_host(host) not in map(normalize_host, configuration.hosts):
            raise OperatorError(
                f"{config} has a bearer token for {host}, which is not listed in the configuration field hosts",
                f"add the host to that field; {_DOCUMENTATION_HINT}",
            )
    run_event_loop(_serve(configuration, _create_tls_context(configuration.authorities)))
    return 0


async def _serve(configuration: IssuerKeyFetcherConfiguration, tls: ssl.SSLContext) -> None:
    clock = HostClock()
    log = ServiceLog("fetcher", clock)
    issuers = IssuerClient(configuration.hosts, tls, clock.monotonic, configuration.bearer_token_files)
    report = log.create_throttled_logger("keys_not_fetched")
    fetcher = JwksDownloadServer(issuers.fetch_key_set, report, clock)

    def log_failure(error: Exception) -> None:
        report(type(error).__name__)

    async def monitoring_report() -> MonitoringReport:
        return MonitoringReport(fetcher.recent_failures, ())

    group = configuration.group_may_connect
    async with serve_monitoring(monitoring_report, clock, configuration.monitoring, group_may_connect=group):
        network = UnixNetwork(group_may_connect=group)
        listener = await network.listen(
            configuration.listen, lambda: RequestConnection(fetcher.handle_request, log_failure)
        )
        await wait_for_stop_signal()
        await listener.close()


def _create_tls_context(authorities: str) -> ssl.SSLContext:
    """Return the TLS context that verifies identity providers' certificates; raises OperatorError."""
    context = create_client_context()
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        if authorities:
            load_ca_bundle(context, authorities)
    except OSError as error:
        raise OperatorError(
            f"cannot use the certificates in {authorities}: {error.strerror or error}",
            f"specify a PEM file; {_DOCUMENTATION_HINT}",
        ) from None
    return context
