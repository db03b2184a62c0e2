"""Names the regions of a host that a command did not act on, because each has its own domain."""

from pathlib import Path

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core.domain.change_request import RemoveOperator
from keystead.host.advice import format_command
from keystead.host.data_directory import read_host_installations
from keystead.host.terminal import print_message
from keystead.identifiers import OperatorId


def warn_of_remaining_operator(data: Path, removal: RemoveOperator) -> bool:
    """Name the host's other regions that still list a removed operator's key, and return whether there are any."""
    lines = [
        f"{installation.region} still lists it; see {format_command('domain', 'show', data=directory)}"
        for directory, installation in read_host_installations(data).items()
        if directory.resolve() != data.resolve()
        and read_domain(DomainDocumentLocation(data=directory)).state.find_operator(OperatorId(removal.operator))
        is not None
    ]
    if lines:
        print_message("the operator was removed from only one region; repeat that in each of the others", *lines)
    return bool(lines)


def warn_of_other_regions(data: Path, limit: str) -> None:
    """Print ``limit``, which says what holds only in the region of ``data``, if the host has other regions."""
    lines = [
        f"not included: {installation.region}; see {format_command('domain', 'show', data=directory)}"
        for directory, installation in read_host_installations(data).items()
        if directory.resolve() != data.resolve()
    ]
    if lines:
        print_message(f"warning: {limit}", *lines)
