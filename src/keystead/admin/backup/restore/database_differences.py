"""Compares a copy of a surviving database with an unpacked backup. Nothing in the database is trusted."""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common.proof import prove_backup
from keystead.admin.backup.restore.replay_files import BackupFileUpdater, ReplayStoppedError
from keystead.backup.full.create import require_installation
from keystead.backup.state.continuous_files import read_journal_checkpoint
from keystead.core.backup import continuation
from keystead.core.backup.catalog import Proof
from keystead.core.current_records import Fingerprint, to_fingerprint
from keystead.core.domain.installation import TokenInstallationStage
from keystead.core.journal import JournalEntry
from keystead.host.data_directory import SQLITE_FILE
from keystead.identifiers import DomainId
from keystead.persistence.domain import domain_directory, domain_tokens
from keystead.persistence.engines import sqlite
from keystead.persistence.spilling_map import spill_beside
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME
from keystead.primitives.digest import sha256

_SELECT_ENTRIES_FROM: Final = """
SELECT epoch, position, created, previous, content, hash FROM journal WHERE position >= ? ORDER BY position
"""
_SELECT_DOMAIN_TOKENS: Final = "SELECT hash, version, token, stage FROM domain_tokens WHERE stage IS NOT NULL"
_SELECT_STORE: Final = "SELECT 1 FROM registers WHERE name = ?"
_SELECT_VERSIONS: Final = "SELECT key_id, version FROM key_tokens ORDER BY key_id, version"
_SELECT_VERSION: Final = "SELECT 1 FROM key_tokens WHERE key_id = ? AND version = ?"


class Comparison(msgspec.Struct, frozen=True):
    """How a database relates to a backup."""

    differences: list[str]
    """Empty if the database can take the place of the backup's."""
    new_keys: list[str]
    opened_keys: int | None
    """None if the backup has no root secrets."""
    has_users: bool
    """Whether the database has an identity store, which then replaces an older one in the backup."""


def compare_with_backup(copy: Path, region: Path) -> Comparison:
    """Compare, and add the database's verified domain documents and stores to ``region``.

    Raises OperatorError, RepositoryUnavailable.
    """
    domain = require_installation(region).domain
    sqlite.upgrade(region / SQLITE_FILE)
    checkpoint = read_journal_checkpoint(region)
    with sqlite.open_read_only(region / SQLITE_FILE) as backup, sqlite.open_read_only(copy) as database:
        create_map = spill_beside(copy)
        old, new = create_map(str, Fingerprint), create_map(str, Fingerprint)
        old.update(_read_records(backup))
        new.update(_read_records(database))
        has_users = bool(database.execute(_SELECT_STORE, (IDENTITY_STORE_NAME,)).fetchall())
        differences = []
        if reason := continuation.find_journal_break(checkpoint, _read_entries(database, checkpoint.position)):
            differences.append(reason)
        changes = _read_changes(database, checkpoint.position + 1)
        differences += continuation.compare_records(old, changes, new, create_map)
        differences += _follow_domain_and_stores(database, BackupFileUpdater(region, DomainId(bytes.fromhex(domain))))
        # A version is deleted only together with a change of the key's record.
        for key_id, version in backup.execute(_SELECT_VERSIONS):
            is_missing = not database.execute(_SELECT_VERSION, (key_id, version)).fetchall()
            if is_missing and new.get(key_id) == old.get(key_id):
                differences.append(f"it lacks version {version} of key {key_id}")
    proof = prove_backup(region, domain, copy)
    if proof.unreadable:
        # A key that the backup cannot bring back either must not cost the newer keys.
        unreadable = set(proof.unreadable).difference(prove_backup(region, domain).unreadable)
        differences += [f"its key {key_id} does not open" for key_id in sorted(unreadable)]
    elif proof.problem:
        differences.append(f"its keys do not open: {proof.problem}")
    opened = None if proof.proof is Proof.CHECKED else proof.opened_keys
    return Comparison(differences, sorted(key_id for key_id in new if key_id not in old), opened, has_users)


def _read_records(database: sqlite.Connection) -> Iterator[tuple[str, Fingerprint]]:
    rows = database.execute("SELECT key_id, CAST(head AS BLOB) FROM keys")
    return ((key_id, to_fingerprint(sha256(head))) for key_id, head in rows)


def _read_entries(database: sqlite.Connection, first: int) -> Iterator[JournalEntry]:
    return (JournalEntry(*row) for row in database.execute(_SELECT_ENTRIES_FROM, (first,)))


def _read_changes(database: sqlite.Connection, first: int) -> Iterator[bytes]:
    for entry in _read_entries(database, first):
        yield from entry.changes
    for (content,) in database.execute("SELECT content FROM journal_pending ORDER BY id"):
        yield content


def _follow_domain_and_stores(database: sqlite.Connection, files: BackupFileUpdater) -> Iterator[str]:
    """Apply the later versions of the domain, the users and the key stores, and yield what prevents that."""
    documents = {}
    for token_hash, version, token, stage in database.execute(_SELECT_DOMAIN_TOKENS):
        if stage == TokenInstallationStage.SPREADING:
            documents[domain_directory.PENDING_DOMAIN_TOKEN_FILE] = token
        elif stage == TokenInstallationStage.INSTALLED:
            documents[domain_directory.format_token_file_name(version)] = token
            for member, promise in database.execute(domain_tokens.SELECT_PROMISES_TO_INSTALL_TOKEN_SQL, (token_hash,)):
                documents[domain_directory.format_promise_file_name(version, member)] = promise
    try:
        files.apply(documents, dict(database.execute("SELECT name, content FROM registers")), is_later=False)
    except ReplayStoppedError as error:
        yield f"its domain or users cannot be used: {error}"
        return
    known = files.list_domain_keys()
    for key_id, domain_key in database.execute("SELECT key_id, head_domain_key FROM keys"):
        if domain_key not in known:
            yield f"its key {key_id} needs the unknown domain key {domain_key.hex()[:16]}"
