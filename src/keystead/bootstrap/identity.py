"""Entry point of the identity service."""

import asyncio
import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from keystead.bootstrap.runtime import service_config
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, run_event_loop, serve_until_stopped
from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core import metrics
from keystead.core.domain.state import Permission
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.core.request_ids import RequestIdGenerator
from keystead.errors import FormatError, OperatorError
from keystead.host import compose, service_names, system
from keystead.host.config import other_hosts, schema, toml_io
from keystead.host.listener import load_certificate, open_listener, require_tls_unless_loopback
from keystead.host.small_files import read_certificate_file
from keystead.persistence.domain.domain_directory import poll_for_new_domain_tokens
from keystead.primitives.certificates import read_subject_names
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.identity.application import RESPONSES_TO_INVALID_HTTP, FrontEndAddress, IdentityApplication
from keystead.transport.clients.identity_client import IdentityClient
from keystead.transport.http.parsing import HttpLimits
from keystead.transport.http.server import HttpServer
from keystead.transport.memory_budget import MIB
from keystead.transport.proxy_protocol import TrustedProxies
from keystead.transport.unix import UnixNetwork

_HTTP_LIMITS: Final = HttpLimits(
    max_body_bytes=decoding.MAX_BODY_BYTES, max_stranger_bytes=48 * MIB, max_caller_bytes=64 * MIB
)
_METRICS_OPERATION_LABEL: Final = "identity"
"""The ``operation`` label of all request metrics. The real operation is in the body, which is not parsed here."""
_CUT_OFF_PROBLEM: Final = "this host reaches neither the database's primary nor a host that does"
_FRONT_END_POLL_SECONDS: Final = 5.0
_FRONT_END_PORT_VARIABLE: Final = "KEYSTEAD_FRONT_END_PORT"
"""The port at which Compose, or a Service of the chart, publishes the front end."""


class _FrontEndSettings(msgspec.Struct, frozen=True):
    """The fields of the front end's configuration that say where clients reach it."""

    port: int = 7600
    tls_cert: str | None = None


def _read_front_end_address(config_path: Path, own: schema.IdentityConfiguration) -> FrontEndAddress:
    """Return the address in the front end's configuration, which a pod lacks, with the port that publishes it."""
    settings = _FrontEndSettings()
    with suppress(OperatorError, OSError, FormatError):
        settings = toml_io.load(config_path.with_name(f"{service_names.FRONT_END_SERVICE}.toml"), _FrontEndSettings)
    published = os.environ.get(_FRONT_END_PORT_VARIABLE, "")
    ports = {settings.port, int(published) if published.isdecimal() else settings.port} - {own.port}
    return FrontEndAddress(frozenset(ports), _read_names(settings.tls_cert), _read_names(own.tls_cert))


def _read_names(certificate: str | None) -> tuple[str, ...]:
    with suppress(OperatorError, OSError, FormatError):
        return read_subject_names(read_certificate_file(Path(certificate))) if certificate else ()
    return ()


async def _follow_front_end(
    application: IdentityApplication, config_path: Path, own: schema.IdentityConfiguration
) -> None:
    while True:
        await asyncio.sleep(_FRONT_END_POLL_SECONDS)
        application.front_end = _read_front_end_address(config_path, own)


def serve(config_path: Path) -> int:
    """Run an identity service until a signal stops it, then finish the requests in flight; raises OperatorError."""
    harden_process(strict=False)
    compose.record_start(service_names.IDENTITY_SERVICE)
    configuration = other_hosts.load_config_with_peer_addresses(config_path, schema.IdentityConfiguration)
    certificate = load_certificate(configuration.tls_cert, configuration.tls_key)
    require_tls_unless_loopback(configuration.host, tls=certificate is not None)
    identity = service_config.load_operator_identity(configuration.operator_key)
    domain = load_pinned_domain(configuration.domain_directory, configuration.domain)
    clock = system.HostClock()
    log = ServiceLog("identity", clock)

    def is_listed() -> bool:
        operator = domain.state.find_operator(identity.operator)
        return operator is not None and Permission.IDENTIFY in operator.permissions

    async def main() -> None:
        client = IdentityClient(
            UnixNetwork(), identity, configuration.authentication, configuration.remote_authentication
        )
        application = IdentityApplication(
            client, is_listed, clock, RequestIdGenerator(SystemRandomness()), configuration.names
        )
        application.front_end = _read_front_end_address(config_path, configuration)
        server = HttpServer(
            application,
            clock,
            None if certificate is None else certificate.context,
            _HTTP_LIMITS,
            RESPONSES_TO_INVALID_HTTP,
        )

        async def build_monitoring_report() -> MonitoringReport:
            health = await application.check_health()
            problem = "" if health.authentication else "no authentication service answers"
            if application.is_cut_off:
                problem = _CUT_OFF_PROBLEM
            outcomes = application.outcomes.items()
            samples = [
                metrics.FRONT_END_REQUESTS_METRIC.sample(count, _METRICS_OPERATION_LABEL, outcome)
                for outcome, count in outcomes
            ]
            samples += [
                *server.collect_samples(),
                metrics.IDENTITY_SERVICE_HOSTNAMES_METRIC.sample(len(configuration.names)),
            ]
            if certificate is not None:
                samples += certificate.collect_samples()
            return MonitoringReport(
                problem if health.listed else "the domain does not list this service", tuple(samples)
            )

        background_tasks = [
            _follow_front_end(application, config_path, configuration),
            poll_for_new_domain_tokens(domain, log.create_throttled_logger("domain_directory_not_followed")),
            service_config.watch_module_addresses(
                config_path,
                schema.IdentityConfiguration,
                lambda reloaded: client.set_addresses(reloaded.authentication, reloaded.remote_authentication),
                log.create_throttled_logger("configuration_not_followed"),
            ),
        ]
        if certificate is not None:
            log_renewal = partial(log.info, "certificate_renewed")
            background_tasks.append(
                service_config.watch_certificate(
                    certificate, log_renewal, log.create_throttled_logger("certificate_not_followed")
                )
            )
        monitoring = serve_monitoring(
            build_monitoring_report,
            clock,
            configuration.monitoring,
            configuration.metrics_port,
            group_may_connect=configuration.group_may_connect,
        )
        await serve_until_stopped(server.serve(listener, proxies), server.stop, background_tasks, monitoring)
        client.close()

    proxies = TrustedProxies(configuration.trusted_proxies, log.create_throttled_logger("proxy_header_refused"))
    with open_listener(configuration.listener, configuration.host, configuration.port) as listener:
        run_event_loop(main())
    return 0
