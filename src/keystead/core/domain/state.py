"""The state of a domain at one version: members, operators, permissions, rules and domain keys."""

from bisect import bisect_left
from collections.abc import Mapping
from enum import IntEnum, unique
from functools import cached_property
from itertools import accumulate
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from keystead.core.domain.placement import DomainAttributes
from keystead.core.domain.quorum import QuorumRules
from keystead.core.encoding import Bytes16, Bytes32
from keystead.errors import NoDomain, NotPermitted, UnknownOperator
from keystead.identifiers import DomainId, DomainKeyId, ModuleId, OperatorId
from keystead.primitives import hpke
from keystead.primitives.digest import format_fingerprint, hash_with_label
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorPublicKey
from keystead.primitives.signatures import IdentityPublicKey

Name = Annotated[str, Meta(min_length=1, max_length=64, pattern=r"\A[a-z0-9][a-z0-9._-]*\Z")]
Version = Annotated[int, Meta(ge=0, lt=2**53)]
DEVICE_KEY_BYTES = 384
"""Size of the modulus of an HSM's RSA key. A key that is wrapped with that RSA key has the same size."""
SealingKey = Annotated[
    bytes, Meta(min_length=hpke.PUBLIC_KEY_BYTES, max_length=hpke.PUBLIC_KEY_BYTES + DEVICE_KEY_BYTES)
]
"""An HPKE public key. If the member's domain keys are in an HSM, the modulus of the HSM's RSA key is appended."""
ID_SIZE = 16


@unique
class Permission(IntEnum):
    """A permission that an operator can hold. Numbers are never reused."""

    GOVERN = 1
    """Sign change requests."""
    CARRY = 2
    """Deliver domain tokens to modules. For the coordinator."""
    SERVE = 3
    """Use customers' keys for authenticated requests. For front ends."""
    VOUCH = 4
    """Authenticate customers' requests. For authentication services."""
    LINK = 5
    """Connect to the services that other hosts offer. For link services, which connect the hosts."""
    IDENTIFY = 6
    """Forward requests for AWS STS and AWS IAM. For identity services."""
    KMIP = 7
    """Use KMIP objects for clients that present a registered certificate. For KMIP services."""


@unique
class RootSlotKind(IntEnum):
    """Where the root secret that protects a module's private keys is stored. Numbers are never reused.

    The kind determines whether replacing a module's sealing key really destroys the previous key.
    """

    FILE = 1
    """A secret in a file: an old copy of the disk still opens previous keys."""
    MEMORY = 2
    """The memory of other modules: the module can only restart while one of them runs."""
    PKCS11 = 3
    """An object in an HSM, which deletes the old secret when it is replaced."""


@unique
class MemberRole(IntEnum):
    """The purpose of a member, chosen by the quorum. Numbers are never reused."""

    ACTIVE = 1
    """It serves requests, and must commit to (promise) each new domain token before the token is installed."""
    RECOVERY = 2
    """It has all domain keys, but stays offline until all other members are lost. No change waits for it."""


