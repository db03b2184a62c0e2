"""Verifies an unpacked backup, and summarizes what it restores."""

from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common import ways
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.restore.contents import COMPARISON_ADVICE
from keystead.admin.backup.restore.replay import ReplayReport, replay_changes
from keystead.admin.backup.restore.replay_files import list_renewed_modules
from keystead.backup.full.archive import Manifest
from keystead.backup.full.create import find_needed_domain_keys, verify_domain
from keystead.backup.target.targets import BackupTarget
from keystead.core.backup.ways_back import WayBack, WayKind
from keystead.core.domain.state import DomainState, MemberRole, RootSlotKind
from keystead.core.domain_key_rotation.unreadable_keys import report_unreadable_keys
from keystead.errors import ForbiddenError
from keystead.output.formatting import format_command
from keystead.output.result import Dialog

_HSM_ROOT_SLOT_WARNING = (
    "after a restore, {name} starts only with its hardware security module, and only if no domain key was dropped since"
)
_MEMORY_ROOT_SLOTS_WARNING = (
    "the backup cannot be used alone: the root secrets of all modules exist only in memory. Once the modules have "
    "stopped, only a recovery member can decrypt keys: see keystead recovery --help"
)


class BackupSummary(msgspec.Struct, frozen=True):
    """The manifest and domain of a backup, and what a restore would lose."""

    manifest: Manifest
    state: DomainState
    lost: tuple[str, ...] = ()
    changes: ReplayReport | None = None
    """What a continuous backup added. ``state`` and ``lost`` then describe the result."""
    lost_revocations: tuple[str, ...] = ()
    still_revoked: tuple[str, ...] = ()
    gaps: Sequence[str] = ()
    """What the result lacks although nobody chose that."""

    @property
    def restored_manifest(self) -> Manifest:
        """The manifest with the domain's version after those changes."""
        return replace(self.manifest, version=self.state.version)

    @property
    def ways_back(self) -> list[WayBack]:
        """The ways back, as far as they show without a test."""
        return ways.find_ways_of_manifest(self.state, self.manifest)


def apply_changes(
    copy: Path, summary: BackupSummary, source: ReplayOptions, directory: BackupTarget, dialog: Dialog | None
) -> BackupSummary:
    """Apply the later changes in a stream's directory to an unpacked backup; raises OperatorError."""
    changes = replay_changes(copy, summary.manifest, source, directory, dialog)
    state = verify_domain(copy, summary.manifest.domain)
    manifest = replace(summary.manifest, domain_keys=find_needed_domain_keys(copy, state))
    return BackupSummary(manifest, state, changes=changes)


def describe_renewed_modules(copy: Path, summary: BackupSummary, current: Collection[bytes] = ()) -> list[str]:
    """Name the modules that cannot follow the replayed domain. The replay goes on, because later keys may open.

    The ``current`` modules have shown that they can, because they had offered their new keys before the backup.
    """
    followers = {member.name for member in summary.state.members if member.id in current}
    return [
        f"{name} was renewed after the full backup, which lacks the new key that it needs to follow the domain. "
        "Use a newer full backup, or give a time before the request renew-holder with --until"
        for name in list_renewed_modules(copy, summary.state, summary.manifest.version)
        if name not in followers
    ]


def find_lost_versions(manifest: Manifest, against: Path, *, may_be_older: bool = False) -> list[str]:
    """List the versions of the domain that only a directory has; raises OperatorError if the backup is unusable."""
    try:
        state = verify_domain(against, manifest.domain)
    except ForbiddenError as error:
        raise ForbiddenError(error.problem, COMPARISON_ADVICE) from None
    if state.version < manifest.version:
        if may_be_older:
            return []
        raise ForbiddenError(f"{against} is older than the backup", "specify the newest data directory with --against")
    alive = {entry.id.hex() for entry in state.domain_keys}
    if dropped := [key for key in manifest.domain_keys if key not in alive]:
        raise ForbiddenError(
            "the backup needs domain keys that were destroyed after it was taken: "
            f"{', '.join(key[:16] for key in dropped)}",
            "use a newer backup: data that is encrypted under these keys must stay unreadable",
        )
    return [f"version {version} of the domain" for version in range(manifest.version + 1, state.version + 1)]


def verify_unpacked_backup(manifest: Manifest, directory: Path) -> BackupSummary:
    """Check an unpacked backup against its manifest; raises OperatorError.

    Verifies the signed history of the cryptographic domain, and that the manifest lists every domain key under which
    the backup's key records are encrypted.
    """
    state = verify_domain(directory, manifest.domain)
    keys = find_needed_domain_keys(directory, state)
    if state.version != manifest.version or not set(keys) <= set(manifest.domain_keys):
        raise ForbiddenError("the backup does not match its manifest", "use another backup")
    return BackupSummary(msgspec.structs.replace(manifest, domain_keys=keys), state)


def list_warnings(summary: BackupSummary, ways_back: Sequence[WayBack]) -> list[str]:
    """Return the doubts of a replay, and the keys and modules that do not simply work after a restore."""
    warnings = [] if summary.changes is None else list(summary.changes.warnings)
    domain_keys = [bytes.fromhex(key) for key in summary.manifest.domain_keys]
    for problem, next_step in report_unreadable_keys(domain_keys, summary.state, format_command):
        warnings.append(f"{problem}; to use them, once keystead runs: {next_step}")
    active = [member for member in summary.state.members if member.role is MemberRole.ACTIVE]
    memory_only = [member.name for member in active if member.slot is RootSlotKind.MEMORY]
    if len(memory_only) == len(active):
        return [*warnings, _MEMORY_ROOT_SLOTS_WARNING]
    for name in (name for way in ways_back if way.kind is WayKind.HSM for name in way.members):
        warnings.append(_HSM_ROOT_SLOT_WARNING.format(name=name))
    for name in memory_only:
        command = format_command("domain", "request", "remove-module", "--lost", name)
        warnings.append(f"no backup restores {name}, whose root secret is only in memory; after a restore: {command}")
    return warnings
