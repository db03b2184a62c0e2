"""Decides which secrets an intruder knows who had access until a given time (``docs/how-to/incidents.md``).

Each kind of secret has a *cutoff*: whatever was created up to then is exposed. A cutoff moves forward for as long as
another exposed secret could read or create secrets of that kind. A creation time of 0 is unknown, and so exposed.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

from keystead.core.domain.state import DomainState, Operator, Permission
from keystead.core.identities.revocations import MAX_SESSION_DURATION_MS

NEVER: Final = 2**62
"""The time or version of something that has not happened yet."""


class Kind(StrEnum):
    """The kinds of secrets, in the order in which they must be replaced."""

    RECOVERY_KEY = "recovery-key"
    OPERATOR_KEY = "operator-key"
    MODULE = "module"
    SERVICE_KEY = "service-key"
    DOMAIN_KEY = "domain-key"
    TLS_KEY = "tls-key"
    IDENTITY_STORE = "identity-store"
    ACCESS_KEY = "access-key"
    KMS_KEYS = "kms-keys"
    UNROTATABLE_KEYS = "unrotatable-keys"


class VersionDate(NamedTuple):
    """When a version of the domain was accepted, and when the last module installed it."""

    accepted: int
    installed: int


class OperatorTerm(NamedTuple):
    """A present or former operator, and the versions that added and removed it."""

    operator: Operator
    added: int
    removed: int = NEVER


class KmsKey(NamedTuple):
    """A customer's key, and when it got its current material."""

    material_date: int
    can_rotate: bool


class RegionFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The domain and the keys of one region."""

    name: str
    state: DomainState
    dates: Mapping[int, VersionDate]
    """Pruned versions have none, and neither have those that a restore has replayed."""
    operators: Sequence[OperatorTerm]
    domain_key_dates: Mapping[bytes, int] = {}
    """When the modules were told to install each domain key. These are never pruned."""
    keys: Sequence[KmsKey] = ()

    def find_version_at(self, time: int) -> int:
        """Return the last version that may have existed at this time."""
        known = max((version for version, date in self.dates.items() if date.accepted <= time), default=0)
        first_later = min((version for version in self.dates if version > known), default=self.state.version + 1)
        return first_later - 1

    def find_time_of(self, version: int) -> int:
        """Return the first time at which all modules are known to have had this version."""
        dated = min((later for later in self.dates if later >= version), default=None)
        return NEVER if dated is None else self.dates[dated].installed

    def find_time_of_domain_key(self, key: bytes, version: int) -> int:
        """Return from when the modules used the domain key that a version added."""
        installed = self.find_time_of(version)
        return installed if version in self.dates else min(installed, self.domain_key_dates.get(key, NEVER))


class AccessKey(NamedTuple):
    """A present access key, or one that the identity store's history remembers."""

    id: str
    owner: str
    created: int
    revoked: int = NEVER
    is_administrator: bool = False
    """Whether it may be able to create access keys through the identity service."""
    has_stored_secret: bool = True
    is_deleted: bool = False


class Backup(NamedTuple):
    """An encrypted backup, and the fingerprints of the recovery keys that open it."""

    taken: int
    recipients: Sequence[str]


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """All that decides what is exposed."""

    regions: Sequence[RegionFacts]
    recovery_keys: Mapping[str, int] = {}
    """When each recovery key that opens new backups was created, by fingerprint."""
    former_recovery_keys: Mapping[str, int] = {}
    """The same for the keys that were removed, as far as it was recorded."""
    backups: Sequence[Backup] = ()
    first_backup: int = NEVER
    """When the first encrypted backup was taken."""
    tls_keys: Mapping[str, int] = {}
    identity_store_date: int = 0
    """When the oldest of the identity store's keys that still count was created."""
    identity_store_replacements: Sequence[int] = ()
    access_keys: Sequence[AccessKey] = ()
    has_fixed_link_keys: bool = False
    """Whether new pods start with the link keys that the domain had when it was installed."""
    unexposed_ids: frozenset[str] = frozenset()
    """The modules, operators and recovery keys of which the operator says that the intruder never had them."""


class Secret(msgspec.Struct, frozen=True):
    """A secret that is exposed, and still in use."""

    kind: Kind
    name: str
    id: str = ""
    region: str = ""
    is_newer: bool = False
    """Whether it was created after the intruder's access had ended."""
    is_replaceable: bool = True
    count: int = 1


class Exposure(msgspec.Struct, frozen=True):
    """What is left to replace."""

    secrets: Sequence[Secret]
    rotate_since: int | None
    """When the last region got a domain key that is not exposed; None if one has none yet."""


def find_exposure(facts: Facts, time: int) -> Exposure:
    """Return the secrets in use that were known at ``time``, or that could be learned with those afterwards."""
    recovery_keys = [
        Secret(Kind.RECOVERY_KEY, fingerprint, fingerprint)
        for fingerprint, created in facts.recovery_keys.items()
        if created <= time and fingerprint not in facts.unexposed_ids
    ]
    # A backup has every other secret.
    cutoff = NEVER if recovery_keys else _find_last_readable_backup(facts, time)
    secrets = list(recovery_keys)
    rotate_since = 0
    for region in facts.regions:
        secrets += _find_operators(facts, region, time, cutoff)
        domain_secrets, new_key_time = _find_modules_and_domain_keys(facts, region, time, cutoff)
        secrets += domain_secrets
        rotate_since = max(rotate_since, new_key_time)
    for region in facts.regions:  # new material of a multi-Region key reaches every region
        secrets += _count_kms_keys(region, rotate_since)
    for name, created in facts.tls_keys.items():
        if created <= cutoff:
            secrets.append(Secret(Kind.TLS_KEY, name, is_newer=created > time))
    secrets += _find_identity_secrets(facts, time, cutoff)
    secrets.sort(key=lambda secret: list(Kind).index(secret.kind))
    return Exposure(secrets, None if rotate_since == NEVER else rotate_since)


