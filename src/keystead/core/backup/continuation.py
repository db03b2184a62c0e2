"""Decides whether a database continues a backup (``spec/journal.md``, section 9)."""

from collections.abc import Iterable, Mapping

from keystead.core import current_records, journal
from keystead.core.backup.inventory import MapFactory
from keystead.core.current_records import NO_RECORD, Fingerprint
from keystead.core.journal import Checkpoint, JournalEntry


def find_journal_break(backup: Checkpoint, entries: Iterable[JournalEntry]) -> str:
    """Return why a journal does not continue a backup's, or nothing. ``entries`` begin at the backup's position."""
    last, is_empty = backup, True
    for entry in entries:
        if is_empty and entry.position > backup.position + 1:
            return f"its journal begins at entry {entry.position}, but the backup's ends at {backup.position}"
        if entry.position == backup.position:
            is_linked = entry.hash == backup.hash
        else:
            is_linked = entry.previous == last.hash and entry.hash == journal.hash_entry(entry)
        if not is_linked:
            return f"entry {entry.position} of its journal does not continue the backup's history"
        last, is_empty = entry.checkpoint, False
    if is_empty and backup.position:
        return f"its journal ends before entry {backup.position}, which the backup has"
    return ""


def compare_records(
    backup: Mapping[str, Fingerprint],
    later_changes: Iterable[bytes],
    database: Mapping[str, Fingerprint],
    create_map: MapFactory,
) -> list[str]:
    """Name the keys that are not what the backup and the later changes make them.

    A restored host has no index of current records, so this is the last chance to notice that somebody has put back
    an older record, such as one from before a key was disabled.
    """
    current = create_map(str, tuple[Fingerprint, ...])
    current.update((key_id, (record,)) for key_id, record in backup.items())
    for content in later_changes:
        for change in current_records.list_replacements(content):
            current[change.key_id] = current_records.apply_replacement(current.get(change.key_id, ()), change)
    outdated = sorted(key_id for key_id, records in current.items() if database.get(key_id, NO_RECORD) not in records)
    return [f"it lacks {'a change of ' * (key_id in database)}key {key_id}" for key_id in outdated]
