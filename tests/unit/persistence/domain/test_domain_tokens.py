"""Contract tests of the token repository, for each implementation."""

import asyncio
from collections.abc import Coroutine
from typing import Any

import pytest

from keystead.core.domain.installation import (
    DomainVersionReference,
    SubmissionDecision,
    TokenInstallationStage,
    TokenRepository,
    TokenSubmission,
)
from keystead.errors import ConflictError
from keystead.identifiers import DomainId, DomainKeyId, ModuleId, OperatorId
from keystead.persistence.database import Database
from keystead.persistence.domain.domain_tokens import SqlTokenRepository, is_database_unused
from keystead.persistence.engines.engine import open_database, open_database_context
from keystead.persistence.keys.key_writer import SqlWriteFenceForDomainKeys
from tests.postgresql import PostgresqlServer
from tests.simulators.memory_domain_tokens import MemoryTokenRepository
from tests.unit.persistence.conftest import ENGINES

ONE, OTHER = ModuleId(b"1" * 16), ModuleId(b"2" * 16)
GENESIS, FIRST, RIVAL, SECOND = (replication_message * 32 for replication_message in (b"g", b"f", b"r", b"s"))


class ClosedTokenRepository(SqlTokenRepository):
    """A repository that ``run`` closes."""

    def __init__(self, database: Database) -> None:
        super().__init__(database)
        self.close = database.close


@pytest.fixture(params=["memory", *ENGINES])
def tokens(request: pytest.FixtureRequest) -> TokenRepository:
    """Each implementation in turn."""
    if request.param == "memory":
        return MemoryTokenRepository()
    if request.param == "sqlite":
        return ClosedTokenRepository(open_database(str(request.getfixturevalue("database"))))
    server: PostgresqlServer = request.getfixturevalue("server")
    return ClosedTokenRepository(open_database(server.format_url(server.create_database())))


def run(tokens: TokenRepository, scenario: Coroutine[Any, Any, None]) -> None:
    """Run a scenario, and close the repository on the same event loop."""

    async def _run() -> None:
        try:
            await scenario
        finally:
            if isinstance(tokens, ClosedTokenRepository):
                await tokens.close()

    asyncio.run(_run())


def make_submission(
    token_hash: bytes, version: int, predecessor: bytes, decision: SubmissionDecision = SubmissionDecision.ACCEPTED
) -> TokenSubmission:
    """Return a submission of a token with this hash."""
    return TokenSubmission(
        token=b"token " + token_hash,
        position=DomainVersionReference(version, token_hash),
        predecessor=predecessor,
        submitter=OperatorId(b"o" * 16),
        decision=decision,
        decided=1_000 + version,
    )


def test_accepted_tokens_are_returned_in_order_with_their_progress(tokens: TokenRepository) -> None:
    """This includes submitter, time, stage, promises and installations."""

    async def scenario() -> None:
        await tokens.save_submitted_domain_token(make_submission(SECOND, 2, FIRST))
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
        await tokens.save_promise_to_install_token(FIRST, ONE, b"promise")
        await tokens.save_promise_to_install_token(FIRST, ONE, b"promise")
        await tokens.mark_token_installed_on_member(FIRST, OTHER, 5)
        await tokens.mark_token_installed_on_member(FIRST, OTHER, 6)
        await tokens.set_token_installation_stage(FIRST, TokenInstallationStage.SPREADING)
        first, second = await tokens.list_accepted_domain_tokens()
        assert (first.token, first.submitter, first.decided) == (b"token " + FIRST, b"o" * 16, 1_001)
        assert (first.stage, dict(first.promises), dict(first.installed)) == (
            TokenInstallationStage.SPREADING,
            {ONE: b"promise"},
            {OTHER: 5},
        )
        assert (second.token, second.stage, dict(second.promises)) == (
            b"token " + SECOND,
            TokenInstallationStage.ACCEPTED,
            {},
        )

    run(tokens, scenario())


def test_a_predecessor_has_only_one_accepted_successor(tokens: TokenRepository) -> None:
    """The repository itself refuses a second one."""

    async def scenario() -> None:
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
        with pytest.raises(ConflictError):
            await tokens.save_submitted_domain_token(make_submission(RIVAL, 1, GENESIS))
        assert [kept.token for kept in await tokens.list_accepted_domain_tokens()] == [b"token " + FIRST]

    run(tokens, scenario())


