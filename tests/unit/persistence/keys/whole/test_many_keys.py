"""No statement that requests or rotations wait for takes longer because there are more keys, on any engine."""

import asyncio
import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, TypeAlias

import pytest

from keystead.core.keys.record import POLICY_ATTACHMENT, KeyChange, KeyTokenChange, KeyTransaction
from keystead.identifiers import AccountId, DomainKeyId, KeyId, Region
from keystead.key_requests.batching import MAX_ITEMS_PER_BATCH
from keystead.persistence.database import Transaction
from keystead.persistence.engines.engine import is_postgresql_url, open_database_context, upgrade
from keystead.persistence.engines.postgresql import connect, translate_statement
from keystead.persistence.engines.sqlite import connect_to_write
from keystead.persistence.keys import key_reader, key_writer, rewrapping
from keystead.persistence.keys.key_writer import SqlKeyWriter, SqlWriteFenceForDomainKeys
from tests.postgresql import PostgresqlServer
from tests.unit.persistence.conftest import ENGINES
from tools.seed_keys import seed

ACCOUNTS = (AccountId("111122223333"), AccountId("444455556666"))
"""Each has every other key."""
REGION = Region("eu-central-1")
OLD, NEW = DomainKeyId(b"o" * 16), DomainKeyId(b"n" * 16)
KEY_COUNT = 10_000
PAGE_SIZE = 10
PAGE_START_KEY_IDS = ("", "c0000000", "f7000000")
"""Where pages begin: at the first key, in the middle, and near the end."""
ADDITIONS = (
    ("INSERT INTO aliases SELECT account, region, 'alias/' || key_id, key_id FROM keys", ()),
    ("INSERT INTO aliases SELECT account, region, 'kmip/nas/object/' || key_id, key_id FROM keys", ()),
    ("INSERT INTO grant_retirers SELECT region, 'somebody', key_id FROM keys", ()),
    ("UPDATE keys SET unsettled = 1 WHERE key_id > 'f7'", ()),
    ("UPDATE keys SET head_domain_key = ? WHERE key_id > '4' AND key_id < 'c'", (NEW,)),
    (
        """INSERT INTO keys_left_behind
        SELECT CAST(? AS BLOB), key_id, head_hash FROM keys WHERE key_id > '4' AND key_id < 'c'""",
        (OLD,),
    ),
)
"""What keys have besides their records. A rotation left half of them behind."""

