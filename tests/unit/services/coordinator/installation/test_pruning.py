"""The coordinator prunes a real database, starts again from what is left, and takes modules across the gaps."""

import asyncio

import pytest

from keystead import errors
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.installation import DomainVersionReference
from keystead.core.protocols.module_session import messages
from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles
from keystead.persistence.domain.domain_tokens import SqlTokenRepository
from keystead.persistence.engines.engine import open_database_context, upgrade
from keystead.persistence.keys.key_writer import SqlWriteFenceForDomainKeys
from keystead.services.coordinator.installation.coordinator import Coordinator
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.services.coordinator.installation.pruning import HistoryPruner
from keystead.services.coordinator.installation.rebuilding import rebuild_repository
from tests.simulators.bounded_domain import BoundedDomain, copy_host, make_disk

KEPT_VERSIONS = [1, 2, 9, 10, 15, 16, 17, 18, 19]


@pytest.fixture(scope="module")
def domain():
    """Version 10 removes a module that has not installed version 9."""
    domain = BoundedDomain().rotate(2)
    domain.removed = copy_host(domain.hosts[1])
    domain.change(AddDomainKey())
    domain.remove(domain.hosts[1])
    return domain.rotate(3)


class Host:
    def __init__(self, domain, database, version):
        self.domain = domain
        self.database = database
        self.repository = SqlTokenRepository(database)
        self.disk, self.archive = make_disk(), make_disk()
        for published in range(version + 1):
            domain.publish(self.disk, published)

    async def start(self):
        files, fence, clock = DomainTokenFiles(self.disk), SqlWriteFenceForDomainKeys(self.database), self.domain.clock
        self.ledger, scratch = (DomainTokenChain(self.domain.genesis, self.domain.state.domain_id) for _ in range(2))
        await rebuild_repository(scratch, files, self.repository, fence, clock, self.report)
        coordinator = Coordinator(self.ledger, self.repository, fence, files, clock, self.report)
        await coordinator.resume_token_installation()
        self.prune = HistoryPruner(coordinator, self.repository, self.disk, DomainTokenFiles(self.archive)).prune

    def report(self, event, **fields):
        assert event != "documents_refused", fields

    def check_modules_catch_up(self):
        for host in (self.domain.make_host(), copy_host(self.domain.removed)):
            while (installed := host.module.membership.installed_domain).hash != self.domain.hash:
                position = DomainVersionReference(installed.state.version, installed.hash)
                response = host.call(self.ledger.choose_next_message_for_module(host.member.id, position))
                assert isinstance(response, messages.DomainTokenInstalledResponse), response


@pytest.fixture
def run(domain, tmp_path):
    async def start_and_run(scenario, version):
        await upgrade(str(tmp_path / "keys.db"))
        async with open_database_context(str(tmp_path / "keys.db")) as database:
            host = Host(domain, database, version)
            await host.start()
            await scenario(host)

    return lambda scenario, version=domain.state.version: asyncio.run(start_and_run(scenario, version))


def test_pruned_tokens_move_to_the_archive_and_modules_do_without_them(domain, run):
    async def scenario(host):
        everything = host.disk.snapshot()
        await host.prune()
        assert await host.repository.list_versions() == KEPT_VERSIONS
        assert [entry.position.version for entry in host.ledger.entries] == [1, 2, 10, 16, 17, 18, 19]
        assert host.disk.snapshot() == domain.disk.snapshot()
        assert host.disk.snapshot() | host.archive.snapshot() == everything
        host.check_modules_catch_up()
        host.disk = make_disk({"genesis": domain.genesis})
        await host.start()
        assert DomainDirectory(host.disk, domain.state.domain_id).hash == domain.hash
        host.check_modules_catch_up()

    run(scenario)


def test_nothing_is_deleted_unless_it_is_archived(run):
    async def scenario(host):
        host.archive.writes_until_full = 5
        with pytest.raises(OSError, match="full"):
            await host.prune()
        assert (
            len(await host.repository.list_versions()) == len(DomainTokenFiles(host.disk).list_versions_after(0)) == 19
        )

    run(scenario)


def test_a_coordinator_starts_at_every_point_of_an_interrupted_pruning(domain, run):
    async def scenario(host):
        for version in sorted(set(range(1, 19)) - set(KEPT_VERSIONS)):
            await host.repository.delete_version(version)
            await host.start()
            assert host.ledger.installed[1].hash == domain.hash

    run(scenario)


@pytest.mark.parametrize("version", [0, 5, 8, 9, 14])
def test_a_rolled_back_database_is_rebuilt_across_gaps(domain, run, version):
    async def scenario(host):
        DomainTokenFiles(host.disk).write_pending_domain_token(domain.tokens[version])
        await host.start()
        host.disk = make_disk(domain.disk.snapshot())
        await host.start()
        await host.prune()
        assert await host.repository.list_versions() == KEPT_VERSIONS
        assert len(await host.database.fetch("SELECT id FROM domain_keys")) == len(domain.state.all_domain_keys)
        host.check_modules_catch_up()

    run(scenario, version)


def test_a_base_with_only_some_of_its_promises_is_skipped_to(domain, run):
    async def scenario(host):
        DomainTokenFiles(host.disk).write_pending_domain_token(domain.tokens[3])
        await host.start()
        member, promise = domain.hosts[0].member.id, domain.promised[3][0]
        await host.repository.save_promise_to_install_token(hash_token(domain.tokens[3]), member, promise)
        host.disk.write("base-00000004", domain.tokens[3])
        domain.publish(host.disk, 5)
        await host.start()
        position = DomainVersionReference(3, hash_token(domain.tokens[2]))
        assert isinstance(host.ledger.choose_next_message_for_module(bytes(16), position), messages.SkipToCheckpoint)

    run(scenario, 3)


def test_the_ledger_has_the_size_of_the_domain_directory(domain, run):
    async def scenario(host):
        await host.prune()
        files = [file for name, file in host.disk.snapshot().items() if name != "genesis"]
        assert host.ledger.measure_history().total_bytes == sum(map(len, files))

    run(scenario)


def test_a_gap_in_the_database_is_not_the_end_of_the_history(run):
    async def scenario(host):
        await host.repository.delete_version(18)
        with pytest.raises(errors.WrongVersion, match="version 19 cannot be reached from 17"):
            await host.start()

    run(scenario)


def test_a_gap_in_the_database_cannot_hide_a_removal(run):
    async def scenario(host):
        await host.repository.delete_version(10)
        with pytest.raises(errors.StateMismatch, match="missing after version 9"):
            await host.start()

    run(scenario)
