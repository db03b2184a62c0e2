"""Entry point of the identity service."""

from functools import partial
from pathlib import Path
from typing import Final

from keystead.bootstrap import configured
from keystead.bootstrap.runtime.trust_anchors import pinned_domain
from keystead.bootstrap.serving import Log, run, serve_until_stopped
from keystead.bootstrap.watched import watched
from keystead.core import metrics
from keystead.core.domain.state import Permission
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.monitoring import Report
from keystead.core.request_ids import RequestIds
from keystead.host import other_hosts, role_configuration, system
from keystead.host.listener import check_exposure, open_listener, served_certificate
from keystead.persistence.domain_directory import follow
from keystead.primitives.process import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.identity.application import REJECTIONS, Application
from keystead.transport.http.parsing import Limits
from keystead.transport.http.server import Server
from keystead.transport.identity_client import IdentityClient
from keystead.transport.unix import UnixNetwork

_LIMITS: Final = Limits(connections=1_024, body_bytes=decoding.LONGEST_BODY)
_OPERATION: Final = "identity"
"""The operation label of all request metrics, because this service does not parse request bodies."""


def serve(config: Path) -> int:
    """Run an identity service until a signal stops it, then finish the requests in flight; raises OperatorError."""
    harden_process(strict=False)
    configuration = other_hosts.load_role(config, role_configuration.IdentityConfiguration)
    certificate = served_certificate(configuration.tls_cert, configuration.tls_key)
    check_exposure(configuration.host, tls=certificate is not None)
    identity = configured.operator_identity(configuration.operator_key)
    domain = pinned_domain(configuration.domain_directory, configuration.domain)
    clock = system.HostClock()
    log = Log("identity", clock)

    def is_listed() -> bool:
        operator = domain.state.operator(identity.operator)
        return operator is not None and Permission.IDENTIFY in operator.permissions

    async def main() -> None:
        client = IdentityClient(
            UnixNetwork(), identity, configuration.authentication, configuration.remote_authentication
        )
        application = Application(client, is_listed, clock, RequestIds(SystemRandomness()), configuration.names)
        server = Server(application, clock, None if certificate is None else certificate.context, _LIMITS, REJECTIONS)

        async def build_monitoring_report() -> Report:
            health = await application.health()
            problem = "" if health.authentication else "no authentication service answers"
            outcomes = application.outcomes.items()
            samples = [metrics.REQUESTS.sample(count, _OPERATION, outcome) for outcome, count in outcomes]
            samples += [*server.samples(), metrics.IDENTITY_NAMES.sample(len(configuration.names))]
            if certificate is not None:
                samples.append(metrics.CERTIFICATE_EXPIRES.sample(certificate.expires()))
            return Report(problem if health.listed else "the domain does not list this service", tuple(samples))

        lasting = [
            follow(domain, log.reporter("domain_directory_not_followed")),
            configured.follow_modules(
                config,
                role_configuration.IdentityConfiguration,
                lambda reloaded: client.use(reloaded.authentication, reloaded.remote_authentication),
                log.reporter("configuration_not_followed"),
            ),
        ]
        if certificate is not None:
            renewed = partial(log.info, "certificate_renewed")
            lasting.append(
                configured.follow_certificate(certificate, renewed, log.reporter("certificate_not_followed"))
            )
        reporting = watched(
            build_monitoring_report,
            clock,
            configuration.monitoring,
            configuration.metrics_port,
            group_may_connect=configuration.group_may_connect,
        )
        await serve_until_stopped(server.serve(listener), server.stop, lasting, reporting)
        client.close()

    with open_listener(configuration.listener, configuration.host, configuration.port) as listener:
        run(main())
    return 0
