"""Stores domain tokens (the signed versions of the domain's state) in the same database as the key records."""

from functools import partial
from typing import Final

from keystead.core.domain.installation import (
    AcceptedDomainToken,
    SubmissionDecision,
    TokenInstallationStage,
    TokenRepository,
    TokenSubmission,
)
from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.errors import ConflictError
from keystead.identifiers import DomainId, ModuleId, OperatorId
from keystead.persistence.database import ConstraintViolation, Database, Transaction

UPSERT_SUBMITTED_TOKEN_SQL: Final = """
INSERT INTO domain_tokens (hash, version, predecessor, token, submitter, decision, decided, stage)
VALUES (?, ?, ?, ?, ?, ?, ?, ?)
ON CONFLICT (hash) DO UPDATE SET submitter = excluded.submitter, decision = excluded.decision,
    decided = excluded.decided, stage = excluded.stage WHERE domain_tokens.stage IS NULL
"""
INSERT_PROMISE_TO_INSTALL_TOKEN_SQL: Final = """
INSERT INTO domain_promises (token, member, promise) VALUES (?, ?, ?) ON CONFLICT (token, member) DO NOTHING
"""
MARK_TOKEN_INSTALLED_ON_MODULE_SQL: Final = """
INSERT INTO domain_installations (token, member, installed) VALUES (?, ?, ?) ON CONFLICT (token, member) DO NOTHING
"""
UPDATE_TOKEN_STAGE_SQL: Final = "UPDATE domain_tokens SET stage = ? WHERE hash = ? AND stage <> ?"
"""An installed token stays installed, even if an outdated coordinator writes another stage."""
UPSERT_REQUEST_TO_ABANDON_TOKEN_SQL: Final = """
INSERT INTO domain_abandonments (token, approved) VALUES (?, ?)
ON CONFLICT (token) DO UPDATE SET approved = excluded.approved
"""
DELETE_STALE_CONSENTS_TO_ABANDON_TOKEN_SQL: Final = """
DELETE FROM domain_releases WHERE token = ?
    AND NOT EXISTS (SELECT 1 FROM domain_abandonments WHERE token = ? AND approved = ?)
"""
INSERT_CONSENT_TO_ABANDON_TOKEN_SQL: Final = """
INSERT INTO domain_releases (token, member, release) VALUES (?, ?, ?) ON CONFLICT (token, member) DO NOTHING
"""
MARK_TOKEN_ABANDONED_SQL: Final = (
    "UPDATE domain_tokens SET stage = NULL, decision = ? WHERE hash = ? AND stage IS NOT NULL"
)
SELECT_ACCEPTED_TOKENS: Final = """
SELECT version, hash, token, submitter, decided, stage FROM domain_tokens WHERE stage IS NOT NULL AND version > ?
ORDER BY version LIMIT ?
"""
_TOKENS_PER_TRANSACTION: Final = 20
"""A statement has a timeout, and a leader cannot renew its lease during its own transaction."""
SELECT_ABANDONED_TOKENS: Final = """
SELECT version, hash, token, submitter, decided, CAST(? AS BIGINT) FROM domain_tokens WHERE decision = ?
ORDER BY version
"""
SELECT_REQUEST_TO_ABANDON_TOKEN_SQL: Final = "SELECT approved FROM domain_abandonments WHERE token = ?"
SELECT_CONSENTS_TO_ABANDON_TOKEN_SQL: Final = "SELECT member, release FROM domain_releases WHERE token = ?"
SELECT_PROMISES_TO_INSTALL_TOKEN_SQL: Final = "SELECT member, promise FROM domain_promises WHERE token = ?"
DATABASE_HAS_DOMAIN_SQL: Final = "SELECT EXISTS (SELECT 1 FROM domain_keys) OR EXISTS (SELECT 1 FROM domain_tokens)"
_SELECT_ANY_KEY: Final = "SELECT 1 FROM keys LIMIT 1"
_DELETE_DOMAIN_SQL_STATEMENTS: Final = (
    "DELETE FROM domain_promises WHERE token IN (SELECT hash FROM domain_tokens WHERE predecessor = ?)",
    "DELETE FROM domain_installations WHERE token IN (SELECT hash FROM domain_tokens WHERE predecessor = ?)",
    "DELETE FROM domain_tokens WHERE predecessor = ?",
)
_SELECT_VERSIONS: Final = "SELECT DISTINCT version FROM domain_tokens ORDER BY version"
_DELETE_VERSION_STATEMENTS: Final = (
    "DELETE FROM domain_promises WHERE token IN (SELECT hash FROM domain_tokens WHERE version = ?)",
    "DELETE FROM domain_installations WHERE token IN (SELECT hash FROM domain_tokens WHERE version = ?)",
    "DELETE FROM domain_releases WHERE token IN (SELECT hash FROM domain_tokens WHERE version = ?)",
    "DELETE FROM domain_abandonments WHERE token IN (SELECT hash FROM domain_tokens WHERE version = ?)",
    "DELETE FROM domain_tokens WHERE version = ?",
)
_DELETE_ORPHANED_DOMAIN_KEYS: Final = "DELETE FROM domain_keys WHERE NOT EXISTS (SELECT 1 FROM domain_tokens)"
SELECT_MODULES_THAT_INSTALLED_TOKEN_SQL: Final = "SELECT member, installed FROM domain_installations WHERE token = ?"


