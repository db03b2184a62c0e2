"""The context that an operation's handler receives (``OperationContext``), and its result (``OperationResult``).

``build_key_change`` records the request's unique ID (its *proof* ID) in the changed key's metadata, which prevents
replay.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any, Final, Protocol, TypeAlias

import msgspec

from keystead.core.domain.state import DomainState
from keystead.core.keys.attachments import KeyGrant
from keystead.core.keys.metadata import ReplayProtectionEntry
from keystead.core.keys.next_state import build_next_state
from keystead.core.keys.record import (
    KeyChange,
    KeyRecord,
    KeyTransaction,
    VerifiedKeyRecord,
    apply_key_change,
    verify_key_record,
)
from keystead.core.keys.schedule import DEFAULT_HOLD_TERMS, HoldTerms
from keystead.core.keys.vault import Vault
from keystead.core.operations.key_store_port import CustomKeyStoreClient, UnconfiguredKeyStoreClient
from keystead.core.operations.lookup import Lookup
from keystead.core.operations.quotas import build_throttling_error
from keystead.core.operations.recipients import AttestedRecipient, RecipientVerifier, RejectAllAttestationVerifier
from keystead.core.operations.required_permissions import RequiredPermissions
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.grants import Grant, NewGrant
from keystead.core.policy.request import RequestContext
from keystead.core.protocols.aws_json.extension import (
    END_KEY_MATERIAL_OPERATION,
    HAND_OVER_KEY_OPERATION,
    SHRED_KEY_OPERATION,
    SUSPEND_KEY_OPERATION,
)
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.event_counts import CountQuery
from keystead.core.protocols.event_lookup import EventPageRequest
from keystead.core.protocols.proof import Claims, IdentityPolicyClaims
from keystead.core.replication.message import ReplicationMessenger
from keystead.errors import ProofReplayed, ServiceError
from keystead.identifiers import AccountId, AliasName, KeyId, Region

EventPermitIssuer: TypeAlias = Callable[[EventPageRequest | CountQuery, int], bytes]
"""Returns a module's permit to read or count events until a time, in milliseconds since the Unix epoch."""
ConstraintInputs: TypeAlias = tuple[Mapping[str, str], NewGrant | None]
"""The values that grant constraints test: the encryption context and, for ``kms:CreateGrant``, the new grant."""
MAX_RECENT_UPDATES_PER_KEY: Final = 256
"""Limit on the changes to one key within the time for which an authenticated request stays valid. The key's metadata
must remember each of these requests to prevent replay.
"""
MAX_RECENT_UPDATES_TO_REVOKE_GRANT: Final = 384
"""A higher limit for RevokeGrant, so that an attacker cannot block it by creating grants."""
MAX_RECENT_UPDATES_TO_LOCK_DOWN_KEY: Final = 512
"""The highest limit, for operations that restrict a key, so that less privileged callers cannot block them."""
_OPERATIONS_THAT_SHRED_OR_SUSPEND: Final = (
    END_KEY_MATERIAL_OPERATION,
    HAND_OVER_KEY_OPERATION,
    SHRED_KEY_OPERATION,
    SUSPEND_KEY_OPERATION,
)
_MAX_RECENT_UPDATES_BY_OPERATION: Final = {"RevokeGrant": MAX_RECENT_UPDATES_TO_REVOKE_GRANT} | dict.fromkeys(
    (
        "DeleteImportedKeyMaterial",
        "DisableKey",
        "PutKeyPolicy",
        "ScheduleKeyDeletion",
        *_OPERATIONS_THAT_SHRED_OR_SUSPEND,
    ),
    MAX_RECENT_UPDATES_TO_LOCK_DOWN_KEY,
)


class ActionOnResource(msgspec.Struct, frozen=True, gc=False):
    """An action on a resource that the caller must be authorized for."""

    action: str
    """Such as ``kms:Encrypt``."""
    resource: str
    """ARN of the key or alias; ``*`` for operations on neither."""
    key: VerifiedKeyRecord | None
    """The key whose policy applies; None if identity policies alone decide."""
    conditions: Callable[[], Mapping[str, ConditionValue]] = dict
    """Returns the operation's condition keys. Called only if a policy reads one."""
    constraint_inputs: Callable[[], ConstraintInputs] = lambda: ({}, None)
    """Returns the values that grant constraints test. Called only if the key has grants that depend on them."""
    is_creators_right: bool = False
    """See ``RequiredPermission``."""


class AuthorizationRequest(msgspec.Struct, frozen=True, gc=False):
    """The cache key of an authorization: every input to the decision except the condition keys."""

    operation: Hashable
    """The row in the table of operations rather than its name, because two rows may share a name."""
    lookup: Lookup
    keys: tuple[VerifiedKeyRecord, ...]
    permissions: RequiredPermissions
    principal: str
    account: str
    region: str
    attached: IdentityPolicyClaims | None
    account_policies: tuple[str, ...]
    session_origin: str | None = None
    """Sessions with the same ARN can come from different identity providers."""


