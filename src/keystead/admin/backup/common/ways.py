"""Collects what decides about the ways back of a backup, and puts them into words."""

from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec.structs import replace

from keystead.backup.full.archive import Manifest
from keystead.core.backup.catalog import BackupEntry, Proof
from keystead.core.backup.drills import Drill
from keystead.core.backup.ways_back import (
    Backup,
    WayBack,
    WayKind,
    find_ways_back,
    has_dependable_way,
    has_way,
    list_member_ids,
)
from keystead.core.domain.state import DomainState
from keystead.host import service_names
from keystead.output.formatting import format_elapsed, format_time

_FURTHER_NEEDS: Final = {
    WayKind.RECOVERY_MEMBER: ("its passphrase", "the keys of a quorum of operators"),
    WayKind.HSM: ("its PIN",),
}


def find_ways_of_manifest(
    state: DomainState, manifest: Manifest, proof: Proof | None = None, dates: Mapping[int, int] | None = None
) -> list[WayBack]:
    """Return the ways back of a backup that was just written or unpacked."""
    has_hsm_modules = any(PurePosixPath(file.path).name == service_names.HSM_CONFIG_FILE for file in manifest.files)
    backup = Backup(manifest.version, manifest.has_root_secrets, proof, has_hsm_modules=has_hsm_modules)
    return find_ways_back(state, backup, dates)


def read_ways_of_entry(
    data: Path,
    state: DomainState,
    entry: BackupEntry,
    dates: Mapping[int, int] | None = None,
    drills: Sequence[Drill] = (),
) -> list[WayBack]:
    """Return the ways back of an encrypted backup of this host; raises OperatorError, OSError."""
    slots = [service_names.detect_root_slot(data / name) for name in service_names.read_module_list(data)]
    backup = Backup(entry.domain_version, entry.has_root_secrets, entry.proof, entry.taken, "pkcs11" in slots)
    return find_ways_back(state, replace(backup, recipients=entry.recipients), dates, drills)


def add_ways_to_entry(entry: BackupEntry, ways: Sequence[WayBack], state: DomainState) -> BackupEntry:
    """Return the entry of a new backup with what its retention must know of its ways back."""
    # The ways do not show the root secrets of pods, which prove their own parts.
    has_way_back = entry.proof is Proof.PROVED or has_dependable_way(ways)
    return replace(entry, has_way_back=has_way_back, member_ids=list_openers(ways, state))


def list_openers(ways: Sequence[WayBack], state: DomainState) -> tuple[tuple[str, ...], ...]:
    """Return for each way through a recovery member or an HSM the IDs of the members of which any one is enough."""
    return tuple(list_member_ids(way, state) for way in ways if way.members and has_dependable_way([way]))


def describe_needed_secrets(ways: Sequence[WayBack]) -> str | None:
    """Return what opens the keys of a backup; None if it has its own root secrets."""
    if has_way(ways, WayKind.BACKUP):
        return None
    secrets = ", or ".join(map(_describe_secret, ways))
    return secrets or "root secrets that are stored on no disk and in no hardware security module"


def describe_way(way: WayBack, now: int) -> str:
    """Name everything that a way needs, and say when it was last tried."""
    needs = ["the backup"]
    if way.needs_recovery_key:
        needs.append("a recovery key")
    if way.kind is not WayKind.BACKUP:
        needs += [_describe_secret(way), *_FURTHER_NEEDS.get(way.kind, ())]
    trial = "not tried yet" if way.tried is None else f"last tried {format_elapsed(way.tried, now)} ago"
    return f"{' + '.join(needs)}; {trial}"


def _describe_secret(way: WayBack) -> str:
    since = f"after domain version {way.since_version}"
    date = "" if way.since is None else f" at {format_time(way.since)}"
    if way.kind is WayKind.RECOVERY_MEMBER:
        age = f" (a copy of its medium must be from {since} renewed it{date})" if way.since_version else ""
        if way.replaced_version is not None:
            age += f", with its medium as it was before domain version {way.replaced_version} replaced the modules"
        return f"the recovery member {way.members[0]}{age}"
    if way.kind is WayKind.HSM:
        age = f"; a backup of it must be from {since}{date}" if way.since_version else ""
        return f"a module's hardware security module (that of {' or '.join(way.members)}{age})"
    copy = f"a separate copy of a module's {service_names.ROOT_SECRET_FILE_PATTERN} files"
    if way.replaced_version is not None:
        return (
            f"{copy} from before domain version {way.replaced_version} replaced them (that copy opens no newer backup)"
        )
    if way.since_version:
        return f"{copy} from {since} replaced them{date} (older copies are outdated)"
    return copy
