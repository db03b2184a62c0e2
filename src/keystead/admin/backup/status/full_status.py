"""The last full backup in ``keystead status``."""

from collections.abc import Mapping, Sequence

import msgspec

from keystead.admin.backup.common import ways
from keystead.backup.state.drill_facts import DrillFacts
from keystead.core.backup.catalog import Proof
from keystead.core.backup.ways_back import WayBack, find_ways_back
from keystead.core.domain.state import DomainState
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


async def read_backup_report(
    database: Database, state: DomainState, dates: Mapping[int, int] | None = None, drills: DrillFacts | None = None
) -> BackupReport | None:
    """Return the last backup of any kind, if there is one; raises RepositoryError."""
    last = await read_last_backup(database)
    content = await read_last_backup_content(database)
    if last is None or content is None:
        return None
    taken, domain_keys = last
    restorable = None if domain_keys is None else domain_keys <= {entry.id for entry in state.domain_keys}
    drills = drills or DrillFacts()
    content = msgspec.structs.replace(content, recipients=drills.recipients)
    ways_back = find_ways_back(state, content, dates, drills.log.drills)
    return BackupReport(
        taken=taken,
        restorable=restorable,
        has_root_secrets=content.has_root_secrets,
        also_needs=ways.describe_needed_secrets(ways_back),
        encrypted=content.proof is not None,
        proof=content.proof,
        ways_back=() if restorable is False else ways_back,
    )


def describe_backup(backup: BackupReport | None, now: int) -> str:
    """Return the text about the last backup. It promises no restore, because this host has not read it back."""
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
