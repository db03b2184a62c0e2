"""Builds the response of Keystead.DescribeDomain, the state of the domain (``spec/domain-description.md``).

A security module only authorizes the request (``core.operations.access.domain``). The front end then collects the data,
and describes it with the functions in this file.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from typing import Final, Protocol

import msgspec

from keystead.core.backup.catalog import Proof
from keystead.core.backup.ways_back import Backup, find_ways_back, has_dependable_way
from keystead.core.clocks import HostClockReport
from keystead.core.domain import change_request, domain_token
from keystead.core.domain.change_preview import format_request_kind
from keystead.core.domain.installation import TokenInstallationStage
from keystead.core.domain.state import DomainState, Permission
from keystead.core.domain_key_rotation.rotation import Rotation, list_reasons_to_keep_old_keys
from keystead.core.keys.description import to_api_timestamp
from keystead.core.protocols.aws_json import extension
from keystead.errors import FormatError
from keystead.identifiers import DomainKeyId, ModuleId

MAX_LISTED_VERSIONS: Final = 10
_ROTATION_STALL_TIMEOUT_MS: Final = 60_000
"""A domain key rotation that has re-encrypted no key for this long counts as stalled, rather than merely throttled."""


class StoredDomainVersion(msgspec.Struct, frozen=True, kw_only=True):
    """An accepted domain token as the repository stores it. It is not verified."""

    version: int
    token: bytes
    accepted: int
    stage: TokenInstallationStage
    promised: frozenset[ModuleId]
    installed: frozenset[ModuleId]


class RotationBacklog(msgspec.Struct, frozen=True):
    """The keys, backups and replicas that still depend on the old domain keys of a rotation."""

    keys: int = 0
    """The number of keys that still have to be rewrapped."""
    backups: Sequence[frozenset[DomainKeyId]] = ()
    replicas_behind: Sequence[str] = ()


class DomainStatusReader(Protocol):
    """Reads the status of domain updates, rotations and backups from the database.

    Methods may raise RepositoryError.
    """

    async def list_versions(self, limit: int) -> Sequence[StoredDomainVersion]:
        """Return the most recently accepted versions of the domain, newest first."""

    async def read_installed_versions(self) -> Mapping[ModuleId, int]:
        """Return the newest version that each module is known to have installed."""

    async def read_last_rotation(self) -> Rotation | None:
        """Return the most recent domain key rotation."""

    async def read_rotation_backlog(self, rotation: Rotation) -> RotationBacklog:
        """Return a rotation's backlog: the data that still depends on the old domain keys."""

    async def read_last_backup(self) -> tuple[int, frozenset[DomainKeyId] | None] | None:
        """Return when the last backup was taken, and the domain keys that it needs if they are known."""

    async def read_last_backup_content(self) -> Backup | None:
        """Return what the last backup contains."""

    async def read_last_backup_test(self) -> tuple[Proof, int] | None:
        """Return the result and time of the last backup that was proved or checked."""


def describe_hosts(state: DomainState, others: Mapping[str, HostClockReport | None]) -> list[extension.HostOfDomain]:
    """Describe the domain's hosts from their status responses.

    If exactly one host is missing from the responses, it is assumed to be the local host.
    """
    names = sorted(operator.name for operator in state.get_operators_with_permission(Permission.LINK).values())
    default_status: extension.HostStatus = "SERVING" if len(set(names) - others.keys()) == 1 else "UNKNOWN"
    return [
        extension.HostOfDomain(name=name, status=_get_host_status(others[name]) if name in others else default_status)
        for name in names
    ]


def _get_host_status(response: HostClockReport | None) -> extension.HostStatus:
    if response is None:
        return "UNREACHABLE"
    return "SERVING" if response.is_ready else "NOT_SERVING"


def describe_members(
    state: DomainState, reachable: Collection[ModuleId], installed: Mapping[ModuleId, int]
) -> list[extension.MemberOfDomain]:
    """Describe the domain's members (security modules), sorted by name."""
    return [
        extension.MemberOfDomain(
            name=member.name,
            module_id=member.id.hex(),
            role=member.role.name,
            root_slot=member.slot.name,
            is_reachable=member.id in reachable,
            domain_version=installed.get(member.id),
        )
        for member in sorted(state.members, key=lambda member: member.name)
    ]


