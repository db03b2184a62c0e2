"""Wraps the data keys of a table again with another service, while the application keeps running.

Usage: python migrate_data_keys.py DATABASE OLD_PROFILE NEW_PROFILE NEW_KEY

It expects this SQLite table, whose keys were wrapped with the context {"tenant": tenant}:

    CREATE TABLE data_keys (id INTEGER PRIMARY KEY, tenant TEXT, old_wrapped BLOB, new_wrapped BLOB)

It fills new_wrapped and keeps old_wrapped, so both services can decrypt. Run it again to continue.
"""

import os
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing

import boto3
from botocore.client import BaseClient
from botocore.config import Config
from botocore.exceptions import ClientError

PAGE_ROWS = 500


def unwrap_data_key(old: BaseClient, new: BaseClient, row: sqlite3.Row) -> bytes:
    """Return a row's data key. The application reads like this during the cutover."""
    client, wrapped = (new, row["new_wrapped"]) if row["new_wrapped"] else (old, row["old_wrapped"])
    return client.decrypt(CiphertextBlob=wrapped, EncryptionContext={"tenant": row["tenant"]})["Plaintext"]


def wrap_again(old: BaseClient, new: BaseClient, key: str, row: sqlite3.Row) -> bytes:
    """Return a row's data key wrapped by the new service, which has shown that it can unwrap it."""
    context = {"tenant": row["tenant"]}
    data_key = unwrap_data_key(old, new, row)
    wrapped = new.encrypt(KeyId=key, Plaintext=data_key, EncryptionContext=context)["CiphertextBlob"]
    if new.decrypt(CiphertextBlob=wrapped, EncryptionContext=context)["Plaintext"] != data_key:
        sys.exit(f"row {row['id']}: the new service returned another data key")
    return wrapped


def read_remaining_rows(database: sqlite3.Connection) -> Iterator[sqlite3.Row]:
    """Yield the rows that have not moved, in pages, so that the table is not locked for long."""
    query = "SELECT * FROM data_keys WHERE new_wrapped IS NULL AND id > ? ORDER BY id LIMIT ?"
    last_id = -1
    while rows := database.execute(query, (last_id, PAGE_ROWS)).fetchall():
        yield from rows
        last_id = rows[-1]["id"]


def migrate(database: sqlite3.Connection, old: BaseClient, new: BaseClient, key: str) -> int:
    """Move every row that can be moved, and return how many remain."""
    for row in read_remaining_rows(database):
        try:
            wrapped = wrap_again(old, new, key, row)
        except ClientError as error:
            print(f"row {row['id']}: {error}", file=sys.stderr)
            continue
        with database:  # the conditions keep a data key that the application has replaced meanwhile
            database.execute(
                "UPDATE data_keys SET new_wrapped = ? WHERE id = ? AND old_wrapped = ? AND new_wrapped IS NULL",
                (wrapped, row["id"], row["old_wrapped"]),
            )
    return database.execute("SELECT count(*) FROM data_keys WHERE new_wrapped IS NULL").fetchone()[0]


def main(path: str, old_profile: str, new_profile: str, key: str) -> int:
    """Return the exit status: 0 once every row has moved."""
    for name in list(os.environ):
        if name.startswith(("AWS_ENDPOINT_URL", "AWS_DEFAULT_REGION", "AWS_CA_BUNDLE")):
            del os.environ[name]  # it would override both profiles
    config = Config(retries={"mode": "adaptive", "max_attempts": 10})  # slows down when a service throttles
    old = boto3.Session(profile_name=old_profile).client("kms", config=config)
    new = boto3.Session(profile_name=new_profile).client("kms", config=config)
    with closing(sqlite3.connect(path)) as database:
        database.row_factory = sqlite3.Row
        remaining = migrate(database, old, new, key)
    print(f"rows that remain: {remaining}")
    return 1 if remaining else 0


if __name__ == "__main__":
    match sys.argv[1:]:
        case [path, old_profile, new_profile, key]:
            sys.exit(main(path, old_profile, new_profile, key))
        case _:
            sys.exit(__doc__)
