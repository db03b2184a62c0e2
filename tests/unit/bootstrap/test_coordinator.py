"""A coordinator that cannot start says why, and what to do next."""

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from keystead.bootstrap import coordinator as entry_point
from keystead.bootstrap.coordinator import _is_operator_of_domain, _run_as_leader, serve
from keystead.bootstrap.runtime.process import ServiceLog
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.installation import DomainVersionReference, SubmissionDecision, TokenSubmission
from keystead.core.domain.quorum import QuorumRules
from keystead.errors import DropDenied, InstallationDenied, OperatorError
from keystead.host.config.schema import CoordinatorConfiguration
from keystead.host.config.toml_io import dump
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import OperatorId
from keystead.persistence.domain import domain_tokens
from keystead.persistence.domain.domain_tokens import SqlTokenRepository
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.engines.sqlite import connect_to_read, upgrade
from keystead.persistence.locking.lease import LeaseGuardedDatabase
from keystead.services.coordinator.installation.ledger import DomainTokenChain, DomainTokenInstallation
from keystead.transport.unix import UnixNetwork
from tests.simulators.modules import ModuleDomain
from tests.simulators.parties import Parties, Person, make_person, make_quorum_rule

ADA = make_person("ada")
PARTIES = Parties([ADA], ["module-1"], QuorumRules(make_quorum_rule(1, ADA)))


def write_coordinator_configuration(folder: Path, domain: str) -> Path:
    """Return the configuration of a coordinator in this folder."""
    (folder / "domain").mkdir()
    configuration = CoordinatorConfiguration(
        listen=f"unix:{folder}/c.sock",
        operator_key=str(folder / "none"),
        domain_directory=str(folder / "domain"),
        domain=domain,
        modules=[],
        repository=str(folder / "repository.sqlite"),
    )
    (folder / "coordinator.toml").write_text(dump(configuration))
    return folder / "coordinator.toml"


def test_startup_fails_without_a_genesis(tmp_path: Path) -> None:
    """Without a genesis the domain cannot be verified."""
    with pytest.raises(OperatorError, match="no genesis"):
        serve(write_coordinator_configuration(tmp_path, PARTIES.state.domain.hex()))


@pytest.mark.parametrize("domain", ["00" * 32, "no hexadecimal number"])
def test_startup_fails_with_the_genesis_of_another_domain(tmp_path: Path, domain: str) -> None:
    """The configured id decides."""
    config = write_coordinator_configuration(tmp_path, domain)
    (tmp_path / "domain" / "genesis").write_bytes(PARTIES.genesis)
    with pytest.raises(OperatorError, match="cannot verify domain"):
        serve(config)


@pytest.mark.slow
def test_a_damaged_repository_is_a_permanent_startup_error(tmp_path: Path) -> None:
    """The error is permanent, unlike that of a locked repository."""
    config = write_coordinator_configuration(tmp_path, PARTIES.state.domain.hex())
    repository = tmp_path / "repository.sqlite"
    upgrade(repository)
    with closing(sqlite3.connect(repository)) as other:
        other.execute("BEGIN IMMEDIATE")
        with pytest.raises(OperatorError, match="SQLITE_BUSY") as held:
            serve(config)
    repository.write_bytes(b"no database" * 100)
    with pytest.raises(OperatorError, match="SQLITE_NOTADB") as damaged:
        serve(config)
    assert (held.value.is_transient, damaged.value.is_transient) == (True, False)


def test_startup_fails_if_a_stored_token_does_not_follow_the_genesis(tmp_path: Path) -> None:
    """Tokens in the repository are verified again, and one that does not continue the genesis is refused."""
    config = write_coordinator_configuration(tmp_path, PARTIES.state.domain.hex())
    (tmp_path / "domain" / "genesis").write_bytes(PARTIES.genesis)
    forged = TokenSubmission(
        token=b"forged",
        position=DomainVersionReference(1, bytes(32)),
        predecessor=PARTIES.hash,
        submitter=OperatorId(bytes(16)),
        decision=SubmissionDecision.ACCEPTED,
        decided=0,
    )
    upgrade(tmp_path / "repository.sqlite")
    _save_submission(tmp_path / "repository.sqlite", forged)
    with pytest.raises(OperatorError, match="version history in the database failed verification"):
        serve(config)


def test_the_repository_is_brought_up_to_date_first(tmp_path: Path) -> None:
    """Front ends can read the repository even if the coordinator then fails."""
    with pytest.raises(OperatorError, match="no genesis"):
        serve(write_coordinator_configuration(tmp_path, PARTIES.state.domain.hex()))
    upgrade(tmp_path / "newest.sqlite")
    assert _read_schema(tmp_path / "repository.sqlite") == _read_schema(tmp_path / "newest.sqlite")


