"""Tells the operator of a restored host about the other hosts that its domain still lists."""

from pathlib import Path

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.host_removal import read_host_history
from keystead.admin.provision.changes.operator_keys import find_operator_of_key
from keystead.core.domain.hosts import group_services_by_host
from keystead.host import service_names
from keystead.host.advice import format_remote_command
from keystead.host.terminal import print_message
from keystead.primitives import presence


def advise_removal(data: Path) -> None:
    """Print the command that removes them. It needs a quorum, so no restore can do that by itself."""
    key = data / service_names.locate_operator_key(service_names.HOST_LINK_SERVICE)
    if not presence.exists(key):
        return
    domain = read_domain(DomainDocumentLocation(data=data))
    link = find_operator_of_key(key, domain.state)
    if link is None:
        return
    if others := sorted(group_services_by_host(domain.state, read_host_history(domain)).keys() - {link.name}):
        removing = format_remote_command("host", "remove", "--via", "root@HOST", "--key", "FILE", "--lost", *others)
        print_message(
            f"this host continues as {link.name}. Keys work, but the domain cannot change without {', '.join(others)}",
            f"if they are lost, run on your computer: {removing}",
        )
