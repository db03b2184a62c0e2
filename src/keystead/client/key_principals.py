"""Finds everyone who can use a key, for ``keystead access who`` and the console."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.access.permissions import KeyAccessFinder, PrincipalAccess
from keystead.core.access.roles import RoleChains
from keystead.output.progress import show_progress_on_terminal


def list_principals(key: KeyFacts, directory: CallerDirectory, *, shows_progress: bool) -> list[PrincipalAccess]:
    """Return what each principal may do with a key, and who can assume each of these roles."""

    def track[T](items: Sequence[T], verb: str) -> Iterable[T]:
        if not shows_progress:
            return items
        return show_progress_on_terminal(items, lambda done: f"{verb} {done} of {len(items)} principals")

    finder, chains = KeyAccessFinder(key, directory), RoleChains(directory)
    entries = track(finder.list_access(track(finder.identities, "evaluated")), "found who can act as")
    return [replace(entry, assumed_by=chains.list_assumers(entry.role)) if entry.role else entry for entry in entries]


def list_related_keys(key: KeyFacts) -> list[str]:
    """Return the ARNs of a multi-Region key in its other regions, which have their own policies and grants."""
    if key.metadata is None or (regions := key.metadata.multi_region_configuration) is None:
        return []
    members = (regions.primary_key, *(regions.replica_keys or ()))
    return [member.arn for member in members if member and member.arn and member.arn != key.arn]
