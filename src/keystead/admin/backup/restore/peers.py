"""Treats the streams of hosts that shared a database as one history (``spec/encrypted-backups.md``, section 9).

Each host reads the journal, the users and the domain at its own moments, so none need have the newest of all three.
"""

import asyncio
from collections.abc import Sequence

from msgspec.structs import replace

from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.survey import Stream
from keystead.admin.backup.restore import contents, replay
from keystead.admin.backup.restore.unpacking import Candidate
from keystead.backup.full.create import find_needed_domain_keys, verify_domain
from keystead.backup.state.continuous_files import read_encrypted_store_files
from keystead.backup.target.targets import SegmentStore, StoredSegment
from keystead.core.backup.inventory import Inventory, RestoredKeys
from keystead.core.backup.segments import Segment
from keystead.persistence.engines import engine, sqlite
from keystead.persistence.stores.sealed_file import parse_header
from keystead.persistence.stores.stream_reports import read_stream_reports


def catch_up(candidate: Candidate, streams: Sequence[Stream], source: ReplayOptions) -> Candidate:
    """Apply what the candidate's peers have shipped beyond its end; raises OperatorError."""
    if candidate.stop_reason or source.until is not None:
        return candidate
    for peer, last in list_peers_ahead(candidate, streams):
        with replay.convert_target_errors(source):
            candidate = _continue_with(candidate, peer, last)
    return candidate


def list_peers_ahead(candidate: Candidate, streams: Sequence[Stream]) -> list[tuple[Stream, StoredSegment]]:
    """Return each peer that has more than the candidate, with its last segment, in the order of the journal."""
    ends = [(peer, peer.last_segment) for peer in streams if peer.last_segment and _are_peers(peer, candidate.stream)]
    ahead = [(peer, last) for peer, last in ends if _is_ahead(last.segment, candidate)]
    return sorted(ahead, key=lambda end: end[1].segment.checkpoint.position)


def has_all_of(result: Candidate, keys: RestoredKeys, peer: Stream, source: ReplayOptions) -> bool:
    """Whether the result has reached the last segment of a peer, even if that one cannot be restored by itself."""
    start = peer.newest.start
    if peer.last_segment is None or peer.directory is None or start is None or not _are_peers(peer, result.stream):
        return False
    last = peer.last_segment.segment
    if not keys.follows(Inventory(checkpoint=last.checkpoint, time=last.time)) or _is_ahead(last, result):
        return False
    with replay.convert_target_errors(source):
        return replay.describe_end(start.stream_key, peer.directory) is None


def read_included_segments(result: Candidate) -> dict[str, int]:
    """Return how far each stream had got when the result's database was copied, which therefore has its content."""

    async def read() -> dict[str, int]:
        async with engine.open_database_context(str(result.scratch.database)) as database:
            return {report.stream_id: report.segment_number for report in await read_stream_reports(database)}

    if result.summary.changes is None:  # no replay has upgraded the schema
        return {}
    included = asyncio.run(read())
    sqlite.merge_wal(result.scratch.database)
    return included


def _are_peers(first: Stream, second: Stream) -> bool:
    # A restored host has another epoch, and a copied one names its original.
    is_descendant = first.id in second.newest.predecessors or second.id in first.newest.predecessors
    return first is not second and first.epoch == second.epoch and not is_descendant


def _is_ahead(segment: Segment, candidate: Candidate) -> bool:
    if segment.checkpoint.position > candidate.inventories[0].checkpoint.position:
        return True
    if segment.domain_version > candidate.summary.state.version:
        return True
    stores = dict(read_encrypted_store_files(candidate.scratch.directory))
    return any(
        name not in stores or generation > parse_header(stores[name]).generation
        for name, generation in segment.generations.items()
    )


def _continue_with(candidate: Candidate, peer: Stream, last: StoredSegment) -> Candidate:
    summary = candidate.summary
    if summary.changes is None or peer.directory is None or peer.newest.start is None:
        return candidate
    store = SegmentStore(peer.directory, peer.newest.start.stream_key)
    first = None
    stored: StoredSegment | None = last
    while stored is not None and _is_ahead(stored.segment, candidate):
        first = stored
        previous = stored.segment.previous.number
        stored = store.read(previous) if 0 < previous < stored.link.number else None
    if first is None:
        return candidate
    directory = candidate.scratch.directory
    changes = replay.replay_peer(directory, summary.manifest, summary.changes, store, first)
    state = verify_domain(directory, summary.manifest.domain)
    manifest = replace(summary.manifest, domain_keys=find_needed_domain_keys(directory, state))
    return candidate._replace(
        summary=replace(summary, manifest=manifest, state=state, changes=changes),
        inventories=contents.read_database(candidate.scratch.database, changes.keys_until),
        peer_ids=[*candidate.peer_ids, peer.id],
    )
