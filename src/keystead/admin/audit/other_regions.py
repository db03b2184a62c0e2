"""Tells the trails of other regions, which share an archive, from those of the domain that is being verified."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from keystead.admin.audit.stored_trail import StoredTrail
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core.domain.state import DomainState
from keystead.errors import OperatorError
from keystead.persistence.domain.domain_directory import DomainDirectory


def set_aside_other_regions(
    trails: Sequence[StoredTrail], source: DomainDocumentLocation, region: str, other_directories: Iterable[Path]
) -> tuple[list[StoredTrail], dict[str, str]]:
    """Return the trails to verify, and by writer the regions of those that no known domain lists.

    ``region`` is that of the domain, or empty if it is unknown. ``other_directories`` has the host's other regions,
    whose trails are verified there. A trail whose writer the domain has ever listed is never set aside.
    """
    domain = read_domain(source)
    strangers = _find_strangers({trail.writer for trail in trails if trail.directory is None}, domain)
    unknown = set(strangers)
    for directory in other_directories if strangers else ():
        with suppress(OperatorError, OSError):
            unknown = _find_strangers(unknown, read_domain(DomainDocumentLocation(data=directory)))
    own = [trail for trail in trails if trail.directory or trail.writer not in strangers]
    own_regions = {region, *(trail.find_region() for trail in own if unknown)} - {""}
    foreign_regions = {}
    for trail in trails:
        if trail.directory is None and trail.writer in unknown:
            # A stranger's trail that passes itself off as this region's must fail the check of its signer.
            if own_regions and (claimed := trail.find_region()) and claimed not in own_regions:
                foreign_regions[trail.writer.hex()] = claimed
            else:
                own.append(trail)
    return own, foreign_regions


def _find_strangers(writers: set[bytes], domain: DomainDirectory) -> set[bytes]:
    """Return the writers that a domain has never listed. Its history takes seconds, so it is read only if needed."""
    strangers = writers - _list_parties(domain.state)
    for earlier, _ in domain.iter_verified_tokens() if strangers else ():
        strangers -= _list_parties(earlier)
    return strangers


def _list_parties(state: DomainState) -> set[bytes]:
    return {*state.members_by_id, *state.operators_by_id}
