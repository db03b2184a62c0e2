"""Change requests, and the operators' signatures on them.

A request names the domain, the domain token that it changes, and one change. Operators sign its bytes in the SSHSIG
format, for example with ``ssh-keygen -Y sign``. A signature is valid only for this request and this token.
"""

from collections.abc import Iterable
from typing import Annotated, Any, Final, TypeAlias

import msgspec
from msgspec import Meta

from keystead.core.domain.placement import DomainAttributes
from keystead.core.domain.quorum import QuorumRules, RequestKind
from keystead.core.domain.state import DomainSettings, Member, Operator, Permission, omit_unused_switches
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.identifiers import AccountId, KeyId, OperatorId, Region, key_id_from_arn
from keystead.primitives.openssh import OperatorKey

SSHSIG_NAMESPACE: Final = "keystead.change-request.v1"
CHANGE_REQUEST_TYPE_NAME: Final = "keystead change request"
MAX_OPERATORS_PER_HOST: Final = 8
"""Maximum number of operators in a request that adds a host."""
MAX_KEYS_PER_DISCARD: Final = 256
MAX_KEYS_PER_UNDELETION: Final = 256
_YEAR_10000_MS: Final = 253_402_300_800_000
"""Later dates could not be shown to the operators who sign."""


class AddDomainKey(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.ADD_DOMAIN_KEY)):
    """Add a new domain key, which becomes the newest."""


class AddMember(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.ADD_MEMBER)):
    """Add a security module."""

    member: Member


class RemoveMember(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.REMOVE_MEMBER)):
    """Remove a security module."""

    member: Bytes16
    lost: bool = False
    """Whether the quorum declares that the module is destroyed and will never run again."""


class AddOperator(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.ADD_OPERATOR)):
    """Add an operator, or change the name or permissions of an existing one."""

    operator: Operator


class RemoveOperator(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.REMOVE_OPERATOR)):
    """Remove an operator permanently."""

    operator: Bytes16


class ReplaceQuorumRules(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.CHANGE_RULES)):
    """Replace all quorum rules."""

    rules: QuorumRules


class RetireDomainKey(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.RETIRE_DOMAIN_KEY)):
    """Retire a domain key: members keep it but stop decrypting with it. The newest key cannot be retired."""

    key: Bytes16


class DropDomainKey(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.DROP_DOMAIN_KEY)):
    """Delete a retired domain key permanently.

    The remaining domain keys are encrypted to new sealing keys, which the remaining members supply in ``offers``.
    """

    key: Bytes16
    offers: tuple[bytes, ...]
    """The signed offer of a new sealing key from each remaining member, sorted by member id."""
    parked: tuple[Bytes16, ...]
    """Members that are removed from the domain because they did not offer a new sealing key, sorted by id."""


class AbandonPendingDomainToken(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.ABANDON)):
    """Cancel a domain token that members have promised to install. This change produces no new token."""

    successor: Bytes32
    lost: tuple[Bytes16, ...]
    """Members, sorted by id, that the quorum declares destroyed: they will never install the successor."""


class RecoverDomain(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.RECOVER)):
    """Replace the list of members after some were lost. The new list is sorted by id."""

    members: tuple[Member, ...]


class ReinstateDomainKey(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.REINSTATE_DOMAIN_KEY)):
    """Decrypt with a retired domain key again."""

    key: Bytes16


class RenewSealingKey(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.RENEW_HOLDER)):
    """Replace the sealing key of one member."""

    offer: bytes


class MarkSealingKeysDestroyed(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.RECORD_DESTRUCTION)):
    """Record a module's statement that it destroyed its previous sealing keys."""

    attestation: bytes


class ReplaceDomainSettings(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.CHANGE_PARAMETERS)):
    """Replace the domain's settings."""

    parameters: DomainSettings


class DamagedKey(msgspec.Struct, frozen=True, array_like=True):
    """The damaged parts of one customer key's record."""

    key: str
    """The key's ARN."""
    versions: tuple[Annotated[int, Meta(ge=0)], ...]
    """The sorted numbers of the key versions whose encrypted material is damaged. Empty if the metadata record is
    damaged, in which case the whole key is lost.
    """

    def __post_init__(self) -> None:
        """Reject a string that is not a key ARN, and versions that are unsorted or duplicated."""
        if key_id_from_arn(self.key) is None or list(self.versions) != sorted(set(self.versions)):
            raise ValueError(
                "each entry in the list of damaged keys must have a valid key ARN and sorted, unique version numbers"
            )

    @property
    def is_lost(self) -> bool:
        """Whether the whole key is lost."""
        return not self.versions

    @property
    def key_id(self) -> KeyId:
        """The key's id."""
        return KeyId(self.key.rpartition("/")[2])


