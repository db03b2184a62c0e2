"""Finds the modules that a stop of all services would lose."""

from contextlib import suppress
from pathlib import Path

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core.domain.state import RootSlotKind
from keystead.errors import OperatorError
from keystead.host.service_names import detect_root_slot, read_module_list


def list_memory_modules(data: Path) -> tuple[str, ...]:
    """Return the members of all hosts whose root secret is only in memory; this host's if the domain is unreadable."""
    with suppress(OperatorError, OSError):
        members = read_domain(DomainDocumentLocation(data=data)).state.members
        return tuple(member.name for member in members if member.slot is RootSlotKind.MEMORY)
    return tuple(name for name in read_module_list(data) if detect_root_slot(data / name) == "memory")