Values: TypeAlias = tuple[str | int | bytes, ...]
STATEMENTS: dict[str, tuple[str, Callable[[str], Values]]] = {
    "read a key": (key_reader.SELECT_KEY_RECORD, lambda place: (place,) * 3),
    "find an alias": (key_reader.SELECT_ALIAS_TARGET, lambda place: (ACCOUNTS[0], REGION, f"alias/{place}")),
    "read several keys": (key_reader.build_records_query(8, 0), lambda place: (place,) * 8),
    "read keys by ID and by alias": (
        key_reader.build_records_query(4, 4),
        lambda place: (ACCOUNTS[0], REGION, f"alias/{place}") * 4 + (place,) * 4,
    ),
    "record uses": (
        key_writer.build_last_use_update_sql(8, may_change_indexes=False),
        lambda place: (b"head", bytes(32), NEW, 0, place, ACCOUNTS[0], REGION, bytes(32)) * 8,
    ),
    "record uses during a rotation": (
        key_writer.build_last_use_update_sql(8, may_change_indexes=True),
        lambda place: (b"head", bytes(32), NEW, 0, place, ACCOUNTS[0], REGION, bytes(32)) * 8,
    ),
    "count keys": (key_reader.COUNT_KEYS_SQL, lambda _: ()),
    "list keys": (key_reader.SELECT_KEYS_PAGE, lambda place: (ACCOUNTS[0], REGION, place, PAGE_SIZE)),
    "search policies": (key_reader.SELECT_ACCESS_RULES_PAGE, lambda place: (place, PAGE_SIZE)),
    "search keys with policies": (
        key_reader.SELECT_ALIASES_TAGS_AND_POLICIES_PAGE,
        lambda place: (ACCOUNTS[0], REGION, place, PAGE_SIZE),
    ),
    "search keys": (key_reader.SELECT_ALIASES_AND_TAGS_PAGE, lambda place: (ACCOUNTS[0], REGION, place, PAGE_SIZE)),
    "list aliases": (key_reader.SELECT_ALIASES_PAGE, lambda place: (ACCOUNTS[0], REGION, f"alias/{place}", PAGE_SIZE)),
    "list aliases after the last": (
        key_reader.SELECT_ALIASES_PAGE,
        lambda _: (ACCOUNTS[0], REGION, "alias/z", PAGE_SIZE),
    ),
    "list KMIP objects": (
        key_reader.SELECT_KMIP_OBJECTS_PAGE,
        lambda place: (ACCOUNTS[0], REGION, f"kmip/nas/object/{place}", "kmip/nas/object/~", PAGE_SIZE),
    ),
    "list retirable grants": (
        key_reader.SELECT_RETIRABLE_GRANTS_PAGE,
        lambda place: (REGION, "somebody", place, PAGE_SIZE),
    ),
    "sweep": (key_reader.SELECT_METADATA_PAGE, lambda place: (place, PAGE_SIZE)),
    "find pending replication": (key_reader.SELECT_KEYS_AWAITING_REPLICATION, lambda place: (place, PAGE_SIZE)),
    "list keys to rewrap": (
        rewrapping.SELECT_KEYS_PAGE,
        lambda place: (OLD, place, PAGE_SIZE, OLD, place, PAGE_SIZE, PAGE_SIZE),
    ),
    "count keys to rewrap": (
        rewrapping.COUNT_KEYS_TO_REWRAP_SQL,
        lambda place: (OLD, place, PAGE_SIZE, OLD, place, PAGE_SIZE, PAGE_SIZE),
    ),
    "count keys left behind": (rewrapping.COUNT_KEYS_SKIPPED_BY_REWRAP_SQL, lambda place: (OLD, place, PAGE_SIZE)),
    "store rewrapped metadata": (
        rewrapping.build_metadata_update_sql(2),
        lambda place: (b"head", bytes(32), NEW, place, ACCOUNTS[0], REGION, bytes(32)) * 2,
    ),
    "find rewrapped metadata": (
        rewrapping.build_query_for_keys_by_metadata_hash(2),
        lambda place: (place, bytes(32)) * 2,
    ),
    "store rewrapped tokens": (
        rewrapping.build_key_token_update_sql(2),
        lambda place: (NEW, b"token", place, 1, b"token") * 2,
    ),
    "add a key": (
        key_writer.INSERT_KEY_SQL,
        lambda place: (f"{place}-new", ACCOUNTS[0], REGION, b"head", bytes(32), NEW, 0),
    ),
    "count a new key": (key_writer.INCREMENT_KEY_COUNT_SQL, lambda _: (ACCOUNTS[0], REGION, 2 * KEY_COUNT)),
    "change a key": (
        key_writer.UPDATE_KEY_METADATA_SQL,
        lambda place: (b"head", bytes(32), NEW, 0, place, ACCOUNTS[0], REGION, bytes(32)),
    ),
    "find retiring principals": (key_writer.SELECT_RETIRING_PRINCIPALS, lambda place: (place,)),
    "remove a retiring principal": (key_writer.DELETE_RETIRING_PRINCIPAL, lambda place: (REGION, "somebody", place)),
}
"""Each statement, and its values for a place."""