class DiscardDamagedKeys(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.DISCARD_DAMAGED)):
    """Remove damaged parts of customers' key records. Produces no token."""

    keys: Annotated[tuple[DamagedKey, ...], Meta(min_length=1, max_length=MAX_KEYS_PER_DISCARD)]
    """Sorted by ARN."""

    def __post_init__(self) -> None:
        """Reject keys that are unsorted or duplicated."""
        named = [damaged.key for damaged in self.keys]
        if named != sorted(set(named)):
            raise ValueError("damaged keys must be sorted by ARN, without duplicates")


class DeletedKey(msgspec.Struct, frozen=True, array_like=True):
    """One deletion of a customer's key."""

    key: str
    """The key's ARN."""
    date: Annotated[int, Meta(ge=1, lt=_YEAR_10000_MS)]
    """The deletion date in milliseconds since the epoch, which tells this deletion from any later one."""

    def __post_init__(self) -> None:
        """Reject a string that is not a key ARN."""
        if key_id_from_arn(self.key) is None:
            raise ValueError("each deleted key must have a valid key ARN")

    @property
    def key_id(self) -> KeyId:
        """The key's id."""
        return KeyId(self.key.rpartition("/")[2])

    @property
    def owner(self) -> tuple[AccountId, Region]:
        """The key's account and region."""
        *_, region, account, _ = self.key.split(":")
        return AccountId(account), Region(region)


class UndeleteKeys(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.UNDELETE_KEYS)):
    """Bring back customers' keys whose scheduled deletion has taken effect. Produces no token."""

    keys: Annotated[tuple[DeletedKey, ...], Meta(min_length=1, max_length=MAX_KEYS_PER_UNDELETION)]
    """Sorted by ARN."""

    def __post_init__(self) -> None:
        """Reject keys that are unsorted or duplicated."""
        named = [deleted.key for deleted in self.keys]
        if named != sorted(set(named)):
            raise ValueError("deleted keys must be sorted by ARN, without duplicates")


class AddHost(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.ADD_HOST)):
    """Add a host: its security modules, and the operators of its services, with one approval."""

    member: Member
    operators: Annotated[tuple[Operator, ...], Meta(min_length=1, max_length=MAX_OPERATORS_PER_HOST)]
    """Sorted by id. None of them may have the GOVERN permission, which allows signing change requests."""
    other_members: Annotated[tuple[Member, ...], Meta(max_length=63)] = ()
    """The host's other modules, sorted by id. The encoding omits this field if it is empty."""

    def __post_init__(self) -> None:
        """Reject unsorted or duplicated operators and modules, and operators that could sign change requests."""
        # Stops a joining host from gaining a vote in the quorum through one of its services.
        listed = [operator.id for operator in self.operators]
        if listed != sorted(set(listed)) or any(Permission.GOVERN in entry.permissions for entry in self.operators):
            raise ValueError(
                "the new host's services must be sorted by ID, without duplicates, "
                "and must not have the 'govern' permission, which allows signing change requests"
            )
        others = [member.id for member in self.other_members]
        if others != sorted(set(others)) or self.member.id in others:
            raise ValueError("a host's modules must be sorted, without duplicates")

    @property
    def members(self) -> tuple[Member, ...]:
        """The host's security modules, which become members of the domain."""
        return (self.member, *self.other_members)


def omit_empty_field_from_add_host(fields: list[Any]) -> None:
    """Remove ``other_members`` from an encoded AddHost if it is empty, as the signed form requires."""
    if not fields[-1]:
        fields.pop()


class RemoveHost(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.REMOVE_HOST)):
    """Remove hosts with one approval: their security modules and, permanently, the operators of their services.

    These operators are also removed from the quorum rules for routine changes (domain key rotation) that name them.
    """

    members: Annotated[tuple[Bytes16, ...], Meta(max_length=64)]
    """Sorted module ids. Empty if the modules have already left, for example in a recovery."""
    operators: Annotated[tuple[Bytes16, ...], Meta(max_length=64)]
    """Sorted operator ids."""
    lost: bool = False
    """Whether the quorum declares that the modules are destroyed and will never run again."""

    def __post_init__(self) -> None:
        """Reject ids that are unsorted or duplicated, and a request that removes nothing."""
        if not self.members and (self.lost or not self.operators):
            raise ValueError(
                "a request to remove a host must list at least one module or operator; "
                "if it declares modules lost, it must list at least one module"
            )
        if any(list(ids) != sorted(set(ids)) for ids in (self.members, self.operators)):
            raise ValueError("the ids of the modules and operators to remove must be sorted, without duplicates")