class ValidatedPolicy(msgspec.Struct, frozen=True, gc=False):
    """A valid new key policy."""

    text: str
    """The policy as it is stored, with unique ids in place of ARNs."""
    signers: tuple[bytes, ...] = ()
    """The public key digests in its ``keystead:SignedWith`` conditions."""


class Authorizer(Protocol):
    """Authorizes requests by policies and grants. Denies by default."""

    def authorize(self, context: OperationContext, access: ActionOnResource) -> RequestContext | None:
        """Check that the caller may perform one action on one resource.

        Returns the request context, which records the condition keys that the policies tested, so that the decision can
        be cached. Returns None if the decision depended on grant constraints, and so must not be cached.

        Raises:
            ServiceError: AccessDeniedException if the caller does not have the permission.
            RecordError: a stored policy is malformed.
        """

    def was_allowed(
        self,
        context: OperationContext,
        authorization: AuthorizationRequest,
        accesses: Callable[[], Sequence[ActionOnResource]],
    ) -> bool:
        """Whether the cache holds a decision that allows this request.

        The callback ``accesses`` returns the actions and resources that the request needs permission for. It is called
        only if the cached decision depends on condition keys.
        """

    def cache_allow_decision(
        self, authorization: AuthorizationRequest, request_context: Sequence[RequestContext]
    ) -> None:
        """Cache the decision that a request is allowed, along with the condition keys that the decision depends on."""

    def charge_evaluation_steps(self, context: OperationContext, steps: int) -> None:
        """Count expensive work, such as policy evaluation, against the rate limit of the caller's account.

        Raises:
            ServiceError: ThrottlingException if ``steps`` exceeds what is left of the limit.
        """

    def get_cached_grants(self, key: VerifiedKeyRecord) -> tuple[KeyGrant, ...]:
        """Return the key's grants if they have been decoded before, and otherwise none."""

    def replace_cached_grants(self, key: VerifiedKeyRecord, grants: tuple[KeyGrant, ...], encoded: bytes) -> None:
        """Cache the grants that a change gives the key, by the digest of their encoding. They must be sorted by ID."""

    def authorize_grant_retirement(
        self, context: OperationContext, access: ActionOnResource, grant: Grant, issuer: AccountId
    ) -> None:
        """Raise AccessDeniedException unless the caller may retire this grant, which the account ``issuer`` created."""

    def distinguishes_keys(self, context: OperationContext, old: VerifiedKeyRecord, new: VerifiedKeyRecord) -> bool:
        """Whether the policy that both keys have treats them differently because of their ARNs."""

    def may_gain_access(
        self, context: OperationContext, actions: Sequence[str], old: VerifiedKeyRecord, new: VerifiedKeyRecord
    ) -> bool:
        """Whether the ARN of ``new``, which has the policy of ``old``, may help the caller to one of these actions."""

    def validate_policy(
        self,
        context: OperationContext,
        access: ActionOnResource,
        policy: str,
        *,
        bypass_lockout_check: bool,
        is_new: bool = True,
    ) -> ValidatedPolicy:
        """Validate a new key policy, and return it in its stored form.

        Raises LimitExceededException if the policy is too long. Raises MalformedPolicyDocumentException if it is
        invalid, names a principal that does not exist, or would lock the caller out. ``bypass_lockout_check`` turns off
        the lockout check.
        """


class TimeSliceForBatchRequest(msgspec.Struct, frozen=True, gc=False):
    """The part of a batch that a module runs before it pauses the batch to serve other requests."""

    begin: int = 0
    """The number of items that earlier parts have processed."""
    is_over: Callable[[float], bool] = lambda _: False
    """Returns whether the time for this part, multiplied by the argument, has run out."""


UNLIMITED_TIME_SLICE: Final = TimeSliceForBatchRequest()


class AuditDataForBatchItems(msgspec.Struct, frozen=True, gc=False):
    """The audit information for those items of a batch that use the same keys."""

    keys: tuple[VerifiedKeyRecord, ...]
    """Empty if the items' keys do not exist."""
    contexts: tuple[Mapping[str, str], ...]
    """The encryption context of each item."""
    code: str
    """The error codes, with the numbers of the items that failed."""


class OperationContext(msgspec.Struct, frozen=True, gc=False):
    """One verified request and the services that handlers use."""

    now: int
    claims: Claims
    vault: Vault
    authorizer: Authorizer
    domain: DomainState
    """The module's current domain state. It is needed to report the progress of shredding or suspending a key."""
    replication: ReplicationMessenger
    names: tuple[AliasName, ...] = ()
    """The alias names of a page of aliases, in the order of its keys."""
    attestation: RecipientVerifier = RejectAllAttestationVerifier()
    recipient: AttestedRecipient | None = None
    """The attested recipient of the secret in the response; None if the secret goes to the caller."""
    key_stores: CustomKeyStoreClient = UnconfiguredKeyStoreClient()
    answers: tuple[bytes, ...] = ()
    """Responses from custom key stores. A module that needs a key store returns a request for it, and the front end
    resubmits the customer's request with the response.
    """
    replication_message: bytes = b""
    """The other region's message about this request; empty in the first round."""
    part: TimeSliceForBatchRequest = UNLIMITED_TIME_SLICE
    permit_events: EventPermitIssuer = lambda _page, _expires: b""
    hold_terms: HoldTerms = DEFAULT_HOLD_TERMS
    """Unverified, so they only change which dates are reported."""
    restore_time: int = 0
    """When the module was last restored from a backup; 0 if never."""

    @property
    def account(self) -> AccountId:
        """The caller's account."""
        return AccountId(self.claims.account)

    @property
    def region(self) -> Region:
        """The region for which the request was authenticated."""
        return self.claims.target_region