class Member(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """A security module that belongs to the domain."""

    name: Name
    ed25519: Bytes32
    mldsa65: Annotated[bytes, Meta(min_length=1952, max_length=1952)]
    sealing: SealingKey
    """The public keys that the member's domain keys are sealed to."""
    slot: RootSlotKind
    """Where the module stores the root secret that protects its private keys, as reported by the module."""
    role: MemberRole

    def __post_init__(self) -> None:
        """Reject a sealing key of the wrong size, and an HSM's RSA key for a member without an HSM."""
        check_sealing_key(self.sealing, self.slot)

    @classmethod
    def from_public_keys(
        cls,
        name: str,
        identity: IdentityPublicKey,
        sealing: bytes,
        slot: RootSlotKind = RootSlotKind.FILE,
        role: MemberRole = MemberRole.ACTIVE,
    ) -> Member:
        """Create a member from its public keys."""
        return cls(name, identity.ed25519, identity.mldsa65, sealing, slot, role)

    @property
    def identity(self) -> IdentityPublicKey:
        """The public keys that verify the module's signatures."""
        return IdentityPublicKey(ed25519=self.ed25519, mldsa65=self.mldsa65)

    @property
    def hpke_public_key(self) -> bytes:
        """The HPKE public key with which this module receives domain keys."""
        return self.sealing[: hpke.PUBLIC_KEY_BYTES]

    @property
    def hsm_rsa_modulus(self) -> bytes:
        """The RSA modulus of the module's HSM, or empty if the module does not keep its domain keys in an HSM."""
        return self.sealing[hpke.PUBLIC_KEY_BYTES :]

    @cached_property
    def id(self) -> ModuleId:
        """The module's id. It is derived from the identity keys, and stays the same when the sealing key is renewed."""
        return derive_module_id(self.identity)


class Operator(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """A person or service with permissions in the domain."""

    name: Name
    key: bytes
    """The public key in OpenSSH's wire format."""
    permissions: tuple[Permission, ...]
    """Sorted, without duplicates."""

    def __post_init__(self) -> None:
        """Reject permissions that are unsorted or duplicated."""
        if list(self.permissions) != sorted(set(self.permissions)):
            raise ValueError("permissions must be sorted, without duplicates")

    @classmethod
    def from_public_key(cls, name: str, public: OperatorPublicKey, permissions: frozenset[Permission]) -> Operator:
        """Create an operator from its public key."""
        return cls(name, public.to_wire(), tuple(sorted(permissions)))

    @cached_property
    def public_key(self) -> OperatorPublicKey:
        """The decoded public key; raises FormatError if it is invalid."""
        return OperatorPublicKey.from_wire(self.key)

    @cached_property
    def id(self) -> OperatorId:
        """The operator's id, derived from the key."""
        return derive_operator_id(self.public_key)


@unique
class DomainKeyStatus(IntEnum):
    """How members use a domain key. Numbers are never reused."""

    ACTIVE = 1
    """Members decrypt with it. They encrypt with the newest active key only."""
    RETIRED = 2
    """Members keep it but do not use it, until it is dropped or reinstated."""


class DomainKeyEntry(msgspec.Struct, frozen=True, array_like=True):
    """A domain key in the domain's state: its id, and a commitment to the secret key."""

    id: Bytes16
    commitment: Bytes32
    added_version: Version
    """The version that added the key."""
    status: DomainKeyStatus = DomainKeyStatus.ACTIVE


class DroppedDomainKey(msgspec.Struct, frozen=True, array_like=True):
    """A domain key that was deleted. Tokens from ``dropped_version`` on do not contain it."""

    id: Bytes16
    added_version: Version
    dropped_version: Version


@unique
class SealingKeyStatus(IntEnum):
    """The status of the private part of a sealing key. Numbers are never reused."""

    HOLDS = 1
    """It is in use by a member."""
    RENEWED = 2
    """It was replaced. The member destroys it when it installs the token with the replacement."""
    OUTSTANDING = 3
    """Unknown: the member left, or is a recovery member, which may not have installed the newer token."""
    DESTROYED = 4
    """The module attested its destruction, and a quorum recorded that."""


class Holder(msgspec.Struct, frozen=True, array_like=True):
    """A module's sealing key that could decrypt the domain keys of versions ``since`` to ``until`` (exclusive)."""

    module: Bytes16
    sealing: Bytes32
    """SHA-256 of the public key."""
    slot: RootSlotKind
    since: Version
    until: Version = 0
    """0 while it is in use."""
    fate: SealingKeyStatus = SealingKeyStatus.HOLDS

    @property
    def may_still_exist(self) -> bool:
        """Whether the private key is in use, or its destruction is not recorded."""
        return self.fate not in {SealingKeyStatus.RENEWED, SealingKeyStatus.DESTROYED}


class DomainSettings(msgspec.Struct, frozen=True, array_like=True):
    """Settings that a quorum can change."""

    retirement_ms: Annotated[int, Meta(ge=0, lt=2**53)] = 3_600_000
    """How long a domain key must be retired before members agree to destroy (drop) it."""
    has_bounded_history: bool = False
    """Whether the tokens of old rotations are pruned. This cannot be undone (``spec/bounded-history.md``)."""
    has_salted_branch_ids: bool = False
    """Whether a drop that is installed again gets another branch ID. Needs a bounded history, and cannot be undone."""


class Lineage(msgspec.Struct, frozen=True, array_like=True):
    """A state's record of earlier versions, so that their tokens can be pruned."""

    authority_changes: tuple[Version, ...] = ()
    """The first version with a bounded history, and each later one that changed more than a rotation does."""
    branch_ids: bytes = b""
    """A short hash of the request of each of these versions and of each drop, concatenated."""


class DomainState(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """The complete state of a domain at one version."""

    domain: Bytes32
    version: Version
    members: tuple[Member, ...]
    """Sorted by id."""
    operators: tuple[Operator, ...]
    """Sorted by id."""
    rules: QuorumRules
    domain_keys: tuple[DomainKeyEntry, ...]
    """Oldest first. The last one encrypts all new data."""
    removed_operators: tuple[Bytes16, ...] = ()
    """Ids of removed operators, sorted. They can never be added again."""
    parameters: DomainSettings = DomainSettings()
    dropped: tuple[DroppedDomainKey, ...] = ()
    """In the order in which they were dropped."""
    holders: tuple[Holder, ...] = ()
    """Every sealing key to which the domain keys in a token were ever encrypted, oldest first."""
    placement: DomainAttributes = DomainAttributes()
    lineage: Lineage = Lineage()
    """Empty unless the history is bounded."""

    @property
    def domain_id(self) -> DomainId:
        """The domain's id."""
        return DomainId(self.domain)

    @property
    def newest_key_id(self) -> DomainKeyId:
        """The domain key that encrypts all new data; raises NoDomain if there is none yet."""
        if not self.domain_keys:
            raise NoDomain("the domain has no domain key yet")
        return DomainKeyId(self.domain_keys[-1].id)

    @property
    def all_domain_keys(self) -> tuple[DroppedDomainKey | DomainKeyEntry, ...]:
        """The dropped domain keys, followed by the present ones."""
        return (*self.dropped, *self.domain_keys)

    @property
    def retired_key_ids(self) -> frozenset[DomainKeyId]:
        """The ids of retired domain keys."""
        return frozenset(DomainKeyId(entry.id) for entry in self.domain_keys if entry.status is DomainKeyStatus.RETIRED)

    @cached_property
    def members_by_id(self) -> Mapping[ModuleId, Member]:
        """The members by id."""
        return {member.id: member for member in self.members}

    @cached_property
    def operators_by_id(self) -> Mapping[OperatorId, Operator]:
        """The operators by id."""
        return {operator.id: operator for operator in self.operators}

    def find_member(self, module: ModuleId) -> Member | None:
        """Return the member with this id, or None."""
        return self.members_by_id.get(module)

    def find_operator(self, operator: OperatorId) -> Operator | None:
        """Return the operator with this id, or None."""
        return self.operators_by_id.get(operator)

    def require_approver_or_submitter(self, operator: OperatorId, who: str) -> Operator:
        """Return the operator if it may approve or deliver domain changes; raises UnknownOperator, NotPermitted.

        ``who`` names the operator in the error message.
        """
        found = self.find_operator(operator)
        if found is None:
            raise UnknownOperator(f"{who} is not an operator of this domain")
        if {Permission.GOVERN, Permission.CARRY}.isdisjoint(found.permissions):
            raise NotPermitted(f"{who} may neither govern nor carry")
        return found

    @property
    def active_member_ids(self) -> frozenset[ModuleId]:
        """The ids of the active members."""
        return frozenset(member.id for member in self.members if member.role is MemberRole.ACTIVE)

    @property
    def is_memory_only(self) -> bool:
        """Whether every member keeps its root secret only in memory. Stopping them all then loses the domain keys."""
        return all(member.slot is RootSlotKind.MEMORY for member in self.members)

    def find_domain_key(self, key: DomainKeyId) -> DomainKeyEntry | None:
        """Return the domain key with this id, or None."""
        return next((entry for entry in self.domain_keys if entry.id == key), None)

    def list_recipients_of_domain_key(self, *keys: DomainKeyId) -> tuple[Holder, ...]:
        """Return every module public key that one of these domain keys was encrypted to, including destroyed ones."""
        wanted, future = set(keys), self.version + 1
        lifetimes = [(entry.added_version, entry.dropped_version) for entry in self.dropped if entry.id in wanted]
        lifetimes += [(entry.added_version, future) for entry in self.domain_keys if entry.id in wanted]
        lifetimes.sort()
        # Keys and holders both grow with each rotation, so comparing all pairs would take seconds.
        additions = [added for added, _ in lifetimes]
        latest_drops = list(accumulate((dropped for _, dropped in lifetimes), max, initial=0))

        def is_recipient(holder: Holder) -> bool:
            keys_added_before_its_end = bisect_left(additions, holder.until or future)
            return holder.since < latest_drops[keys_added_before_its_end]

        return tuple(filter(is_recipient, self.holders))

    def get_operators_with_permission(self, permission: Permission) -> Mapping[OperatorId, Operator]:
        """Return the operators with a permission, by id."""
        return {operator.id: operator for operator in self.operators if permission in operator.permissions}


def omit_empty_field_from_state(fields: list[Any]) -> None:
    """Remove the unused optional fields from an encoded state, as its signed form requires."""
    names = DomainState.__struct_fields__
    omit_unused_switches(fields[names.index("parameters")])
    while len(fields) > names.index("placement") and not any(fields[-1]):
        fields.pop()


def omit_unused_switches(settings: list[Any]) -> None:
    """Remove the false switches from the end of encoded settings, as their signed form requires."""
    while settings[-1] is False:
        settings.pop()


def check_sealing_key(sealing: bytes, slot: RootSlotKind) -> None:
    """Raise ValueError if a module's public encryption key (sealing key) has the wrong size.

    Only a module whose root secret is in an HSM may append the HSM's RSA modulus to the key.
    """
    sizes = (0, DEVICE_KEY_BYTES) if slot is RootSlotKind.PKCS11 else (0,)
    if len(sealing) - hpke.PUBLIC_KEY_BYTES not in sizes:
        raise ValueError(f"the module's public encryption key has the wrong size: {len(sealing)} bytes")


def derive_operator_id(public: OperatorPublicKey) -> OperatorId:
    """Return the id of the operator with this public key."""
    return OperatorId(hash_with_label(DomainSeparationLabel.OPERATOR_ID, public.to_wire())[:ID_SIZE])


def compute_module_fingerprint(identity: IdentityPublicKey, sealing: bytes, slot: RootSlotKind) -> str:
    """Return the fingerprint that operators compare before adding a module.

    It covers the module's public keys and its kind of root secret storage.
    """
    kind = bytes((slot,))
    return format_fingerprint(
        hash_with_label(DomainSeparationLabel.MODULE_FINGERPRINT, identity.ed25519, identity.mldsa65, sealing, kind)
    )


def derive_module_id(identity: IdentityPublicKey) -> ModuleId:
    """Return the id of the module with these public keys."""
    return ModuleId(hash_with_label(DomainSeparationLabel.MODULE_ID, identity.ed25519, identity.mldsa65)[:ID_SIZE])
