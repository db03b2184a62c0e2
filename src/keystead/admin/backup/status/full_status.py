"""The last full backup in ``keystead status``."""

from collections.abc import Mapping, Sequence

import msgspec

from keystead.admin.backup.common import advice, ways
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state.drill_facts import DrillFacts
from keystead.core.backup.catalog import Proof
from keystead.core.backup.ways_back import WayBack, find_ways_back, has_dependable_way
from keystead.core.domain.state import DomainState
from keystead.host.advice import get_layout
from keystead.host.layout import LayoutName
from keystead.output.formatting import format_elapsed
from keystead.persistence.database import Database
from keystead.persistence.domain.backups import read_last_backup_content
from keystead.persistence.domain.rotations import read_last_backup


class BackupReport(msgspec.Struct, frozen=True):
    """The last backup in the JSON output."""

    taken: int
    """Time of the backup, in milliseconds since the Unix epoch."""
    restorable: bool | None
    """Whether the domain still has the domain keys that the backup needs; None if those are unknown."""
    has_root_secrets: bool | None = None
    """None if that was not recorded."""
    also_needs: str | None = None
    """What else a restore needs if the backup lacks root secrets."""
    encrypted: bool = False
    proof: Proof | None = None
    """Whether an encrypted backup was proved, or only checked."""
    ways_back: Sequence[WayBack] = ()


async def check_last_backup(
    database: Database,
    state: DomainState,
    backup_command: advice.BackupCommand,
    dates: Mapping[int, int] | None = None,
    drills: DrillFacts | None = None,
) -> tuple[BackupReport | None, list[Finding]]:
    """Return the last backup, if there is one, and the warnings about it. Raises RepositoryError."""
    last = await read_last_backup(database)
    content = await read_last_backup_content(database)
    if last is None or content is None:
        return None, []
    taken, domain_keys = last
    restorable = None if domain_keys is None else domain_keys <= {entry.id for entry in state.domain_keys}
    drills = drills or DrillFacts()
    content = msgspec.structs.replace(content, recipients=drills.recipients)
    ways_back = find_ways_back(state, content, dates, drills.log.drills)
    needs = ways.describe_needed_secrets(ways_back)
    report = BackupReport(
        taken=taken,
        restorable=restorable,
        has_root_secrets=content.has_root_secrets,
        also_needs=needs,
        encrypted=content.proof is not None,
        proof=content.proof,
        ways_back=() if restorable is False else ways_back,
    )
    if restorable is False:
        problem = "the last backup cannot be restored: a domain key that it needs has been dropped"
        step = f"Take another: {backup_command.line}"
        return report, [Finding("backup-outdated", Severity.WARNING, problem, step, separator=". ")]
    if has_dependable_way(ways_back):
        return report, []
    next_step = advice.suggest_safer_backup(state, backup_command)
    lack = "may lack root secrets, and then" if content.has_root_secrets is None else "has no root secrets, and"
    what = f"the last backup {lack} opens no key without {needs}"
    return report, [Finding("backup-without-root-secrets", Severity.WARNING, what, next_step, separator=". ")]


def describe_backup(backup: BackupReport | None, now: int) -> str:
    """Return the text about the last backup. It promises no restore, because this host has not read it back."""
    if backup is None and get_layout().name is LayoutName.COMPOSE:
        return f"none yet: {advice.COMPOSE_BACKUP_ADVICE}"
    if backup is None:
        return "none yet: see keystead backup setup --help (docs/how-to/back-up-and-restore.md)"
    summary = f"{format_elapsed(backup.taken, now)} ago, unencrypted"
    if backup.encrypted:
        summary = f"encrypted, {backup.proof} {format_elapsed(backup.taken, now)} ago"
    if backup.restorable is False:
        return f"{summary}, cannot be restored"
    if backup.has_root_secrets is None:
        return f"{summary}, may lack root secrets"
    if backup.also_needs is None:
        return f"{summary}, with root secrets"
    return f"{summary}, cannot be restored without {backup.also_needs}"
