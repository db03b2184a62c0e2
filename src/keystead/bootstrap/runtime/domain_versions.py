"""Checks that a host's modules have the newest domain version. A rolling update waits for this before it continues."""

from pathlib import Path

from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core import metrics
from keystead.core.protocols.module_session.messages import Identify
from keystead.errors import PeerUnavailable, Refusal
from keystead.host import service_names
from keystead.host.config.schema import LinkConfiguration
from keystead.host.config.toml_io import load
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.modules.module_client import ModuleClient, keep_connected
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork


async def check_module_versions(config: Path) -> str:
    """Check that this host's modules have the newest domain version; return the problem, or an empty string.

    ``config`` is the configuration file of the host's link service.
    """
    link = load(config, LinkConfiguration)
    try:
        return await find_version_problem(link, load_pinned_domain(link.domain_directory, link.domain).state.version)
    except (PeerUnavailable, Refusal) as error:
        return str(error)


async def find_version_problem(link: LinkConfiguration, newest: int) -> str:
    """Like ``check_module_versions``, given the link's version of the domain; raises PeerUnavailable, Refusal."""
    # In a new pod, the link service has only the domain's initial documents until it connects to another host.
    if link.peers and link.monitoring is not None and not await _is_connected_to_another_host(link.monitoring):
        return "the link reaches no other host, so it cannot know the newest version of the domain"
    for name, address in link.offers.items():
        if service_names.is_security_module_name(name) and (version := await _query_domain_version(address)) < newest:
            return f"{name} has version {version} of the domain, and others have {newest}"
    return ""


async def _is_connected_to_another_host(monitoring: str) -> bool:
    """Return whether the link service is connected to at least one other host; raises PeerUnavailable."""
    report = await read_report(UnixNetwork(), monitoring)
    return any(sample.value for sample in report.samples if sample.metric == metrics.HOST_CONNECTED_METRIC.name)


async def _query_domain_version(address: str) -> int:
    """Return the domain version of a module; raises PeerUnavailable, Refusal."""
    client = ModuleClient(UnixNetwork(), address, SystemRandomness())
    async with keep_connected(client):
        await client.send_admin_request(Identify())
        return 0 if client.greeting is None else client.greeting.version
