"""Commits that wait for real standbys, and what ``keystead status`` says about those that confirm them."""

import asyncio

import pytest

from keystead.admin.common.finding import Severity
from keystead.admin.iam.principals import translate_store_errors
from keystead.admin.status import facts, next_steps
from keystead.errors import OperatorError, RepositoryUnavailable
from keystead.persistence.engines import postgresql
from keystead.persistence.engines.engine import open_database_context, upgrade
from tests.acceptance.probes import wait_until
from tests.postgresql import running_server

pytestmark = pytest.mark.slow

WAITING_SESSIONS = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'keystead'"
SELECT_REPORTED_POSITION = "SELECT flush_lsn FROM pg_stat_replication WHERE application_name = 'west'"
PATIENT_SECONDS = 60


@pytest.fixture
def primary():
    """A server whose superuser never waits for a standby. The user ``service`` does, and lacks ``pg_monitor``."""
    with running_server() as server:
        server.stop("fast")
        server.start("wal_level=logical")
        server.query("ALTER ROLE keystead SET synchronous_commit = local; CREATE USER service")
        asyncio.run(upgrade(server.format_url()))
        server.query("CREATE TABLE changes (); GRANT ALL ON changes, writers TO service")
        yield server


def format_url(server):
    return server.format_url().replace("keystead@", "service@")


def name_standbys(server, setting):
    server.query(f"ALTER SYSTEM SET synchronous_standby_names = '{setting}'")
    server.query("SELECT pg_reload_conf()")
    wait_until(lambda: server.query("SHOW synchronous_standby_names") == setting)


def wait_for_receivers(server, count):
    query = "SELECT count(write_lsn) FROM pg_stat_replication WHERE state = 'streaming'"
    wait_until(lambda: server.query(query) == str(count))


def list_waiting_sessions(server):
    return server.query(f"SELECT pid {WAITING_SESSIONS}").split()


def find_risks(server):
    async def check():
        async with open_database_context(format_url(server)) as database:
            return await facts._check_replication(format_url(server), database)  # noqa: SLF001

    return {finding.code: finding for finding in asyncio.run(check())}


def follow_advice(server, finding):
    server.query(finding.next_step.partition("run in PostgreSQL: ")[2].partition(";")[0])


async def write_change(database):
    return await database.write(lambda transaction: transaction.execute("INSERT INTO changes DEFAULT VALUES"))


def test_no_session_is_added_to_a_commit_that_waits_and_none_is_ended(primary, monkeypatch):
    async def script(east):
        async with open_database_context(url) as one, open_database_context(url) as other:
            await write_change(one)
            east.stop("fast")
            monkeypatch.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 0.1)
            with pytest.raises(RepositoryUnavailable):
                await write_change(one)
            (waiting,) = list_waiting_sessions(primary)
            position = primary.query(SELECT_REPORTED_POSITION)
            for database in (one, other):
                attempts = (write_change(database), write_change(database), database.fetch_durable_rows("SELECT 1"))
                for outcome in await asyncio.gather(*attempts, return_exceptions=True):
                    assert "waits for a synchronous standby" in str(outcome)
            assert list_waiting_sessions(primary) == [waiting]
            # The other standby has something to reply to, without which it would release no commit.
            wait_until(lambda: primary.query(SELECT_REPORTED_POSITION) != position)
            monkeypatch.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", PATIENT_SECONDS)
            assert tuple((await one.fetch("SELECT count(*) FROM changes"))[0]) == (1,)
            async with open_database_context(primary.format_url()) as unreplicated:
                assert tuple((await unreplicated.write(lambda writer: writer.fetch("SHOW lock_timeout")))[0]) != ("0",)
            name_standbys(primary, "west")
            await write_change(one)
            assert primary.query("SELECT count(*) FROM changes") == "3"

    url = format_url(primary)
    with primary.run_standby(name="east") as east, primary.run_standby(name="west"):
        name_standbys(primary, "east")
        asyncio.run(script(east))


def test_a_commit_whose_wait_is_cancelled_succeeds_only_once_the_standby_has_it(primary, monkeypatch):
    monkeypatch.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", PATIENT_SECONDS)
    monkeypatch.setattr(postgresql, "STATEMENT_TIMEOUT_SECONDS", PATIENT_SECONDS)

    async def script():
        async with open_database_context(format_url(primary)) as database:
            write = asyncio.ensure_future(write_change(database))
            cancelled = set()
            for _ in ("the commit", "the question whether it was committed", "that question again"):
                await asyncio.to_thread(
                    wait_until, lambda: write.done() or {*list_waiting_sessions(primary)} - cancelled
                )
                assert not write.done()
                (session,) = {*list_waiting_sessions(primary)} - cancelled
                primary.query(f"SELECT pg_cancel_backend({session})")
                cancelled.add(session)
            standby.start("fsync=off")
            await write

    with primary.run_standby() as standby:
        name_standbys(primary, "standby")
        wait_until(lambda: primary.query("SELECT sync_state FROM pg_stat_replication") == "sync")
        standby.stop("fast")
        asyncio.run(script())
    assert primary.query("SELECT count(*) FROM changes") == "1"


