"""Finds when a module last left the domain, and so took its audit events out of the reach of lookups."""

from functools import lru_cache
from pathlib import Path

from keystead.core.domain import change_request, domain_token, genesis
from keystead.core.domain.state import DomainState
from keystead.errors import Refusal
from keystead.persistence.domain.domain_directory import GENESIS_FILE, format_token_file_name


def find_last_departure(directory: Path, state: DomainState, now: int) -> int:
    """Return a time by which all former active members had left; 0 if there are none."""
    active = state.active_member_ids
    if all(holder.module in active for holder in state.holders):
        return 0
    # In a bounded history, only a change of authority can remove a member.
    first, *later = state.lineage.authority_changes or (state.version,)
    versions = (*range(1, first + 1), *later)
    try:
        return min(_read_last_departure(directory, versions), now)
    except OSError, Refusal:
        return now


@lru_cache(maxsize=64)
def _read_last_departure(directory: Path, versions: tuple[int, ...]) -> int:
    time = 0
    active = genesis.verify_genesis_document((directory / GENESIS_FILE).read_bytes()).active_member_ids
    for version in versions:
        file = directory / format_token_file_name(version)
        body = domain_token.decode_body(file.read_bytes())
        if active - body.state.active_member_ids:
            # A token has no time. Its file was written after the change, and is much younger if it is a copy.
            expires = change_request.CODEC.decode(body.approved.request).expires
            status = file.stat()
            written = max(status.st_mtime, status.st_ctime)  # tools that copy files can set only the first one back
            time = max(time, min(int(written * 1000), expires))
        active = body.state.active_member_ids
    return time
