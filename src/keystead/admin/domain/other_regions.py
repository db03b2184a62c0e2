"""Names the regions of a host that a command did not act on, because each has its own domain."""

from pathlib import Path

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core.domain.change_request import RemoveOperator
from keystead.host.advice import format_command
from keystead.host.data_directory import read_host_installations
from keystead.identifiers import OperatorId
from keystead.output.result import Remark


def describe_remaining_operator(data: Path, removal: RemoveOperator) -> list[Remark]:
    """Name the host's other regions that still list a removed operator's key."""
    lines = [
        f"{installation.region} still lists it; see {format_command('domain', 'show', data=directory)}"
        for directory, installation in read_host_installations(data).items()
        if directory.resolve() != data.resolve()
        and read_domain(DomainDocumentLocation(data=directory)).state.find_operator(OperatorId(removal.operator))
        is not None
    ]
    text = "the operator was removed from only one region; repeat that in each of the others"
    return [Remark(text, lines)] if lines else []


def describe_other_regions(data: Path, limit: str) -> list[Remark]:
    """Warn of ``limit``, which says what holds only in the region of ``data``, if the host has other regions."""
    lines = [
        f"not included: {installation.region}; see {format_command('domain', 'show', data=directory)}"
        for directory, installation in read_host_installations(data).items()
        if directory.resolve() != data.resolve()
    ]
    return [Remark(f"warning: {limit}", lines)] if lines else []
