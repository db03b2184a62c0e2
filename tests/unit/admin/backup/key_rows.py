"""Reads a test host's key rows, and brings its index of current records up to date."""

from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_copy import build_copy_path
from keystead.persistence.history.key_index import INDEX_SUFFIX, KeyIndex

TABLES = ("keys", "key_tokens", "key_attachments", "aliases", "grant_retirers", "living_keys", "rolled_back_keys")


def read_rows(host):
    return [sorted(host.execute(f"SELECT * FROM {table}")) for table in TABLES]  # noqa: S608


def update_index(host):
    path = build_copy_path(host.data / "coordinator/operator_key", host.domain.state.domain.hex())
    index = KeyIndex(path.with_suffix(INDEX_SUFFIX))
    host.run(index.add_entries(host.run(SqlJournal(host.database).read_durable_entries(None))))
    host.run(index.close())