def describe_domain_keys(state: DomainState) -> list[extension.KeyOfDomain]:
    """Describe the domain keys, oldest first."""
    return [
        extension.KeyOfDomain(
            domain_key_id=key.id.hex(), domain_key_status=key.status.name, added_in_version=key.added_version
        )
        for key in state.domain_keys
    ]


def describe_domain_version(stored: StoredDomainVersion, state: DomainState) -> extension.VersionOfDomain:
    """Describe a version of the domain: what changed, and which security modules are delaying the change.

    ``state`` is the newest installed domain state.
    """
    try:
        change, active_members = _summarize_token(stored.token)
    except FormatError:  # a newer version of Keystead may have written it
        change, active_members = "unknown", {}
    return extension.VersionOfDomain(
        domain_version=stored.version,
        change=change,
        accepted_date=to_api_timestamp(stored.accepted),
        stage=stored.stage.name,
        awaited_members=_list_members_delaying_domain_change(stored, state, active_members),
    )


@lru_cache(maxsize=16)  # each request lists the same tokens, and those of an old domain take 10 ms each
def _summarize_token(token: bytes) -> tuple[str, Mapping[ModuleId, str]]:
    """Return the kind of a token's change, and the names of its active members; raises FormatError."""
    body = domain_token.decode_body(token)
    names = {member: body.state.members_by_id[member].name for member in body.state.active_member_ids}
    return format_request_kind(change_request.CODEC.decode(body.approved.request).kind), names


def _list_members_delaying_domain_change(
    stored: StoredDomainVersion, before: DomainState, active_members: Mapping[ModuleId, str]
) -> list[str]:
    awaited = {
        TokenInstallationStage.ACCEPTED: (active_members.keys() & before.active_member_ids) - stored.promised,
        TokenInstallationStage.SPREADING: active_members.keys() - stored.installed,
    }
    return sorted(active_members[member] for member in awaited.get(stored.stage, ()))


def estimate_rewrap_rate(before: Rotation, after: Rotation, elapsed: float, now: int) -> int:
    """Estimate how many keys per second a domain key rotation is re-encrypting.

    ``before`` and ``after`` are two snapshots of the rotation, taken ``elapsed`` seconds apart.
    """
    measured = round((after.rewrapped - before.rewrapped) / elapsed)
    if not after.limit or now - after.last_rewrap > _ROTATION_STALL_TIMEOUT_MS:
        return measured
    # A throttled rotation writes a batch and then sleeps for longer than the sampling interval. The measured rate is
    # then 0 or far too high, so the configured limit is reported instead.
    return min(measured or after.limit, after.limit)


def describe_rotation(
    rotation: Rotation, state: DomainState, backlog: RotationBacklog, rate: int | None, now: int
) -> extension.RotationOfDomain:
    """Describe a rotation; ``rate`` is None unless keys are being rewrapped."""
    reasons = list_reasons_to_keep_old_keys(
        rotation, state, backlog.keys, backlog.backups, now, backlog.replicas_behind
    )
    waits_for = tuple(reason.text for reason in reasons)
    return extension.RotationOfDomain(
        number=rotation.number,
        stage=rotation.stage.name,
        cause=rotation.cause.name,
        begun_date=to_api_timestamp(rotation.begun),
        is_paused=rotation.is_paused,
        rewrapped_keys=rotation.rewrapped,
        remaining_keys=backlog.keys,
        keys_per_second=rate,
        seconds_left=-(-backlog.keys // rate) if rate else None,
        obstacles=list(waits_for) if rotation.is_unfinished else [],
    )


def describe_backup(
    taken: int,
    needed: frozenset[DomainKeyId] | None,
    content: Backup | None,
    state: DomainState,
    test: tuple[Proof, int] | None,
) -> extension.BackupOfDomain:
    """Report when a backup was taken, and whether it can still be restored.

    A backup can be restored as long as the security modules have all the domain keys that it depends on (``needed``).
    """
    is_restorable = None if needed is None else needed <= {key.id for key in state.domain_keys}
    backup = extension.BackupOfDomain(
        taken_date=to_api_timestamp(taken),
        is_restorable=is_restorable,
        has_way_back=None if content is None else has_dependable_way(find_ways_back(state, content)),
    )
    if test is None:
        return backup
    proof, tested = test
    return msgspec.structs.replace(backup, test_result=proof.name, tested_date=to_api_timestamp(tested))