class ReplaceDomainAttributes(msgspec.Struct, frozen=True, array_like=True, tag=int(RequestKind.CHANGE_PLACEMENT)):
    """Replace the attributes of modules and operators, and the attributes that the domain requires."""

    placement: DomainAttributes


DomainChange: TypeAlias = (
    AddDomainKey
    | AddMember
    | RemoveMember
    | AddOperator
    | RemoveOperator
    | ReplaceQuorumRules
    | RetireDomainKey
    | DropDomainKey
    | AbandonPendingDomainToken
    | RecoverDomain
    | ReinstateDomainKey
    | RenewSealingKey
    | MarkSealingKeysDestroyed
    | ReplaceDomainSettings
    | DiscardDamagedKeys
    | AddHost
    | ReplaceDomainAttributes
    | RemoveHost
    | UndeleteKeys
)
CHANGES_WITHOUT_NEW_DOMAIN_TOKEN: Final = (AbandonPendingDomainToken, DiscardDamagedKeys, UndeleteKeys)
"""Changes that leave the domain's state unchanged."""


class ChangeRequest(msgspec.Struct, frozen=True, array_like=True):
    """A request for one change of one specific state."""

    domain: Bytes32
    predecessor: Bytes32
    """SHA-256 of the domain token that this changes; of the genesis body for version 1."""
    change: DomainChange
    expires: Annotated[int, Meta(ge=0, lt=2**53)]
    """Expiry in milliseconds since the epoch. After it, modules refuse to commit to a token for this request."""
    nonce: Bytes16

    @property
    def kind(self) -> RequestKind:
        """The kind of request."""
        return REQUEST_KINDS[type(self.change)]


REQUEST_KINDS: Final = {
    AddDomainKey: RequestKind.ADD_DOMAIN_KEY,
    AddMember: RequestKind.ADD_MEMBER,
    RemoveMember: RequestKind.REMOVE_MEMBER,
    AddOperator: RequestKind.ADD_OPERATOR,
    RemoveOperator: RequestKind.REMOVE_OPERATOR,
    ReplaceQuorumRules: RequestKind.CHANGE_RULES,
    RetireDomainKey: RequestKind.RETIRE_DOMAIN_KEY,
    DropDomainKey: RequestKind.DROP_DOMAIN_KEY,
    AbandonPendingDomainToken: RequestKind.ABANDON,
    RecoverDomain: RequestKind.RECOVER,
    ReinstateDomainKey: RequestKind.REINSTATE_DOMAIN_KEY,
    RenewSealingKey: RequestKind.RENEW_HOLDER,
    MarkSealingKeysDestroyed: RequestKind.RECORD_DESTRUCTION,
    ReplaceDomainSettings: RequestKind.CHANGE_PARAMETERS,
    DiscardDamagedKeys: RequestKind.DISCARD_DAMAGED,
    AddHost: RequestKind.ADD_HOST,
    ReplaceDomainAttributes: RequestKind.CHANGE_PLACEMENT,
    RemoveHost: RequestKind.REMOVE_HOST,
    UndeleteKeys: RequestKind.UNDELETE_KEYS,
}


def _omit_empty_optional_fields(request: list[Any]) -> None:
    change = request[ChangeRequest.__struct_fields__.index("change")]
    if change[0] == RequestKind.ADD_HOST:
        omit_empty_field_from_add_host(change)
    elif change[0] == RequestKind.CHANGE_PARAMETERS:
        omit_unused_switches(change[1])


CODEC: Final[DocumentCodec[ChangeRequest]] = DocumentCodec(
    ChangeRequest, CHANGE_REQUEST_TYPE_NAME, 1, _omit_empty_optional_fields
)


class OperatorSignature(msgspec.Struct, frozen=True, array_like=True):
    """An operator's binary SSHSIG signature."""

    operator: Bytes16
    signature: bytes


class ApprovedRequest(msgspec.Struct, frozen=True, array_like=True):
    """The encoded request and its signatures."""

    request: bytes
    signatures: Annotated[tuple[OperatorSignature, ...], Meta(max_length=64)]


APPROVED_REQUEST_CODEC: Final[DocumentCodec[ApprovedRequest]] = DocumentCodec(
    ApprovedRequest, "keystead approved change request", 1
)


def deduplicate_signatures(signatures: Iterable[OperatorSignature]) -> tuple[OperatorSignature, ...]:
    """Return one signature per operator. Additional ones do not count toward the quorum."""
    return tuple({signature.operator: signature for signature in signatures}.values())


def sign_request(request: bytes, operator: OperatorId, key: OperatorKey) -> OperatorSignature:
    """Sign an encoded request as an operator."""
    return OperatorSignature(operator, key.sign(SSHSIG_NAMESPACE, request))
