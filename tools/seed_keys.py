"""Fill a repository with copies of its keys, to measure how an installation with many keys behaves.

``python tools/seed_keys.py REPOSITORY KEYS`` adds copies under made-up ids until there are KEYS keys. The repository
is the path of a SQLite file, or the URL of a PostgreSQL database with a superuser. Stop the service first.

The copies are unusable, because their records name the keys that they were copied from. Never run this on an
installation whose keys matter.
"""

import argparse
import asyncio
import sqlite3
from contextlib import closing
from typing import Final

from keystead.persistence.engines import postgresql
from keystead.persistence.engines.engine import is_postgresql_url

_COPIED_COLUMNS: Final = {
    "keys": "account, region, head, head_hash, head_domain_key, unsettled",
    "key_tokens": "version, domain_key, token",
    "key_attachments": "kind, content",
}
"""The tables that have rows for each key, and their columns except for its id."""
_ID_PREFIX_EXPRESSION: Final = f"{0x08000000} + series.number * {0xF0000000} / {{copies}}"
"""The first 32 bits of a copy's id: copies come after the real keys, whose ids begin with the time.

So pages of real keys can be listed. Modules reject a page with copies, because their records are not in order.
"""
_ID_SUFFIX: Final = "-0000-8000-8000-000000000000"
_ID_EXPRESSIONS: Final = {
    "sqlite": f"printf('%08x{_ID_SUFFIX}', {_ID_PREFIX_EXPRESSION})",
    "postgresql": f"lpad(to_hex({_ID_PREFIX_EXPRESSION}), 8, '0') || '{_ID_SUFFIX}'",
}
_SERIES: Final = {
    "sqlite": """(
    WITH RECURSIVE numbers (number) AS (SELECT 0 UNION ALL SELECT number + 1 FROM numbers WHERE number + 1 < {copies})
    SELECT number FROM numbers
)""",
    "postgresql": "(SELECT number FROM generate_series(CAST(0 AS BIGINT), {copies} - 1) AS numbers (number))",
}
_NUMBER_ORIGINALS_SQL: Final = """
CREATE TEMPORARY TABLE originals AS SELECT key_id, row_number() OVER (ORDER BY key_id) - 1 AS number FROM keys;
"""
_COPY_ROWS_SQL: Final = """
CREATE TEMPORARY TABLE kept AS
SELECT originals.number, {table}.key_id, {columns} FROM originals JOIN {table} ON {table}.key_id = originals.key_id;
CREATE INDEX kept_by_number ON kept (number);
DELETE FROM {table};
INSERT INTO {table} (key_id, {columns}) SELECT key_id, {columns} FROM kept;
INSERT INTO {table} (key_id, {columns})
SELECT {id}, {columns} FROM {series} AS series CROSS JOIN kept WHERE kept.number = series.number % {originals};
DROP TABLE kept;
"""
"""Adds rows in the order of their ids, as they are when a service creates them."""
_RECOUNT_KEYS_SQL: Final = """
DROP TABLE originals;
DELETE FROM living_keys;
INSERT INTO living_keys (account, region, amount) SELECT account, region, count(*) FROM keys GROUP BY account, region;
"""
_BEGIN_SQL: Final = {
    "sqlite": "PRAGMA journal_mode = DELETE; PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; BEGIN;",
    "postgresql": f"""
SET session_replication_role = replica;
SET maintenance_work_mem = '1GB';
SET enable_hashjoin = off;
SET enable_mergejoin = off;
UPDATE pg_index SET indisready = FALSE, indisvalid = FALSE
WHERE indrelid IN ({", ".join(f"CAST('{table}' AS regclass)" for table in _COPIED_COLUMNS)});
""",  # noqa: S608 - names of ours
}
"""Neither waits for the disk nor checks references. A failure may damage a SQLite file.

PostgreSQL does not update the indexes, which would take ten times as long as building them again afterwards. Nested
loops keep the order of the ids.
"""
_REINDEX_SQL: Final = {"sqlite": "", "postgresql": "\n".join(f"REINDEX TABLE {table};" for table in _COPIED_COLUMNS)}
_COUNT_KEYS_SQL: Final = "SELECT count(*) FROM keys"


def seed(repository: str, keys: int) -> None:
    """Add copies of a repository's keys until it has ``keys`` keys."""
    if is_postgresql_url(repository):
        asyncio.run(_seed_postgresql(repository, keys))
        return
    with closing(sqlite3.connect(repository, isolation_level=None)) as connection:
        ((originals,),) = connection.execute(_COUNT_KEYS_SQL)
        connection.executescript(
            f"{_build_script('sqlite', originals, keys - originals)} COMMIT; PRAGMA journal_mode = WAL;"
        )


async def _seed_postgresql(url: str, keys: int) -> None:
    connection = await postgresql.connect(url)
    try:
        originals = await connection.fetchval(_COUNT_KEYS_SQL)
        await connection.execute(_build_script("postgresql", originals, keys - originals))
        await connection.execute("VACUUM (ANALYZE)")
    finally:
        await connection.close()


def _build_script(engine: str, originals: int, copies: int) -> str:
    numbers = {"originals": originals, "copies": copies}
    parts = [
        _COPY_ROWS_SQL.format(
            table=table,
            columns=columns,
            id=_ID_EXPRESSIONS[engine].format(**numbers),
            series=_SERIES[engine].format(**numbers),
            **numbers,
        )
        for table, columns in _COPIED_COLUMNS.items()
    ]
    return "\n".join([_BEGIN_SQL[engine], _NUMBER_ORIGINALS_SQL, *parts, _REINDEX_SQL[engine], _RECOUNT_KEYS_SQL])


def main() -> None:
    """Fill the repository that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("repository", metavar="REPOSITORY")
    parser.add_argument("keys", metavar="KEYS", type=int)
    arguments = parser.parse_args()
    seed(arguments.repository, arguments.keys)


if __name__ == "__main__":
    main()
