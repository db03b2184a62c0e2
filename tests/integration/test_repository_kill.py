"""Killing a process that writes to the repository loses no acknowledged change."""

import asyncio
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from keystead.core.keys.record import KeyRecord
from keystead.identifiers import KeyId
from keystead.persistence.engines.sqlite import SqliteDatabase, connect_to_read, upgrade
from keystead.persistence.keys.key_reader import SqlKeyReader
from tests.effort import choose_repetitions

WRITER = Path(__file__).with_name("acknowledging_writer.py")
ROUND_COUNT = choose_repetitions(5, 100)
EXPECTED_RECORDS = {
    "first": KeyRecord(b"first", {1: b"first"}, {}),
    "second": KeyRecord(b"second", {1: b"first", 2: b"second"}, {}),
}


def run_writer_until_killed(path: Path, round_number: int, lines: int) -> list[str]:
    """Run a writer, kill it after this many lines, and return every complete line."""
    arguments = [sys.executable, str(WRITER), str(path), str(round_number << 64)]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        heard = [process.stdout.readline() for _ in range(lines)]
        process.kill()
        heard += process.stdout.readlines()
    return [line for line in heard if line.endswith("\n")]


@pytest.mark.slow
def test_no_acknowledged_change_is_lost(tmp_path: Path) -> None:
    """Over many rounds on the same file. No key is partially written."""
    path = tmp_path / "repository.sqlite"
    upgrade(path)
    dice = Random(1)
    last: dict[str, str] = {}
    for round_number in range(ROUND_COUNT):
        for line in run_writer_until_killed(path, round_number, dice.randint(1, 3000)):
            key_id, state = line.split()
            last[key_id] = state

    async def check() -> None:
        reader = SqlKeyReader(SqliteDatabase(path))
        for key_id, state in last.items():
            record = await reader.get_record(KeyId(key_id))
            # The write after the last acknowledged one may have succeeded too.
            assert record == EXPECTED_RECORDS[state] or (state, record) == ("first", EXPECTED_RECORDS["second"])

    assert len(last) > ROUND_COUNT
    asyncio.run(check())
    assert connect_to_read(path).execute("PRAGMA integrity_check").fetchall() == [("ok",)]