async def is_database_unused(database: Database, unfinished: DomainId | None) -> bool:
    """Whether the database is empty, so that a new Keystead installation may be created in it.

    If an earlier setup was interrupted, pass the ID of its domain as ``unfinished``. That domain's rows are deleted
    before the check, unless the database contains keys.
    """

    async def work(transaction: Transaction) -> bool:
        if unfinished is not None and not await transaction.fetch(_SELECT_ANY_KEY):
            for statement in _DELETE_DOMAIN_SQL_STATEMENTS:
                await transaction.execute(statement, (unfinished,))
            await transaction.execute(_DELETE_ORPHANED_DOMAIN_KEYS)
        ((is_used,),) = await transaction.fetch(DATABASE_HAS_DOMAIN_SQL)
        return not is_used

    return await database.write(work)


class SqlTokenRepository(TokenRepository):
    """Stores domain tokens in the database. Reads also use transactions, so that each token is consistent."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def save_submitted_domain_token(self, submission: TokenSubmission) -> None:
        """Store a submitted domain token and whether it was accepted.

        A database constraint ensures that only one token is accepted as the next version after any given token.
        """
        with mark_durable_write(DurableWriteKind.DECISION):
            await self._database.write(partial(_save_submitted_token, submission))

    async def save_promise_to_install_token(self, token: bytes, member: ModuleId, promise: bytes) -> None:
        """Store a module's signed promise to install this domain token and no other of the same version."""
        with mark_durable_write(DurableWriteKind.PROMISE):
            await self._database.write(
                lambda transaction: transaction.execute(INSERT_PROMISE_TO_INSTALL_TOKEN_SQL, (token, member, promise))
            )

    async def mark_token_installed_on_member(self, token: bytes, member: ModuleId, now: int) -> None:
        """Record that a security module has switched to this version of the domain's state."""
        with mark_durable_write(DurableWriteKind.INSTALLATION):
            await self._database.write(
                lambda transaction: transaction.execute(MARK_TOKEN_INSTALLED_ON_MODULE_SQL, (token, member, now))
            )

    async def set_token_installation_stage(self, token: bytes, stage: TokenInstallationStage) -> None:
        """Record how far the installation of a domain token has progressed."""
        with mark_durable_write(DurableWriteKind.STAGE):
            await self._database.write(lambda transaction: _set_installation_stage(transaction, token, stage))

    async def save_request_to_abandon_token(self, token: bytes, approved: bytes) -> None:
        """Store the request, approved by a quorum of operators, to cancel the installation of a domain token."""
        with mark_durable_write(DurableWriteKind.ABANDONMENT):
            await self._database.write(partial(_store_request_to_abandon_token, token, approved))

    async def save_consent_to_abandon_token(self, token: bytes, member: ModuleId, release: bytes) -> None:
        """Store a module's signed confirmation that it will not install an abandoned domain token."""
        with mark_durable_write(DurableWriteKind.RELEASE):
            await self._database.write(
                lambda transaction: transaction.execute(INSERT_CONSENT_TO_ABANDON_TOKEN_SQL, (token, member, release))
            )

    async def mark_abandoned(self, token: bytes) -> None:
        """Mark a domain token as abandoned, so that it is never installed."""
        with mark_durable_write(DurableWriteKind.BURIAL):
            await self._database.write(
                lambda transaction: transaction.execute(
                    MARK_TOKEN_ABANDONED_SQL, (int(SubmissionDecision.ABANDONED), token)
                )
            )

    async def list_abandoned_domain_tokens(self) -> list[AcceptedDomainToken]:
        """Return the domain tokens whose installation was cancelled."""
        return await self._database.write(_read_abandoned_tokens)

    async def list_accepted_domain_tokens(self, after_version: int = 0) -> list[AcceptedDomainToken]:
        """Return the domain tokens that were accepted for installation, in order of version."""
        tokens: dict[int, AcceptedDomainToken] = {}
        while True:
            page = await self._database.write(partial(_read_accepted_tokens, max(tokens, default=after_version)))
            tokens |= page
            if len(page) < _TOKENS_PER_TRANSACTION:
                return list(tokens.values())

    async def list_versions(self) -> list[int]:
        """Return the versions of all stored tokens, including rejected and abandoned ones."""
        return [version for (version,) in await self._database.scan(_SELECT_VERSIONS)]

    async def delete_version(self, version: int) -> None:
        """Delete all tokens of this version, and everything that is stored about them, in one transaction."""
        with mark_durable_write(DurableWriteKind.PRUNING):
            await self._database.write(partial(_delete_version, version))