def test_startup_fails_with_an_unwritable_repository(tmp_path: Path) -> None:
    """A PostgreSQL server that is still starting causes the same error, and needs no restore."""
    (tmp_path / "repository.sqlite").mkdir()
    with pytest.raises(OperatorError, match=r"cannot write the repository .*repository\.sqlite.*only if it is damaged"):
        serve(write_coordinator_configuration(tmp_path, PARTIES.state.domain.hex()))


def _read_schema(path: Path) -> list[tuple[str, ...]]:
    with closing(connect_to_read(path)) as connection:
        return connection.execute("SELECT name, sql FROM sqlite_schema ORDER BY name").fetchall()


def _save_submission(path: Path, submission: TokenSubmission) -> None:
    asyncio.run(_save_submission_async(path, submission))


async def _save_submission_async(path: Path, submission: TokenSubmission) -> None:
    async with open_database_context(str(path)) as database:
        await SqlTokenRepository(database).save_submitted_domain_token(submission)


def run_with_database(folder: Path, operator: Person, scenario) -> None:
    path = write_coordinator_configuration(folder, PARTIES.state.domain.hex())
    configuration = msgspec.toml.decode(path.read_bytes(), type=CoordinatorConfiguration)
    (folder / "domain" / "genesis").write_bytes(PARTIES.genesis)
    Path(configuration.operator_key).write_bytes(operator.key.dump())
    upgrade(Path(configuration.repository))

    async def main() -> None:
        async with open_database_context(configuration.repository) as database:
            await scenario(configuration, database)

    asyncio.run(main())


def test_a_coordinator_knows_that_the_domain_does_not_list_it(tmp_path: Path) -> None:
    async def scenario(configuration, database) -> None:
        assert not await _is_operator_of_domain(configuration, database)

    run_with_database(tmp_path, make_person("removed"), scenario)


@pytest.mark.parametrize("error", [InstallationDenied, DropDenied])
def test_the_leader_asks_the_journal_and_the_rotation_before_it_installs(tmp_path: Path, monkeypatch, error) -> None:
    coordinators = []

    def stop_before_serving(_configuration, coordinator, *_) -> None:
        coordinators.append(coordinator)
        raise InterruptedError

    class Journal:
        async def reject_change_if_data_was_lost(self, _change) -> None:
            if error is InstallationDenied:
                raise InstallationDenied("changes are missing")

    async def scenario(configuration, database) -> None:
        log = ServiceLog("coordinator", HostClock())
        with pytest.RaisesGroup(InterruptedError):
            await _run_as_leader(None, configuration, database, UnixNetwork(), None, log, None, Journal(), None, None)
        parties = PARTIES.copy()
        with_key = parties.verify_successor(
            parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA)
        )
        without_key = SimpleNamespace(state=parties.state, request=with_key.request)
        with pytest.raises(error):
            await coordinators[0].check_installable(
                DomainTokenInstallation(predecessor=with_key.state, successor=without_key)
            )

    monkeypatch.setattr(entry_point, "_LeaderComponents", stop_before_serving)
    run_with_database(tmp_path, ADA, scenario)


def test_a_new_leader_can_renew_its_lease_after_each_token_that_it_verifies(tmp_path: Path, monkeypatch) -> None:
    domain = ModuleDomain().install_domain_key()
    config = write_coordinator_configuration(tmp_path, domain.state.domain.hex())
    (tmp_path / "none").write_bytes(ADA.key.dump())
    verified, renewed_after, verify = [], set(), DomainTokenChain.verify

    def record_verification(chain, token, now):
        verified.append(token)
        return verify(chain, token, now)

    async def renew_whenever_possible(_lease) -> None:
        while True:
            renewed_after.add(len(verified))
            await asyncio.sleep(0)

    def stop_before_serving(_configuration, coordinator, *_) -> None:
        assert coordinator.ledger.newest[0] == domain.state
        raise InterruptedError

    monkeypatch.setattr(domain_tokens, "_TOKENS_PER_TRANSACTION", 2)
    monkeypatch.setattr(DomainTokenChain, "verify", record_verification)
    monkeypatch.setattr(LeaseGuardedDatabase, "keep_renewing_lease", renew_whenever_possible)
    monkeypatch.setattr(entry_point, "build_rotation_components", stop_before_serving)
    for _ in range(2):  # at the second start, the database lacks only the newest token
        domain.change(AddDomainKey())
        for version in range(domain.state.version + 1):
            domain.publish(HostDisk(tmp_path / "domain"), version)
        with pytest.raises(InterruptedError):
            serve(config)
    assert renewed_after >= set(range(len(verified)))
