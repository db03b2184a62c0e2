"""Says which TLS certificates must be replaced after a host was removed."""

from pathlib import Path

from keystead.core.domain.change_request import RemoveHost
from keystead.host import certificate_store
from keystead.host.advice import format_remote_command
from keystead.host.config import production
from keystead.output.result import Remark
from keystead.primitives.server_certificates import find_anchor


def describe_remaining_tls_keys(change: object, data: Path) -> list[Remark]:
    """Warn after the removal of a host, because the domain cannot make clients distrust a certificate."""
    directory = production.find_configuration_directory(data)
    if directory is None or not isinstance(change, RemoveHost):
        return []
    root = directory.parents[1]
    servers = certificate_store.read_servers(root)
    steps = set()
    for service, chain in certificate_store.read_chains(root).items():
        if certificate_store.uses_generated_files(service, servers[service]) and find_anchor(chain):
            steps.add(f"name the remaining hosts in: {format_remote_command('host', 'trust', 'renew', 'HOST...')}")
        else:
            steps.add(f"replace and revoke {servers[service].tls_cert}")
    warning = (
        "warning: clients still trust the TLS keys of a removed host; replace them if it was compromised, "
        "or if anyone else could read its disks"
    )
    return [Remark(warning, sorted(steps))] if steps else []
