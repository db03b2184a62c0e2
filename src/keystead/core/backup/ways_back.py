"""The ways in which a backup gives its keys back, and when a drill last tried each of them."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from keystead.core.backup.catalog import Proof
from keystead.core.backup.drills import STORED_OBJECTS, Drill
from keystead.core.domain.state import DomainState, Member, MemberRole, RootSlotKind


class WayKind(StrEnum):
    """Where the secret is that opens the domain keys."""

    BACKUP = "backup"
    RECOVERY_MEMBER = "recovery-member"
    HSM = "hsm"
    ROOT_SECRET_FILES = "root-secret-files"  # noqa: S105 - not a secret


class Backup(msgspec.Struct, frozen=True):
    """The known facts about a backup."""

    domain_version: int
    has_root_secrets: bool | None = False
    """None if that was not recorded."""
    proof: Proof | None = None
    """None for an unencrypted backup, which is not tested."""
    taken: int | None = None
    has_hsm_modules: bool = True
    """False if it is known to lack the files of modules with an HSM, as when only other hosts have such modules."""
    domain_keys: AbstractSet[bytes] = frozenset()
    """The domain keys that its records need, as far as they are known."""
    recipients: Sequence[str] = ()
    """The fingerprints of its recovery keys; empty if they are not known."""


class WayBack(msgspec.Struct, frozen=True):
    """One way to open the keys of a backup. Times are in milliseconds since the Unix epoch."""

    kind: WayKind
    members: Sequence[str] = ()
    """The secret of any one of these members is enough."""
    since_version: int = 0
    """A copy of the secret must be from this version of the domain or a later one; 0 if any copy will do."""
    replaced_version: int | None = None
    """The version that has replaced the secret, or all modules of a medium, since the backup. A copy must be older."""
    since: int | None = None
    """When ``since_version`` was installed; None if that is not known."""
    needs_recovery_key: bool = False
    tried: int | None = None
    """When drills had last tried all secrets of this way; None if one of them was never tried."""


class Trial(msgspec.Struct, frozen=True):
    """A secret that the operators keep, and when a drill last tried it."""

    kind: WayKind
    """``BACKUP`` stands for a recovery key."""
    names: Sequence[str]
    """The key's fingerprint if it is known, or the members of the way."""
    tried: int | None = None


def find_ways_back(
    state: DomainState, backup: Backup, dates: Mapping[int, int] | None = None, drills: Sequence[Drill] = ()
) -> list[WayBack]:
    """Return the ways to open a backup, the simplest first. ``dates`` says when each version was installed."""
    if not backup.domain_keys <= {entry.id for entry in state.domain_keys}:
        return []  # a drop has ended this backup on purpose
    ways = []
    for way in _list_ways(state, backup):
        tried = _find_last_key_drill(backup.recipients, drills) if backup.proof is not None else None
        if tried is not None and way.kind is not WayKind.BACKUP:
            times = [drill.time for drill in drills if _is_drill_of(way, drill, state)]
            tried = min(tried, max(times)) if times else None
        since = (dates or {}).get(way.since_version)
        is_encrypted = backup.proof is not None
        ways.append(replace(way, since=since, needs_recovery_key=is_encrypted, tried=tried))
    return ways


def list_trials(ways: Sequence[WayBack], recipients: Sequence[str], drills: Sequence[Drill]) -> list[Trial]:
    """Return the secrets of these ways that a drill can try. An unencrypted backup has none."""
    drillable = [way for way in ways if way.needs_recovery_key and has_dependable_way([way])]
    if not drillable:
        return []
    keys = [[recipient] for recipient in recipients] or [[]]
    trials = [Trial(WayKind.BACKUP, key, _find_last_key_drill(key, drills)) for key in keys]
    return trials + [Trial(way.kind, way.members, way.tried) for way in drillable if way.members]


def list_member_ids(way: WayBack, state: DomainState) -> tuple[str, ...]:
    """Return the hexadecimal IDs of a way's members. Unlike names, they are never used again."""
    return tuple(member.id.hex() for member in state.members if member.name in way.members)


