"""Reads what a database, a data directory or a run of segments knows about keys and access."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import batched, chain, starmap, zip_longest
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common.proof import prove_backup
from keystead.admin.backup.common.sealed_stores import open_sealed_file, read_identity_store
from keystead.backup.full.create import copy_repository
from keystead.backup.state.host_files import OWNERS_OF_ENCRYPTED_FILES
from keystead.backup.target.targets import SegmentStore, StoredSegment
from keystead.core import journal
from keystead.core.backup.histories import UNREAD_SETTINGS, HostSettings
from keystead.core.backup.inventory import (
    Inventory,
    MapFactory,
    MaterialIds,
    build_token,
    join_parts,
    list_parts,
    summarize_entries,
    summarize_entry,
)
from keystead.core.backup.segments import EMPTY_JOURNAL_CHECKPOINT, Segment
from keystead.core.current_records import to_fingerprint
from keystead.core.domain.domain_token import decode_body
from keystead.core.identities.entry_fields import index_entries
from keystead.core.key_stores.store import iter_backing_keys_in_use
from keystead.core.protocols.key_store_requests import BackingKeyMapping
from keystead.errors import OperatorError, Refusal, RepositoryUnavailable
from keystead.host.data_directory import DOMAIN_DIRECTORY, SQLITE_FILE
from keystead.host.system import HostClock, HostDisk
from keystead.output.progress import show_progress
from keystead.output.result import Dialog
from keystead.persistence.domain.backups import SELECT_VERSION_DATES
from keystead.persistence.domain.domain_directory import DomainTokenFiles, parse_file_version
from keystead.persistence.engines import sqlite
from keystead.persistence.spilling_map import spill_beside
from keystead.persistence.stores import sealed_file, shared_store
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.key_stores.registry import KeyStoreRegistry

COMPARISON_ADVICE: Final = "check the directory after --against and its permissions. If it is damaged, omit that option"
_SELECT_ENTRIES: Final = """
SELECT epoch, position, created, CAST(previous AS BLOB), content, CAST(hash AS BLOB) FROM journal ORDER BY position
"""
_KEYS_PER_PART: Final = 500
_SELECT_RECORDS: Final = "SELECT CAST(key_id AS TEXT), CAST(head_hash AS BLOB) FROM keys"
_SELECT_TOKENS: Final = """
SELECT CAST(key_id AS TEXT), CAST(version AS INTEGER), CAST(domain_key AS BLOB), CAST(token AS BLOB) FROM key_tokens
"""
"""The casts let the other keys of a database with damaged rows be restored."""


def read_database(file: Path, time: int, *, with_pending: bool = False) -> list[Inventory]:
    """Return the inventory of a database's rows, and then those of its journal and of the losses that it knows.

    Raises OperatorError, and OSError if the disk of the file is full.
    """
    try:
        with sqlite.open_read_only(file) as connection:
            sqlite.require_unmodified_schema(connection)
            return list(_read_tables(connection, time, spill_beside(file), with_pending=with_pending))
    except RepositoryUnavailable as error:
        raise OperatorError(f"cannot read the keys: {error}", "use an intact copy of the database") from None


def read_version_dates(file: Path) -> dict[int, int]:
    """Return when each version of the domain was installed, as far as a database can tell."""
    with suppress(RepositoryUnavailable), sqlite.open_read_only(file) as connection:
        return dict(connection.execute(SELECT_VERSION_DATES))
    return {}


def _read_tables(
    connection: sqlite.Connection, time: int, create_map: MapFactory, *, with_pending: bool
) -> Iterator[Inventory]:
    tables = {name for (name,) in connection.execute("SELECT name FROM sqlite_master")}
    rows = connection.execute(_SELECT_ENTRIES) if "journal" in tables else ()
    entries = list(summarize_entries(((0, journal.JournalEntry(*row)) for row in rows), create_map))
    checkpoints = (entry.checkpoint for entry in list_parts(entries[-1:]))
    checkpoint = max(checkpoints, key=lambda point: point.position, default=EMPTY_JOURNAL_CHECKPOINT)
    rows = connection.execute("SELECT key_id FROM rolled_back_keys") if "rolled_back_keys" in tables else ()
    blocked = [key_id for (key_id,) in rows]
    empty = Inventory(checkpoint=checkpoint, time=time)
    yield replace(join_parts(chain([empty], _read_keys(connection, empty)), create_map), blocked=blocked)
    yield from entries
    if "journal" in tables:
        changes = connection.execute("SELECT content FROM lost_changes WHERE recovered = 0").fetchall()
        if with_pending:
            changes += connection.execute("SELECT content FROM journal_pending")
        if changes:
            yield summarize_entry(journal.build_entry(checkpoint, [content for (content,) in changes], time))


def _read_keys(connection: sqlite.Connection, empty: Inventory) -> Iterator[Inventory]:
    all_records = ((key_id, to_fingerprint(digest)) for key_id, digest in connection.execute(_SELECT_RECORDS))
    all_tokens = starmap(build_token, connection.execute(_SELECT_TOKENS))
    portions = (batched(rows, _KEYS_PER_PART, strict=False) for rows in (all_records, all_tokens))
    for records, tokens in zip_longest(*portions, fillvalue=()):
        yield replace(empty, key_ids=[key_id for key_id, _ in records], records=records, tokens=tokens)


def read_installation_keys(data: Path) -> list[Inventory]:
    """Return all that an installation has acknowledged about keys, even while it runs; raises OperatorError."""
    try:
        with TemporaryDirectory() as directory:
            copy = Path(directory, SQLITE_FILE)
            copy_repository(data, copy)
            return read_database(copy, HostClock().now(), with_pending=True)
    except OperatorError as error:
        raise OperatorError(f"cannot read the keys in {data}: {error.problem}", COMPARISON_ADVICE) from None


def read_material_ids(data: Path | None, domain: str) -> MaterialIds:
    """Open an installation's keys as those of a backup, and return their material IDs; none if they do not open."""
    if data is not None:
        with suppress(OSError, OperatorError), TemporaryDirectory() as directory:
            copy = Path(directory, SQLITE_FILE)
            copy_repository(data, copy)
            return prove_backup(data, domain, copy).material_ids
    return {}


