"""What a restore does in a namespace that still has volumes: it fills their lost database, and changes nothing else."""

from pathlib import Path
from typing import Final

from keystead.admin.cluster.kubectl import Cluster
from keystead.errors import ForbiddenError, NotFoundError
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_pending import has_journal

DATABASE_GUIDE: Final = "docs/how-to/disaster-recovery.md#restore-only-the-database"
_MODULE_CLAIMS: Final = ("state-keystead-module-1", "state-keystead-module-2")
_CLAIMS: Final = (
    *_MODULE_CLAIMS,
    *("domain-keystead-coordinator-0", "state-keystead-authentication-0", "state-keystead-authentication-1"),
)


def find_surviving_claim(cluster: Cluster) -> str | None:
    """Return a module's claim of a stopped installation; None if there are no volumes.

    Raises ForbiddenError if pods run, which would write to the database meanwhile, or if no module has a volume.
    """
    claim = next((name for name in _CLAIMS if cluster.fetch_object("persistentvolumeclaim", name) is not None), None)
    if claim is not None and (claim not in _MODULE_CLAIMS or _has_pods(cluster)):
        raise build_volume_error(cluster, claim)
    return claim


def build_volume_error(cluster: Cluster, claim: str) -> ForbiddenError:
    """Return the refusal of a whole restore, whose files the pod of this claim would ignore."""
    return ForbiddenError(
        f"the namespace {cluster.namespace} still has the volume {claim}",
        f"if only the database is lost, keep the volumes, stop the pods, and follow {DATABASE_GUIDE}. "
        "Otherwise restore into another namespace, or replace only what is lost, as that page describes",
    )


def _has_pods(cluster: Cluster) -> bool:
    try:
        return any(cluster.list_current_and_terminating_pods())
    except NotFoundError:
        return False


async def resume_journal_epoch(repository: Path) -> None:
    """Remove the entry with which a restore has just begun a new epoch of the journal.

    The coordinator would otherwise ignore its own copy, which has the acknowledged changes that the backup lacks.
    """
    async with open_database_context(str(repository)) as database:
        journal = SqlJournal(database)
        if await has_journal(database) and (newest := await journal.read_newest()) is not None:
            await journal.truncate(newest.position - 1)