def has_way(ways: Iterable[WayBack], kind: WayKind) -> bool:
    """Whether one of the ways is of this kind."""
    return any(way.kind is kind for way in ways)


def has_dependable_way(ways: Iterable[WayBack]) -> bool:
    """Whether a way needs only what is known to exist, unlike a copy of root secret files or of an earlier medium."""
    return any(way.kind is not WayKind.ROOT_SECRET_FILES and way.replaced_version is None for way in ways)


def _list_ways(state: DomainState, backup: Backup) -> Iterator[WayBack]:
    version = backup.domain_version
    is_self_contained = _has_root_secret_of_member(state, backup)
    if is_self_contained:
        yield WayBack(WayKind.BACKUP)
    present = {holder.module for holder in state.holders if holder.since <= version}
    members = [member for member in state.members if member.id in present]
    # A medium or an HSM destroys a secret when it replaces it.
    unchanged = [member for member in members if max(_list_secret_versions(state, member), default=0) <= version]
    # A recovery replaces all modules. Once it is confirmed, its medium never returns to a version before that.
    modules_since = min((held.since for held in state.holders if held.module in state.active_member_ids), default=0)
    for member in unchanged:
        if member.role is MemberRole.RECOVERY:
            way = _build_way(WayKind.RECOVERY_MEMBER, state, [member], version)
            yield replace(way, replaced_version=modules_since if modules_since > version else None)
    if backup.has_hsm_modules and (modules := _select_modules(unchanged, RootSlotKind.PKCS11)):
        yield _build_way(WayKind.HSM, state, modules, version)
    if not is_self_contained and (modules := _select_modules(members, RootSlotKind.FILE)):
        yield _build_way(WayKind.ROOT_SECRET_FILES, state, modules, version)


def _has_root_secret_of_member(state: DomainState, backup: Backup) -> bool:
    """Whether the backup's root secrets are those of a member, and not only the leftovers of a removed module."""
    if not backup.has_root_secrets or backup.proof is Proof.CHECKED:  # that test has found none to try
        return False
    media = {member.id for member in state.members if member.role is MemberRole.RECOVERY}
    in_files = [holder for holder in state.holders if holder.slot is RootSlotKind.FILE and holder.module not in media]
    joined = [holder for holder in in_files if holder.since <= backup.domain_version]
    return any(not holder.until or backup.domain_version < holder.until for holder in joined)


def _select_modules(members: Iterable[Member], slot: RootSlotKind) -> list[Member]:
    return [member for member in members if member.role is MemberRole.ACTIVE and member.slot is slot]


def _build_way(kind: WayKind, state: DomainState, members: Sequence[Member], backup_version: int) -> WayBack:
    versions = [version for member in members for version in _list_secret_versions(state, member)]
    since = max((version for version in versions if version <= backup_version), default=0)
    replaced = min((version for version in versions if version > backup_version), default=None)
    return WayBack(kind, sorted(member.name for member in members), since, replaced)


def _list_secret_versions(state: DomainState, member: Member) -> list[int]:
    """Return the versions at which a member got a new secret, which earlier copies of its storage lack."""
    first, *later = [holder.since for holder in state.holders if holder.module == member.id]
    if later and state.parameters.has_bounded_history and member.role is MemberRole.ACTIVE:
        # A merged entry hides the drops that it spans.
        later += [key.dropped_version for key in state.dropped if first < key.dropped_version]
    # Unlike a module's files, an HSM and its backups can be older than the module.
    return [first, *later] if member.slot is RootSlotKind.PKCS11 and first else later


def _is_drill_of(way: WayBack, drill: Drill, state: DomainState) -> bool:
    """Whether a drill has used a way's present secret. One from before a renewal says nothing about it."""
    return drill.member in list_member_ids(way, state) and drill.domain_version >= way.since_version


def _find_last_key_drill(recipients: Sequence[str], drills: Sequence[Drill]) -> int | None:
    of_keys = [drill for drill in drills if drill.recipient != STORED_OBJECTS]
    return max((drill.time for drill in of_keys if not recipients or drill.recipient in recipients), default=None)
