"""Detects a database rollback by comparing the coordinator's domain state with the database's."""

import asyncio
from contextlib import suppress
from typing import Final

from keystead.core.domain import domain_token
from keystead.core.domain.installation import TokenInstallationStage
from keystead.errors import FormatError, RepositoryError
from keystead.identifiers import OperatorId
from keystead.persistence.database import Queries
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.services.coordinator.installation.ledger import DomainTokenChain

POLL_INTERVAL_SECONDS: Final = 2.0
_SELECT_NEWEST_INSTALLED_TOKEN: Final = "SELECT token FROM domain_tokens WHERE stage = ? ORDER BY version DESC LIMIT 1"  # noqa: S105 - not a secret
_SELECT_NEWEST_VERSION: Final = "SELECT COALESCE(MAX(version), 0) FROM domain_tokens WHERE stage = ?"


async def is_operator_in_domain(operator: OperatorId, documents: DomainDirectory, database: Queries) -> bool:
    """Whether an operator is in the newest known domain state; raises RepositoryUnavailable.

    The local files are not enough, so this also queries the database. If this host has been removed from the domain,
    its files are no longer updated, and still list its services as operators.
    """
    state = documents.state
    for (token,) in await database.fetch(_SELECT_NEWEST_INSTALLED_TOKEN, (TokenInstallationStage.INSTALLED,)):
        with suppress(FormatError):
            stored = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(token).body).state
            state = stored if stored.version > state.version else state
    return state.find_operator(operator) is not None


async def watch_for_database_rollback(ledger: DomainTokenChain, database: Queries) -> None:
    """Return when a database rollback is detected: an installed domain version is no longer in the database."""
    while True:
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
        # Read this first: a version is stored in the database before it counts as installed in memory.
        installed = ledger.installed[1].version
        with suppress(RepositoryError):
            ((stored,),) = await database.fetch(_SELECT_NEWEST_VERSION, (TokenInstallationStage.INSTALLED,))
            if stored < installed:
                return
