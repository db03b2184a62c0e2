"""What a coordinator concludes from the versions of the domain in the database."""

import asyncio
from types import SimpleNamespace

from keystead.core.domain.change_request import RemoveOperator
from keystead.core.domain.installation import DomainVersionReference, TokenInstallationStage
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.domain.domain_tokens import UPSERT_SUBMITTED_TOKEN_SQL
from keystead.persistence.engines import engine
from keystead.services.coordinator import domain_rollback
from tests.simulators.modules import ModuleDomain
from tests.unit.persistence.domain.genesis_disk import make_disk_with_genesis


def run_on_database(folder, script):
    async def main():
        await engine.upgrade(str(folder / "repository.sqlite"))
        async with engine.open_database_context(str(folder / "repository.sqlite")) as database:
            await script(database)

    asyncio.run(main())


async def store_installed(database, version, token):
    values = (token[-32:], version, bytes([version]), token, b"", 1, 0, TokenInstallationStage.INSTALLED)
    await database.write(lambda transaction: transaction.execute(UPSERT_SUBMITTED_TOKEN_SQL, values))


def test_a_removed_host_learns_of_its_removal_from_the_database(tmp_path):
    domain = ModuleDomain().install_domain_key()
    operator = domain.operators["voucher"].id
    documents = DomainDirectory(make_disk_with_genesis(domain), domain.state.domain_id)

    async def script(database):
        assert await domain_rollback.is_operator_in_domain(operator, documents, database)
        domain.change(RemoveOperator(operator))
        await store_installed(database, domain.state.version, domain.tokens[-1])
        assert not await domain_rollback.is_operator_in_domain(operator, documents, database)

    run_on_database(tmp_path, script)


def test_the_leader_notices_a_version_that_the_database_has_lost(tmp_path, monkeypatch):
    monkeypatch.setattr(domain_rollback, "POLL_INTERVAL_SECONDS", 0)
    ledger = SimpleNamespace(installed=(None, DomainVersionReference(1, bytes(32))))

    async def script(database):
        await store_installed(database, 1, b"token")
        waiting = asyncio.create_task(domain_rollback.watch_for_database_rollback(ledger, database))
        for _ in range(10):
            await asyncio.sleep(0)
        assert not waiting.done()
        await database.write(lambda transaction: transaction.execute("DELETE FROM domain_tokens"))
        await waiting

    run_on_database(tmp_path, script)