def _find_last_readable_backup(facts: Facts, time: int) -> int:
    """Return until when backups may have been written for an exposed recovery key, which has since been removed."""
    known = {**facts.former_recovery_keys, **facts.recovery_keys}
    unexposed = facts.unexposed_ids.union(key for key, created in known.items() if created > time)
    readable = [backup.taken for backup in facts.backups if not unexposed.issuperset(backup.recipients)]
    # Records of backups expire, but the backups from before the oldest unexposed key must have had another one.
    oldest_key = min((created for key, created in known.items() if key in unexposed), default=0)
    return max(time, *readable, oldest_key if facts.first_backup < oldest_key else 0)


def _list_exposed_operators(facts: Facts, region: RegionFacts, cutoff: int) -> list[OperatorTerm]:
    version = region.find_version_at(cutoff)
    terms = [term for term in region.operators if term.added <= version]
    return [term for term in terms if term.operator.id.hex() not in facts.unexposed_ids]


def _find_operators(facts: Facts, region: RegionFacts, time: int, cutoff: int) -> Iterator[Secret]:
    version = region.find_version_at(time)
    for operator, added, removed in _list_exposed_operators(facts, region, cutoff):
        if removed == NEVER:
            is_person = operator.permissions == (Permission.GOVERN,)  # a coordinator may govern too
            kind = Kind.OPERATOR_KEY if is_person else Kind.SERVICE_KEY
            is_fixed_link = facts.has_fixed_link_keys and Permission.LINK in operator.permissions
            yield Secret(kind, operator.name, operator.id.hex(), region.name, added > version, not is_fixed_link)


def _find_modules_and_domain_keys(
    facts: Facts, region: RegionFacts, time: int, cutoff: int
) -> tuple[list[Secret], int]:
    """Also return when the region got its first domain key that no exposed module has received."""
    state, version, last_exposed_version = region.state, region.find_version_at(time), region.find_version_at(cutoff)
    # A module stays exposed when it renews its sealing key, because its identity key stays the same.
    exposed = {entry.module for entry in state.holders if entry.since <= last_exposed_version}
    exposed = {module for module in exposed if module.hex() not in facts.unexposed_ids}
    original = {entry.module for entry in state.holders if entry.since <= version}
    secrets = [
        Secret(Kind.MODULE, member.name, member.id.hex(), region.name, member.id not in original)
        for member in sorted(state.members, key=lambda member: member.name)
        if member.id in exposed
    ]
    last_departure = max((entry.until or NEVER for entry in state.holders if entry.module in exposed), default=0)
    new_keys = [key for key in state.all_domain_keys if key.added_version > last_departure]
    first = min(new_keys, key=lambda key: key.added_version, default=None)
    new_key_time = NEVER if first is None else region.find_time_of_domain_key(first.id, first.added_version)
    secrets += [
        Secret(Kind.DOMAIN_KEY, key.id.hex()[:8], key.id.hex(), region.name, key.added_version > version)
        for key in state.domain_keys
        if key.added_version <= last_departure or new_key_time == NEVER
    ]
    return secrets, new_key_time


def _count_kms_keys(region: RegionFacts, cutoff: int) -> Iterator[Secret]:
    exposed = [key for key in region.keys if key.material_date < cutoff]
    for kind, can_rotate in ((Kind.KMS_KEYS, True), (Kind.UNROTATABLE_KEYS, False)):
        if count := sum(key.can_rotate == can_rotate for key in exposed):
            name = "1 key" if count == 1 else f"{count} keys"
            yield Secret(kind, name, region=region.name, is_replaceable=can_rotate, count=count)


def _find_identity_secrets(facts: Facts, time: int, cutoff: int) -> Iterator[Secret]:
    region = facts.regions[0]
    # Authentication services send each other the identity store with its keys.
    for term in _list_exposed_operators(facts, region, cutoff):
        if Permission.VOUCH in term.operator.permissions:
            cutoff = max(cutoff, region.find_time_of(term.removed))
    if facts.identity_store_date <= cutoff:
        yield Secret(Kind.IDENTITY_STORE, "its keys", is_newer=facts.identity_store_date > time)
        yield from _find_access_keys(facts, time, NEVER)
        return
    later = [replaced for replaced in facts.identity_store_replacements if replaced > cutoff]
    first = min(later, default=facts.identity_store_date)
    # Forged sessions outlast a replacement that does not end them, such as the automatic one.
    last = max((replaced for replaced in later if replaced <= first + MAX_SESSION_DURATION_MS), default=first)
    yield from _find_access_keys(facts, time, last)


def _find_access_keys(facts: Facts, time: int, cutoff: int) -> Iterator[Secret]:
    has_iam_api = any(Permission.IDENTIFY in term.operator.permissions for term in facts.regions[0].operators)
    for key in sorted(facts.access_keys, key=lambda key: key.created):
        if has_iam_api and key.is_administrator and _is_access_key_exposed(key, time, cutoff, has_iam_api=True):
            cutoff = max(cutoff, key.revoked)
    for key in facts.access_keys:
        if not key.is_deleted and _is_access_key_exposed(key, time, cutoff, has_iam_api=has_iam_api):
            yield Secret(Kind.ACCESS_KEY, key.owner, key.id, is_newer=key.created > time)


def _is_access_key_exposed(key: AccessKey, time: int, cutoff: int, *, has_iam_api: bool) -> bool:
    if key.has_stored_secret:
        return key.created <= cutoff
    # Only its owner has the secret of an asymmetric access key, but the intruder may have registered it.
    return has_iam_api and time < key.created <= cutoff