class OperationResult(msgspec.Struct, frozen=True, gc=False):
    """The result of a successful request."""

    response: Shape | None
    """None if the operation's response has no body."""
    change: KeyTransaction | None = None
    secrets: tuple[bytearray, ...] = ()
    """Buffers in the response that hold secrets. They are wiped once the response is encoded."""
    replication_message: bytes = b""
    """The message for the other region, if that region has to continue the operation."""
    uses: tuple[AuditDataForBatchItems, ...] = ()
    """For a batch, the audit information about its items."""
    old_versions: tuple[tuple[KeyId, int], ...] = ()
    """The key id and version number of each superseded version that was used to decrypt."""
    is_unfinished: bool = False
    """Whether items of the batch remain. If so, the response has only the results of this part."""
    error: ServiceError | None = None
    """What the caller gets instead of a response, once ``change`` is stored."""

    def get_ciphertext(self) -> bytes:
        """Return the ciphertext in the response of an operation that encrypts."""
        ciphertext: bytes | None = getattr(self.response, "ciphertext_blob", None)
        if not ciphertext:
            raise TypeError("the operation has returned no ciphertext")
        return ciphertext


def build_record_after_change(
    context: OperationContext, change: KeyTransaction, before: VerifiedKeyRecord | None = None
) -> VerifiedKeyRecord:
    """Apply ``change`` to the key record ``before``, and return the resulting record.

    The change must affect only one key. ``before`` is None for a new key.
    """
    (changed,) = change.keys
    if before is None:
        record = KeyRecord(b"", {}, {})
    else:
        record = KeyRecord(before.sealed, dict(before.tokens), dict(before.attachments))
    record = apply_key_change(record, changed)
    return verify_key_record(context.vault.decrypt_metadata(record.head), record)


def build_key_change(context: OperationContext, key: VerifiedKeyRecord, **change: Any) -> KeyChange:  # noqa: ANN401, passed on as they are
    """Return a change to an existing key, with replay protection.

    The keyword arguments are passed to ``build_next_state``. Raises the same errors as ``add_replay_protection_entry``
    if the request is a replay, or if the key has had too many recent changes.
    """
    return build_next_state(
        context.vault, key, recent=add_replay_protection_entry(context, key.metadata.recent), **change
    )


def record_signed_request(context: OperationContext, key: VerifiedKeyRecord) -> KeyTransaction | None:
    """Return a change that only stores the request's ID in the key's metadata, to prevent a replay.

    This is for client-signed requests that change nothing because the key is already in the requested state. Such a
    request could otherwise be replayed after someone has changed that state.

    Returns None if the module has verified no client signature, or if the ID is already stored.
    """
    signed = context.claims.signed
    if signed is None or any(recent.proof == signed.id for recent in key.metadata.recent):
        return None
    return KeyTransaction((build_key_change(context, key),))


def add_replay_protection_entry(
    context: OperationContext, before: tuple[ReplayProtectionEntry, ...] = ()
) -> tuple[ReplayProtectionEntry, ...]:
    """Return the IDs of the requests that recently changed a key, with this request added and expired ones removed.

    The key's metadata stores this list to detect replays. Raises ThrottlingException if the list is full.

    If this request is already listed, it is rejected as a replay with ProofReplayed. But if the module has verified the
    client's own signature, ThrottlingException is raised instead, so that the client signs again and retries.
    """
    live = tuple(recent for recent in before if recent.expires > context.now)
    claims = context.claims
    # If the client signed the request, use an ID derived from that request. A compromised authentication service could
    # authenticate it again under a new proof ID.
    signed = claims.signed
    entry = (
        ReplayProtectionEntry(claims.id, claims.expires)
        if signed is None
        else ReplayProtectionEntry(signed.id, signed.expires)
    )
    # Stops a front end from replaying a change, such as an EnableKey after the owner has disabled the key.
    if any(recent.proof == entry.proof for recent in live):
        if signed is None:
            raise ProofReplayed("the request is a replay: it has already changed this key")
        # This may be a legitimate repeat. Clients back off after this error, so their retry has a new signing time.
        raise ServiceError(
            "ThrottlingException",
            "An identical request that was signed in the same second has already changed the key. "
            "Sign your request again and retry.",
        )
    limit = _MAX_RECENT_UPDATES_BY_OPERATION.get(context.claims.action, MAX_RECENT_UPDATES_PER_KEY)
    if len(live) >= limit:
        raise build_throttling_error(
            f"The key has reached its limit of {limit} recent changes, which cannot be raised."
        )
    return (*live, entry)
