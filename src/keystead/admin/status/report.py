"""The result of ``keystead status``, which is also its JSON output."""

import msgspec

from keystead.admin.backup.status import automatic_status, continuous_status
from keystead.admin.backup.status.full_status import BackupReport
from keystead.admin.common.finding import Severity
from keystead.admin.domain.rotation_schedule import ScheduleReport
from keystead.admin.provision.database.database_servers import ServerReport
from keystead.admin.status import journal_reach
from keystead.admin.status.erasures import ErasuresReport
from keystead.admin.status.volumes import VolumeReport
from keystead.core.keys.endings import Endings
from keystead.host.layout import LayoutName


class DomainReport(msgspec.Struct, frozen=True):
    """The domain in the JSON output."""

    id: str
    version: int
    installing: int | None
    stage: str


class ModuleReport(msgspec.Struct, frozen=True):
    """A module in the JSON output."""

    name: str
    id: str
    state: str
    version: int | None
    trouble: str


class HostReport(msgspec.Struct, frozen=True):
    """Another host of the domain in the JSON output."""

    name: str
    connected: bool


class CauseReport(msgspec.Struct, frozen=True):
    """Names the finding from which another one follows."""

    code: str
    what: str


class FindingReport(msgspec.Struct, frozen=True):
    """A finding in the JSON output."""

    what: str
    next_step: str
    code: str
    severity: Severity
    cause: CauseReport | None = None


class MissingItem(msgspec.Struct, frozen=True):
    """Something that a production host lacks, in the JSON output."""

    name: str
    """``tls``, ``disk-encryption``, ``backup``, ``audit-archive`` or ``operator-key``."""
    what: str
    next_step: str


class StatusReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead status``."""

    healthy: bool
    endpoint: str
    region: str
    further_regions: list[str]
    """The other regions. Each has its own status, in its own directory."""
    isolation: str
    domain: DomainReport | None
    modules: list[ModuleReport]
    keys: int | None
    problems: list[FindingReport]
    warnings: list[str]
    """Risks that do not yet prevent the use of keys, such as clock skew or an unfinished upgrade.

    They include a rolled-back identity store and a failing identity service.
    """
    identity: str = ""
    """URL of the identity service; empty if there is none."""
    hosts: list[HostReport] = []
    database: str = ""
    """The PostgreSQL database; empty for this host's SQLite file."""
    backup: BackupReport | None = None
    database_servers: list[ServerReport] = []
    """The servers of the built-in PostgreSQL cluster, if the hosts use it."""
    continuous_backup: continuous_status.ContinuousBackupReport | None = None
    """None if this host has no continuous backup, or if its coordinator does not respond."""
    automatic_backup: automatic_status.AutomaticBackupReport | None = None
    """None if this host takes no backups by itself, or if this user may not read their state."""
    emergency_mode_until: str = ""
    """When this host's emergency mode expires; empty if it is off."""
    missing: list[MissingItem] = []
    """What a production host still lacks."""
    declared_disk_encryption: str = ""
    """The encryption that the operator has declared, and that the host cannot see."""
    journal: journal_reach.JournalReport | None = None
    """None if no change has been recorded, or if the database does not respond."""
    serving: bool = False
    """Whether requests are served. They can be while ``healthy`` is false because some keys are blocked."""
    usable_except: list[str] = []
    """The IDs of the rolled-back keys, if they are the only reason why ``healthy`` is false."""
    not_backed_up: list[str] = []
    """What a restore from this host's backups would not bring back."""
    lacks_own_backups: bool = False
    """Whether ``backup`` is that of another host, and this one takes none."""
    erasures: ErasuresReport | None = None
    """None while keys cannot be used."""
    ending_keys: dict[str, Endings] = {}
    """By region: keys that are held, due soon by a rule, or pending deletion while skipped time is unconfirmed."""
    automatic_rotation: ScheduleReport | None = None
    """None if the coordinator does not tell."""
    volumes: list[VolumeReport] = []
    events_since: int | None = None
    """Unix milliseconds from which lookups find all events; 0 if they find the first; None without an event reader."""
    failed_checks: list[str] | None = None
    """Every reason why ``--check`` fails; None without that option."""
    layout: LayoutName | None = None
    findings: list[FindingReport] = []
    """All that needs attention, most urgent first. ``--check`` adds the findings that only it looks for."""
    serving_pods: list[str] | None = None
    """The module and authentication pods that work, and that a front end reaches; None outside Kubernetes."""
    gap: str | None = None
    """The first of the findings that only ``--check`` lists: a lack of backups, or of an answer."""