async def _delete_version(version: int, transaction: Transaction) -> None:
    for statement in _DELETE_VERSION_STATEMENTS:
        await transaction.execute(statement, (version,))


async def _save_submitted_token(submission: TokenSubmission, transaction: Transaction) -> None:
    stage = int(TokenInstallationStage.ACCEPTED) if submission.decision is SubmissionDecision.ACCEPTED else None
    position = submission.position
    values = (
        position.hash,
        position.version,
        submission.predecessor,
        submission.token,
        submission.submitter,
        int(submission.decision),
        submission.decided,
        stage,
    )
    try:
        await transaction.execute(UPSERT_SUBMITTED_TOKEN_SQL, values)
    except ConstraintViolation:
        raise ConflictError("another token was accepted after the same predecessor") from None


async def _set_installation_stage(transaction: Transaction, token: bytes, stage: TokenInstallationStage) -> None:
    await transaction.execute(UPDATE_TOKEN_STAGE_SQL, (int(stage), token, int(TokenInstallationStage.INSTALLED)))


async def _store_request_to_abandon_token(token: bytes, approved: bytes, transaction: Transaction) -> None:
    await transaction.execute(DELETE_STALE_CONSENTS_TO_ABANDON_TOKEN_SQL, (token, token, approved))
    await transaction.execute(UPSERT_REQUEST_TO_ABANDON_TOKEN_SQL, (token, approved))
    await _set_installation_stage(transaction, token, TokenInstallationStage.ABANDONING)


async def _read_accepted_tokens(after_version: int, transaction: Transaction) -> dict[int, AcceptedDomainToken]:
    rows = await transaction.fetch(SELECT_ACCEPTED_TOKENS, (after_version, _TOKENS_PER_TRANSACTION))
    return {version: await _read_token(transaction, version, *row) for version, *row in rows}


async def _read_abandoned_tokens(transaction: Transaction) -> list[AcceptedDomainToken]:
    rows = await transaction.fetch(
        SELECT_ABANDONED_TOKENS, (int(TokenInstallationStage.ABANDONING), int(SubmissionDecision.ABANDONED))
    )
    return [await _read_token(transaction, *row) for row in rows]


async def _read_token(
    transaction: Transaction, version: int, token_hash: bytes, token: bytes, submitter: bytes, decided: int, stage: int
) -> AcceptedDomainToken:
    approved = await transaction.fetch(SELECT_REQUEST_TO_ABANDON_TOKEN_SQL, (token_hash,))
    promises, installed, releases = [
        {ModuleId(member): value for member, value in await transaction.fetch(statement, (token_hash,))}
        for statement in (
            SELECT_PROMISES_TO_INSTALL_TOKEN_SQL,
            SELECT_MODULES_THAT_INSTALLED_TOKEN_SQL,
            SELECT_CONSENTS_TO_ABANDON_TOKEN_SQL,
        )
    ]
    return AcceptedDomainToken(
        token=token,
        submitter=OperatorId(submitter),
        decided=decided,
        stage=TokenInstallationStage(stage),
        promises=promises,
        installed=installed,
        abandonment=approved[0][0] if approved else b"",
        releases=releases,
        version=version,
    )
