"""The coordinator's comparison of its catalog with the target (``spec/encrypted-backups.md``, section 10)."""

from collections.abc import Mapping
from functools import partial

from msgspec.structs import replace

from keystead.backup.shipping.shipper import JournalShipper, JournalShipperDependencies, run_in_thread
from keystead.backup.state import state_files
from keystead.backup.state.full_files import Catalog, TargetReport
from keystead.backup.target.full_store import FullBackupStore
from keystead.backup.target.listing import list_target
from keystead.core.backup.catalog import DAY_MS
from keystead.core.backup.comparison import Reading, Records, Verdict, compare_with_target
from keystead.core.backup.notices import OwnNotices
from keystead.persistence.stores.stream_reports import read_stream_reports


async def examine_target(
    catalog: Catalog,
    earlier: TargetReport | None,
    store: FullBackupStore,
    shipper: JournalShipper,
    context: JournalShipperDependencies,
    *,
    reads_all: bool,
) -> TargetReport:
    """Read and list the target, and judge its files; raises KeysteadError or OSError if it is unavailable."""
    readings = await run_in_thread(partial(store.read_back, reads_all=reads_all), catalog.entries)
    for upload in catalog.uploads:
        reading = await run_in_thread(store.examine, upload)
        if reading is not Reading.CHANGED:  # otherwise a clone may have taken the name, and its file must stay
            readings[upload.path] = reading
    records = _read_records(catalog, shipper)
    known = earlier.directories if earlier is not None and earlier.target == catalog.target else {}
    open_stream = partial(context.open_stream, shipper.settings)
    shipped = shipper.starting_point.segment.number
    directories, listing_error = await run_in_thread(list_target, open_stream, records, known, shipped)
    now = context.clock.now()
    for stream_id, directory in directories.items():
        first_seen = known[stream_id].first_seen if stream_id in known else now
        directories[stream_id] = replace(directory, first_seen=first_seen)
    # After the listing, because a host that has just joined reports before it stores a full backup.
    reports = await read_stream_reports(context.database)
    records = replace(records, joined_streams={report.stream_id for report in reports})
    comparison = compare_with_target(directories, readings, records)
    return TargetReport(catalog.target, records.stream_id, now, directories, listing_error, comparison)


def _read_records(catalog: Catalog, shipper: JournalShipper) -> Records:
    notices = shipper.read_state_file(state_files.OWN_NOTICES_FILE, OwnNotices) or OwnNotices()
    own_streams = {place.stream_id for place in notices.places}
    own_streams.update(entry.stream_id for entry in (*catalog.entries, *catalog.uploads))
    return Records(
        domain=shipper.files.read_domain_state().domain.hex(),
        stream_id=shipper.settings.place.stream_id,
        own_streams=own_streams,
        predecessors=shipper.read_state_file(state_files.PREDECESSORS_FILE, dict[str, int]) or {},
    )


def apply_verdicts(catalog: Catalog, verdicts: Mapping[str, Verdict], now: int) -> Catalog:
    """Return the catalog with the state of each backup, and with the uploads that have arrived."""
    entries = []
    for entry in catalog.entries:
        is_damaged = verdicts[entry.path] is not Verdict.AS_RECORDED
        is_unreadable = is_damaged and verdicts[entry.path] is not Verdict.MISSING
        entries.append(replace(entry, is_damaged=is_damaged, is_unreadable=is_unreadable))
    uploads = []
    for upload in catalog.uploads:
        verdict = verdicts.get(upload.path)
        newer = [index for index, entry in enumerate(entries) if entry.taken > upload.taken]
        may_still_arrive = verdict is Verdict.MISSING and abs(now - upload.taken) < DAY_MS
        # It must not pass for the last backup, because the database has no record of it.
        if verdict is Verdict.AS_RECORDED and newer:
            entries.insert(newer[0], upload)
        elif may_still_arrive or verdict in {Verdict.AS_RECORDED, Verdict.UNREADABLE, Verdict.UNKNOWN}:
            uploads.append(upload)
    return replace(catalog, entries=tuple(entries), uploads=tuple(uploads))
