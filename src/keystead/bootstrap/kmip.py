"""Entry point of the KMIP service."""

import asyncio
import ssl
from functools import partial
from pathlib import Path

from keystead.bootstrap.runtime import service_config
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, apply_cache_setting, run_event_loop, serve_until_stopped
from keystead.bootstrap.runtime.served_region import build_components_for_region, require_readable_key_repository
from keystead.core.protocols.authentication import KmipRequestBatch
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.host import system
from keystead.host.config import other_hosts, request_quotas, schema
from keystead.host.listener import ReloadableCertificate, load_tls_context, open_listener
from keystead.key_requests.admission import AdmissionController
from keystead.persistence.domain.domain_directory import poll_for_new_domain_tokens
from keystead.persistence.keys import kmip_index
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.kmip import rsa_certificate
from keystead.services.kmip.application import KmipApplication
from keystead.services.kmip.client_trust import TrustedClientCertificates
from keystead.services.kmip.object_limit import ObjectLimit
from keystead.services.kmip.object_store import KmipObjectStore
from keystead.services.kmip.operations import KmipOperations
from keystead.services.kmip.refusal_log import RefusalLog
from keystead.services.kmip.server import ConnectionLimits, KmipServer
from keystead.transport.clients.authentication_client import REFUSED_BY_ALL_PROBLEM, AuthenticationClient
from keystead.transport.clients.client_certificates_client import ClientCertificatesClient
from keystead.transport.proxy_protocol import TrustedProxies
from keystead.transport.unix import UnixNetwork


def serve(config: Path) -> int:
    """Run a KMIP service until a signal stops it, then finish the requests in flight; raises OperatorError."""
    harden_process(strict=False)
    configuration = other_hosts.load_config_with_peer_addresses(config, schema.KmipConfiguration)
    apply_cache_setting(configuration.cache_mib)
    certificate = ReloadableCertificate(configuration.tls_cert, configuration.tls_key)
    identity = service_config.load_operator_identity(configuration.operator_key)
    clock, randomness, network = system.HostClock(), SystemRandomness(), UnixNetwork()
    log = ServiceLog("kmip", clock)
    domains = service_config.load_pinned_domains(configuration.regions)
    asyncio.run(require_readable_key_repository(configuration.regions[0].repository))
    region = build_components_for_region(
        configuration.regions[0], domains, identity, network, clock, randomness, configuration.most_keys
    )
    authentication = AuthenticationClient(
        network,
        configuration.authentication,
        identity.operator,
        identity.key,
        configuration.remote_authentication,
        KmipRequestBatch,
    )
    rates = request_quotas.compute_rates(configuration.request_quotas, 1)
    executor = region.build_request_executor(AdmissionController(clock, rates, service="kmip"), randomness, log)
    limit = ObjectLimit(
        configuration.max_objects_per_client or max(1, configuration.most_keys // 2),
        lambda client: kmip_index.count_objects(region.request_queries, client),
        clock,
    )
    store = KmipObjectStore(authentication, executor, region.region, rates, clock, limit)
    application = KmipApplication(
        KmipOperations(store, clock, randomness),
        clock,
        lambda operation, kind: log.log_throttled("error", "kmip_operation_failed", operation=operation, kind=kind),
        RefusalLog(lambda **fields: log.warning("kmip_request_refused", **fields), clock),
    )
    clients = ClientCertificatesClient(network, authentication.get_addresses, identity)
    trust = TrustedClientCertificates(clients.fetch_certificates, partial(_load_server_context, configuration, log))
    server = KmipServer(
        application,
        trust,
        RefusalLog(lambda **fields: log.warning("kmip_connection_refused", **fields), clock),
        ConnectionLimits(max_connections_per_client=configuration.max_connections_per_client),
    )

    def apply_configuration(reloaded: schema.KmipConfiguration) -> None:
        service_config.create_module_address_updater({region.region: region.pool})(reloaded)
        authentication.set_addresses(reloaded.authentication, reloaded.remote_authentication)

    def apply_certificate() -> None:
        trust.reload_server_certificate()
        log.info("certificate_renewed")

    async def build_monitoring_report() -> MonitoringReport:
        problem = trust.startup_problem if await region.pool.has_responsive_module() else "no module answers"
        if not problem and authentication.is_refused_by_all():
            problem = REFUSED_BY_ALL_PROBLEM
        samples = (
            *application.collect_samples(),
            *server.collect_samples(),
            *authentication.collect_samples(),
            region.unstored_uses.collect_sample(region.region),
            *certificate.collect_samples(),
        )
        return MonitoringReport(problem, samples)

    async def main() -> None:
        background_tasks = [
            region.pool.run(),
            region.watch_standbys(log),
            authentication.run(),
            trust.run(
                server.close_revoked_connections, log.create_throttled_logger("kmip_clients_not_followed", "warning")
            ),
            poll_for_new_domain_tokens(region.domain, log.create_throttled_logger("domain_directory_not_followed")),
            service_config.watch_module_addresses(
                config,
                schema.KmipConfiguration,
                apply_configuration,
                log.create_throttled_logger("configuration_not_followed"),
            ),
            service_config.watch_certificate(
                certificate, apply_certificate, log.create_throttled_logger("certificate_not_followed")
            ),
            rsa_certificate.watch_rsa_certificate(
                rsa_certificate.locate_rsa_certificate(configuration.operator_key), apply_certificate
            ),
        ]
        monitoring = serve_monitoring(
            build_monitoring_report,
            clock,
            configuration.monitoring,
            configuration.metrics_port,
            group_may_connect=configuration.group_may_connect,
        )
        await serve_until_stopped(server.serve(listener, proxies), server.stop, background_tasks, monitoring)
        await region.database.close()

    proxies = TrustedProxies(configuration.trusted_proxies, log.create_throttled_logger("proxy_header_refused"))
    with open_listener(configuration.listener, configuration.host, configuration.port) as listener:
        run_event_loop(main())
    return 0


def _load_server_context(configuration: schema.KmipConfiguration, log: ServiceLog) -> ssl.SSLContext:
    context = load_tls_context(configuration.tls_cert, configuration.tls_key)
    try:
        rsa_certificate.load_rsa_certificate(
            context, rsa_certificate.locate_rsa_certificate(configuration.operator_key)
        )
    except OperatorError as error:  # the other clients must go on working
        log.log_throttled("error", "certificate_not_followed", reason=str(error))
        return load_tls_context(configuration.tls_cert, configuration.tls_key)
    return context