def read_segments(
    store: SegmentStore,
    dialog: Dialog | None,
    on_unread: Callable[[int], object] = lambda _: None,
    on_read: Callable[[Segment], object] = lambda _: None,
) -> Iterator[tuple[int, journal.JournalEntry]]:
    """Yield each journal entry of a stream with its segment's number; raises OSError, PeerUnavailable."""
    numbers = store.list_numbers(0)
    segments = show_progress(
        store.read_each(numbers), dialog, lambda done: f"compared {done} of {len(numbers)} files of changes"
    )
    for stored, number in zip(segments, numbers, strict=True):
        if stored is None:
            on_unread(number)
        else:
            on_read(stored.segment)
            yield from ((number, entry) for entry in stored.segment.entries)


def read_settings(data: Path) -> HostSettings:
    """Return the domain, users and key stores of a data directory; raises OSError."""
    disk = HostDisk(data / DOMAIN_DIRECTORY)
    versions = sorted(set(filter(None, map(parse_file_version, disk.list_names()))))
    tokens = list(filter(None, map(DomainTokenFiles(disk).read_base, versions)))
    settings = HostSettings(domain_digests=[sha256(token) for token in tokens])
    unread: list[str] = []
    with _note_refusal(unread, "the domain"):
        settings = replace(settings, domain_state=decode_body(tokens[-1]).state if tokens else None)
    with _note_refusal(unread, "users"):
        if store := read_identity_store(data):
            entries = {
                entry_id: (getattr(entry, "arn", entry_id), sha256(msgspec.msgpack.encode(entry, order="sorted")))
                for entry_id, entry in index_entries(store).items()
            }
            settings = replace(settings, users=entries, identity_store=store)
    with _note_refusal(unread, "custom key stores"):
        if registry := open_sealed_file(data, shared_store.KEY_STORE_REGISTRY_NAME):
            generation = registry.parse_generation_number(registry.ciphertext)
            digest = sha256(registry.read() or b"")
            settings = replace(settings, key_stores_digest=digest, key_stores_generation=generation)
            settings = replace(settings, backing_keys=_read_backing_keys(data))
    return replace(settings, unread=unread)


def _read_backing_keys(data: Path) -> frozenset[BackingKeyMapping]:
    disk = HostDisk(data / OWNERS_OF_ENCRYPTED_FILES[shared_store.KEY_STORE_REGISTRY_NAME])
    stores = KeyStoreRegistry(disk, SystemRandomness()).stores.values()
    return frozenset(binding for store in stores for binding in iter_backing_keys_in_use(store))


@contextmanager
def _note_refusal(unread: list[str], part: str) -> Iterator[None]:
    try:
        yield
    except Refusal:
        unread.append(part)


def read_installation_settings(data: Path) -> HostSettings:
    """Like ``read_settings``, for a directory that is only compared with, and may be damaged."""
    try:
        return read_settings(data)
    except OSError, OperatorError:
        return UNREAD_SETTINGS


def read_later_settings(directory: Path, segments: Iterable[StoredSegment | None]) -> HostSettings:
    """Return the settings at the end of the segments that follow the unpacked backup in ``directory``; raises OSError.

    Unlike a replay, this goes on after a gap and verifies no token, so the directory must be discarded afterwards.
    """
    files: dict[Path, bytes] = {}
    for stored in filter(None, segments):
        documents, registers = stored.segment.documents, stored.segment.registers
        for name in filter(parse_file_version, documents):
            files[directory / DOMAIN_DIRECTORY / name] = documents[name]
        for name in registers.keys() & OWNERS_OF_ENCRYPTED_FILES.keys():
            owner = directory / OWNERS_OF_ENCRYPTED_FILES[name]
            files[owner / sealed_file.format_sealed_file_name(name)] = registers[name]
    for file, content in files.items():
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(content)
    return read_settings(directory)
