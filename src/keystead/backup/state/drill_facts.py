"""Gathers what a host's files and its database say about drills, and about the backups that wait for one."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from keystead.backup.state import continuous_files
from keystead.core.backup.catalog import BackupPolicy, select_kept
from keystead.core.backup.drills import Drill, DrillLog
from keystead.core.backup.last_backups import KeptBackup, select_last_backups
from keystead.core.backup.ways_back import Trial, find_ways_back, list_trials
from keystead.core.domain.state import DomainState
from keystead.errors import OperatorError
from keystead.persistence.database import Queries
from keystead.persistence.domain.backups import read_last_backup_content, read_last_test
from keystead.persistence.stores.drill_log import read_drill_log, read_job_backups


class DrillFacts(msgspec.Struct, frozen=True):
    """The drills that count, and what they must cover."""

    log: DrillLog = DrillLog()
    recipients: Sequence[str] = ()
    """Empty if they are not known, as to a user who may not read the coordinator's files."""
    kept: Sequence[KeptBackup] = ()
    is_automatic: bool = False
    reverted_at: int = 0
    """When the data last went back in time. Only known for automatic backups."""


async def read_drill_facts(data: Path, database: Queries) -> DrillFacts:
    """Return the facts of the host's automatic backups, or else of the last job; raises RepositoryError."""
    log, reverted_at = await read_drill_log(database)
    policy = catalog = None
    own_drills = []
    with suppress(OSError, OperatorError):
        policy = continuous_files.read_policy(data)
        catalog = continuous_files.read_catalog(data)
        own_drills = select_own_drills(continuous_files.read_drills(data), policy, reverted_at)
    log = replace(log, drills=(*log.drills, *own_drills))
    if policy is not None:
        # Only the host's own record releases its backups, because many services can write to the database.
        kept = select_kept(catalog.entries if catalog else (), own_drills)
        return DrillFacts(log, policy.recipients, kept, is_automatic=True, reverted_at=reverted_at)
    files = await read_job_backups(database)
    _, last_taken = await read_last_test(database) or (None, 0)
    if not files or files[-1].taken < last_taken:  # the last backup is not of a job that keeps this record
        return DrillFacts(log)
    return DrillFacts(log, files[-1].recipients, select_last_backups(files, log.drills))


async def read_trials(data: Path, database: Queries, state: DomainState) -> list[Trial]:
    """Return when each secret of the last encrypted backup was last tried; raises RepositoryError."""
    facts = await read_drill_facts(data, database)
    backup = await read_last_backup_content(database, only_encrypted=True)
    ways = [] if backup is None else find_ways_back(state, backup, drills=facts.log.drills)
    return list_trials(ways, facts.recipients, facts.log.drills)


def select_own_drills(recorded: Sequence[Drill], policy: BackupPolicy | None, reverted_at: int) -> list[Drill]:
    """Return those drills in a host's file that still count."""
    # Version 0.9 recorded the recovery keys apart from the drills.
    only_key = policy.drilled[0] if policy is not None and len(policy.drilled) == 1 else ""
    valid = [drill for drill in recorded if drill.time >= reverted_at]
    return [drill if drill.recipient else replace(drill, recipient=only_key, is_declared=True) for drill in valid]