def test_status_names_a_standby_that_is_stopped_or_silent(primary):
    async def write_in_vain():
        async with open_database_context(format_url(primary)) as database:
            write = asyncio.ensure_future(write_change(database))
            await asyncio.to_thread(wait_until, lambda: list_waiting_sessions(primary))
            write.cancel()

    with primary.run_standby() as standby:
        wait_for_receivers(primary, 1)
        name_standbys(primary, "ANY 1 (Standby)")
        follow_advice(primary, find_risks(primary)["database-standbys-not-checked"])
        assert find_risks(primary) == {}
        with standby.freeze():
            asyncio.run(write_in_vain())
            wait_until(lambda: find_risks(primary))
            assert find_risks(primary)["database-standby-awaited"].what.endswith("standby standby")
    wait_for_receivers(primary, 0)
    assert find_risks(primary)["database-standby-awaited"].what.endswith("standby standby")


def test_status_reports_what_confirms_commits_but_cannot_become_the_primary(primary, tmp_path):
    def judge(setting):
        name_standbys(primary, setting)
        return {code: finding.severity for code, finding in find_risks(primary).items()}

    primary.query("GRANT pg_monitor TO service")
    with primary.run_standby():
        wait_for_receivers(primary, 1)
        assert judge("ANY 1 (*)") == {"database-standby-names-loose": Severity.NOTE}
        with primary.run_subscriber(primary.create_database()), primary.run_wal_archiver(tmp_path):
            wait_for_receivers(primary, 3)
            for setting in ("ANY 1 (*)", "standby, REPORTS", "FIRST 1 (standby, barman_receive_wal)"):
                assert judge(setting) == {"database-false-standby": Severity.WARNING}
            assert judge("ANY 2 (standby, reports)") == {"database-standby-names-loose": Severity.NOTE}
            assert judge("ANY 1 (standby)") == {}
        wait_for_receivers(primary, 1)
        primary.query("REVOKE pg_monitor FROM service")
        assert judge("standby, reports")["database-false-standby"] is Severity.WARNING


def test_status_reports_commits_that_return_early(primary):
    name_standbys(primary, "standby")
    for mode in ("off", "local", "remote_write"):
        primary.query(f"ALTER ROLE service IN DATABASE postgres SET synchronous_commit = {mode}")
        follow_advice(primary, find_risks(primary)["database-commits-early"])
        assert "database-commits-early" not in find_risks(primary)


def test_status_reports_a_server_that_does_not_wait_for_its_disk(primary):
    primary.query("ALTER SYSTEM SET fsync = off")
    name_standbys(primary, "walproposer")
    assert "database-fsync-off" not in find_risks(primary)
    name_standbys(primary, "")
    finding = find_risks(primary)["database-fsync-off"]
    assert finding.severity is Severity.WARNING
    for statement in finding.next_step.partition("run in PostgreSQL: ")[2].split(";")[:2]:
        primary.query(statement)
    wait_until(lambda: not find_risks(primary))


def test_status_notes_a_server_that_cannot_repair_partly_written_pages(primary):
    primary.query("ALTER SYSTEM SET full_page_writes = off")
    name_standbys(primary, "")
    finding = find_risks(primary)["database-full-page-writes-off"]
    assert finding.severity is Severity.NOTE
    for statement in finding.next_step.partition("run in PostgreSQL: ")[2].split(";"):
        primary.query(statement)
    wait_until(lambda: not find_risks(primary))


def test_the_defaults_of_the_database_user_change_neither_isolation_nor_literals(primary):
    async def write_and_read_isolation():
        async with open_database_context(format_url(primary)) as database:
            await write_change(database)
            return (await database.fetch("SHOW transaction_isolation"))[0][0]

    primary.query("ALTER ROLE service SET default_transaction_isolation = serializable")
    primary.query("ALTER ROLE service SET standard_conforming_strings = off")
    assert asyncio.run(write_and_read_isolation()) == "read committed"
    assert primary.query("SELECT DISTINCT length(name) FROM writers") == "16"


def test_a_server_that_hides_its_sessions_or_has_no_connections_left(primary):
    async def write():
        async with open_database_context(format_url(primary)) as database:
            await write_change(database)

    primary.query("REVOKE ALL ON pg_stat_activity FROM PUBLIC")
    asyncio.run(write())
    assert list(find_risks(primary)) == ["database-standbys-not-checked"]
    primary.query("ALTER ROLE service CONNECTION LIMIT 0")
    with pytest.raises(RepositoryUnavailable) as refusal:
        asyncio.run(postgresql.connect(format_url(primary)))
    assert next_steps.describe_database_problem(refusal.value).next_step.startswith("its connections are used up")


def test_a_change_of_users_that_waits_for_a_standby_points_to_status():
    with pytest.raises(OperatorError) as failure, translate_store_errors():
        raise postgresql.to_unavailable_error(postgresql.CommitsWaitForStandbyError())
    assert "keystead status" in failure.value.next_step


def test_an_asynchronous_standby_fails_the_check_but_an_archiver_does_not(primary, tmp_path):
    with primary.run_wal_archiver(tmp_path):
        wait_for_receivers(primary, 1)
        follow_advice(primary, find_risks(primary)["database-standbys-asynchronous"])
        assert "database-standbys-asynchronous" not in find_risks(primary)
        with primary.run_standby(name="east"):
            wait_for_receivers(primary, 2)
            assert find_risks(primary)["database-standbys-asynchronous"].severity is Severity.WARNING
            name_standbys(primary, "east")
            assert "database-standbys-asynchronous" not in find_risks(primary)