@pytest.fixture(scope="module", params=ENGINES)
def repository(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> str:
    """A repository with many keys, on each engine in turn."""
    if request.param == "sqlite":
        name = str(tmp_path_factory.mktemp("many") / "repository.sqlite")
        asyncio.run(upgrade(name))
    else:
        server: PostgresqlServer = request.getfixturevalue("shared_server")
        name = server.format_url(server.create_database())
    asyncio.run(_add_originals(name))
    seed(name, KEY_COUNT)
    asyncio.run(_add_more(name))
    if is_postgresql_url(name):
        asyncio.run(_analyze(name))
    return name


async def _add_originals(repository: str) -> None:
    async with open_database_context(repository) as database:
        for domain_key in (OLD, NEW):
            await SqlWriteFenceForDomainKeys(database).allow_writes(domain_key, 1)
        token = KeyTokenChange(1, OLD, b"token")
        originals = [
            KeyChange(KeyId(f"{place}"), account, REGION, b"", b"head", OLD, (token,), {POLICY_ATTACHMENT: b"{}"})
            for place, account in enumerate(ACCOUNTS)
        ]
        await SqlKeyWriter(database).apply(KeyTransaction(tuple(originals)))


async def _add_more(repository: str) -> None:
    async def work(transaction: Transaction) -> None:
        for statement, values in ADDITIONS:
            await transaction.execute(statement, values)

    async with open_database_context(repository) as database:
        await database.write(work)


async def _analyze(url: str) -> None:
    """Do what PostgreSQL itself does within a minute."""
    connection = await connect(url)
    await connection.execute("ANALYZE")
    await connection.close()


def measure_statement_cost(repository: str, statement: str, values: Values) -> int:
    """Run a statement, undo it, and return how many rows it passed; on SQLite, how many instructions it took."""
    if is_postgresql_url(repository):
        return asyncio.run(_count_postgresql_rows(repository, statement, values))
    steps = 0

    def count() -> int:
        nonlocal steps
        steps += 1
        return 0

    with closing(connect_to_write(Path(repository))) as connection:
        connection.execute("BEGIN")
        connection.set_progress_handler(count, 1)
        connection.execute(statement, values).fetchall()
    return steps


async def _count_postgresql_rows(url: str, statement: str, values: Values) -> int:
    connection = await connect(url)
    try:
        await connection.execute("BEGIN")
        explained = f"EXPLAIN (ANALYZE, TIMING OFF, FORMAT JSON) {translate_statement(statement)}"
        (plan,) = json.loads(await connection.fetchval(explained, *values))
        return _count_plan_rows(plan["Plan"])
    finally:
        await connection.close()


def _count_plan_rows(node: dict[str, Any]) -> int:
    """Return how many rows a step of a plan returned or removed, with all steps that it needs."""
    rows = sum(value for name, value in node.items() if name == "Actual Rows" or name.startswith("Rows Removed"))
    return rows * node["Actual Loops"] + sum(map(_count_plan_rows, node.get("Plans", ())))


@pytest.mark.parametrize("name", STATEMENTS)
def test_a_statement_scans_only_the_rows_that_it_needs(repository: str, name: str) -> None:
    """A plan that scans or sorts a table or an index, or skips earlier pages, would pass each key at least once."""
    statement, values = STATEMENTS[name]
    assert (
        max(measure_statement_cost(repository, statement, values(place)) for place in PAGE_START_KEY_IDS)
        < KEY_COUNT / 4
    )


async def _add_keys_without_statistics(url: str) -> None:
    connection = await connect(url)
    await connection.execute(
        """INSERT INTO keys SELECT 'copy ' || number, account, region, head, head_hash, head_domain_key
        FROM keys, generate_series(1, $1) AS number WHERE key_id = '0'""",
        KEY_COUNT,
    )
    await connection.execute("INSERT INTO key_tokens SELECT key_id, 2, head_domain_key, head FROM keys")
    await connection.close()


@pytest.mark.slow
def test_postgresql_reads_a_batch_of_records_by_index_before_it_has_statistics(shared_server: PostgresqlServer) -> None:
    """As after a bulk import."""
    url = shared_server.format_url(shared_server.create_database())
    asyncio.run(_add_originals(url))
    asyncio.run(_add_keys_without_statistics(url))
    statement = key_reader.build_records_query(MAX_ITEMS_PER_BATCH, 0)
    key_ids = tuple(f"{number:02x}" for number in range(MAX_ITEMS_PER_BATCH))
    assert measure_statement_cost(url, statement, key_ids) < KEY_COUNT / 4