def test_a_rejected_token_can_be_accepted_later(tokens: TokenRepository) -> None:
    """Rejected tokens are never returned as accepted."""

    async def scenario() -> None:
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS, SubmissionDecision.IN_FLIGHT))
        assert await tokens.list_accepted_domain_tokens() == []
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
        assert len(await tokens.list_accepted_domain_tokens()) == 1

    run(tokens, scenario())


def test_an_accepted_token_stays_accepted(tokens: TokenRepository) -> None:
    """Recording it again changes neither its stage nor its submitter."""

    async def scenario() -> None:
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
        await tokens.set_token_installation_stage(FIRST, TokenInstallationStage.INSTALLED)
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS, SubmissionDecision.NOT_GREATER))
        (kept,) = await tokens.list_accepted_domain_tokens()
        assert kept.stage is TokenInstallationStage.INSTALLED

    run(tokens, scenario())


def test_another_process_reads_the_tokens(repository: str) -> None:
    """Over a connection of its own."""

    async def scenario() -> None:
        async with open_database_context(repository) as database:
            await SqlTokenRepository(database).save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
            await SqlTokenRepository(database).save_promise_to_install_token(FIRST, ONE, b"promise")
        async with open_database_context(repository) as database:
            (stored,) = await SqlTokenRepository(database).list_accepted_domain_tokens()
        assert dict(stored.promises) == {ONE: b"promise"}

    asyncio.run(scenario())


def test_an_abandoned_token_can_be_replaced(tokens: TokenRepository) -> None:
    """Its releases are those for the last request, and its predecessor can get another successor."""

    async def scenario() -> None:
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
        await tokens.save_request_to_abandon_token(FIRST, b"one request")
        await tokens.save_consent_to_abandon_token(FIRST, ONE, b"release")
        await tokens.save_request_to_abandon_token(FIRST, b"one request")
        (kept,) = await tokens.list_accepted_domain_tokens()
        assert (kept.stage, dict(kept.releases)) == (TokenInstallationStage.ABANDONING, {ONE: b"release"})
        await tokens.save_request_to_abandon_token(FIRST, b"another")
        (kept,) = await tokens.list_accepted_domain_tokens()
        assert (kept.abandonment, dict(kept.releases)) == (b"another", {})
        await tokens.save_consent_to_abandon_token(FIRST, OTHER, b"release for another")
        await tokens.save_consent_to_abandon_token(FIRST, OTHER, b"again")
        await tokens.mark_abandoned(FIRST)
        await tokens.save_submitted_domain_token(make_submission(RIVAL, 1, GENESIS))
        (buried,) = await tokens.list_abandoned_domain_tokens()
        assert (buried.token, buried.abandonment) == (b"token " + FIRST, b"another")
        assert dict(buried.releases) == {OTHER: b"release for another"}
        assert [one.token for one in await tokens.list_accepted_domain_tokens()] == [b"token " + RIVAL]

    run(tokens, scenario())


def test_an_installed_token_stays_installed(tokens: TokenRepository) -> None:
    """A coordinator that lags behind another one cannot reset the stage."""

    async def scenario() -> None:
        await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
        await tokens.set_token_installation_stage(FIRST, TokenInstallationStage.INSTALLED)
        await tokens.set_token_installation_stage(FIRST, TokenInstallationStage.SPREADING)
        await tokens.save_request_to_abandon_token(FIRST, b"request")
        (kept,) = await tokens.list_accepted_domain_tokens()
        assert kept.stage is TokenInstallationStage.INSTALLED

    run(tokens, scenario())


def test_only_leftovers_of_the_same_first_start_are_removed(repository: str) -> None:
    """A database that has another domain, or keys, stays as it is."""

    async def script() -> None:
        async with open_database_context(repository) as database:
            assert await is_database_unused(database, None)
            tokens = SqlTokenRepository(database)
            await SqlWriteFenceForDomainKeys(database).allow_writes(DomainKeyId(b"k" * 16), 1)
            await tokens.save_submitted_domain_token(make_submission(FIRST, 1, GENESIS))
            await tokens.save_promise_to_install_token(FIRST, ONE, b"promise")
            for founded in (None, DomainId(RIVAL)):
                assert not await is_database_unused(database, founded)
            assert [token.promises for token in await tokens.list_accepted_domain_tokens()] == [{ONE: b"promise"}]
            assert await is_database_unused(database, DomainId(GENESIS))
            assert await tokens.list_accepted_domain_tokens() == []

    asyncio.run(script())
