"""The front end, a module and the repository as one object in memory, without processes.

Accounts are given by number, and requests as members of the service model's shapes. A test may change ``records``,
``aliases`` and ``clock`` to simulate a hostile repository or the passing of time.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeAlias

import pytest
from msgspec.structs import replace

from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import DomainKeyEntry, DomainState, Holder, RootSlotKind
from keystead.core.keys.attachments import KeyGrant
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    GRANTS_ATTACHMENT,
    TAGS_ATTACHMENT,
    AliasChange,
    KeyRecord,
    KeyTransaction,
    VerifiedKeyRecord,
    apply_key_change,
    verify_key_record,
)
from keystead.core.operations import lookup as lookups
from keystead.core.operations.access.aliases import build_alias_exists_error
from keystead.core.operations.access.grant_index import list_retiring_principals
from keystead.core.operations.conditions import get_key_conditions
from keystead.core.operations.context import (
    ActionOnResource,
    AuthorizationRequest,
    Authorizer,
    OperationContext,
    OperationResult,
    ValidatedPolicy,
)
from keystead.core.operations.key_store_port import CustomKeyStoreClient, UnconfiguredKeyStoreClient
from keystead.core.operations.lookup import (
    AliasesPage,
    KeyLookup,
    KeysPage,
    Lookup,
    LookupOfOptionalKey,
    LookupOfOptionalKeys,
    LookupOfRequiredKeys,
    SearchPage,
)
from keystead.core.operations.operation import perform_operation
from keystead.core.operations.quotas import build_throttling_error
from keystead.core.operations.recipients import RecipientVerifier, RejectAllAttestationVerifier
from keystead.core.operations.references import AliasReference, KeyReference
from keystead.core.operations.table import find_operation
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.grants import Grant
from keystead.core.policy.request import RequestContext
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.proof import PROOF_LIFETIME_MS, Claims
from keystead.core.replication.message import AuthorizedRequest, MessageContents, ReplicationMessenger, VerifiedMessage
from keystead.errors import ConflictError, DuplicateError, KeyStoreRequired, NotPinned, ServiceError
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, OperatorId, Region, root_arn
from keystead.primitives.digest import sha256
from tests.simulators.vault import SimulatedVault

ACCOUNT = AccountId("111122223333")
OTHER_ACCOUNT = AccountId("444455556666")
REGION = Region("eu-central-1")
START_TIME_MS = 1_790_000_000_123
ANY_MESSAGE = "any text"
NotFoundErrorFactory: TypeAlias = Callable[[int, KeyReference], ServiceError]
"""Makes the error for a missing key from its index in the request and its reference."""


@contextmanager
def expect_service_error(code: str, message: str | None = ANY_MESSAGE) -> Iterator[None]:
    """Assert that the block raises this error, and with this message if one is given."""
    with pytest.raises(ServiceError) as caught:
        yield
    assert caught.value.code == code
    assert message in (ANY_MESSAGE, caught.value.message)


@dataclass
class SimulatedAuthorizer:
    """Allows every action that is not in ``denied``, and records each request for access."""

    denied: set[str] = field(default_factory=set)
    asked: list[ActionOnResource] = field(default_factory=list)
    refused_policies: set[str] = field(default_factory=set)
    step_budget: int = 1_000_000
    """The policy evaluation steps that the caller has left."""

    @property
    def permissions(self) -> list[tuple[str, str]]:
        """The requested actions and resources, in order."""
        return [(access.action, access.resource) for access in self.asked]

    def get_condition_values(self, index: int = -1) -> Mapping[str, ConditionValue]:
        """Return the condition values of the request and key in the last access, or an earlier one."""
        access = self.asked[index]
        return {**get_key_conditions(access.key), **access.conditions()}

    def authorize(self, context: OperationContext, access: ActionOnResource) -> None:
        """Record the access; deny it if its action is in ``denied``."""
        self.asked.append(access)
        if access.action in self.denied:
            raise ServiceError("AccessDeniedException", f"{context.claims.principal} may not {access.action}")

    def was_allowed(
        self,
        context: OperationContext,
        authorization: AuthorizationRequest,
        accesses: Callable[[], Sequence[ActionOnResource]],
    ) -> bool:
        """Return False: nothing is cached."""
        return False

    def cache_allow_decision(
        self, authorization: AuthorizationRequest, request_context: Sequence[RequestContext]
    ) -> None:
        """Do nothing."""

    def distinguishes_keys(self, context: OperationContext, old: VerifiedKeyRecord, new: VerifiedKeyRecord) -> bool:
        """Return False: ``denied`` applies to all keys."""
        return False

    def may_gain_access(
        self, context: OperationContext, actions: Sequence[str], old: VerifiedKeyRecord, new: VerifiedKeyRecord
    ) -> bool:
        """Return False, like ``distinguishes_keys``."""
        return False

    def charge_evaluation_steps(self, context: OperationContext, steps: int) -> None:
        """Subtract the steps from the budget."""
        if steps > self.step_budget:
            raise build_throttling_error("No RSA key is ready.")
        self.step_budget -= steps

    def get_cached_grants(self, key: VerifiedKeyRecord) -> tuple[KeyGrant, ...]:
        """Return none: nothing is cached."""
        return ()

    def replace_cached_grants(self, key: VerifiedKeyRecord, grants: tuple[KeyGrant, ...], encoded: bytes) -> None:
        """Do nothing."""

    def authorize_grant_retirement(
        self, context: OperationContext, access: ActionOnResource, grant: Grant, issuer: AccountId
    ) -> None:
        """Record the access; deny it if its action is in ``denied``."""
        self.authorize(context, access)

    def validate_policy(
        self,
        context: OperationContext,
        access: ActionOnResource,
        policy: str,
        *,
        bypass_lockout_check: bool,
        **_options: bool,
    ) -> ValidatedPolicy:
        """Reject the policies in ``refused_policies``; return others unchanged."""
        if policy in self.refused_policies and not bypass_lockout_check:
            raise ServiceError("MalformedPolicyDocumentException", "refused")
        return ValidatedPolicy(policy)


class NoReplication:
    """The replication of a module whose configuration names no other region."""

    def write_message(self, key: VerifiedKeyRecord, to: Region, about: AuthorizedRequest | None = None) -> bytes:
        """Raise NotPinned."""
        raise NotPinned(to)

    def read_message_contents(self, message: bytes, region: Region) -> MessageContents:
        """Raise NotPinned."""
        raise NotPinned(region)

    def read_message(self, message: bytes, region: Region) -> VerifiedMessage:
        """Raise NotPinned."""
        raise NotPinned(region)


def make_single_key_domain(domain_key: DomainKeyId) -> DomainState:
    """Return the state of a domain with one module, at its first version with this domain key."""
    entry = DomainKeyEntry(domain_key, bytes(32), 1)
    holder = Holder(bytes(16), bytes(32), RootSlotKind.FILE, 0)
    return DomainState(
        bytes(32), 1, (), (), QuorumRules(OperatorThreshold(1, (bytes(16),))), (entry,), holders=(holder,)
    )


@dataclass
class SimulatedService:
    """Handles KMS requests one at a time, in memory."""

    vault: SimulatedVault = field(default_factory=SimulatedVault)
    authorizer: SimulatedAuthorizer = field(default_factory=SimulatedAuthorizer)
    policies: Authorizer | None = None
    """If set, the authorizer to use instead of ``authorizer``."""
    records: dict[KeyId, KeyRecord] = field(default_factory=dict)
    aliases: dict[tuple[AccountId, Region, AliasName], KeyId] = field(default_factory=dict)
    domain: DomainState = field(default_factory=lambda: make_single_key_domain(SimulatedVault().domain_key_id))
    replication: ReplicationMessenger = field(default_factory=NoReplication)
    clock: int = START_TIME_MS
    attestation: RecipientVerifier = field(default_factory=RejectAllAttestationVerifier)
    key_stores: CustomKeyStoreClient = field(default_factory=UnconfiguredKeyStoreClient)
    missing: set[str] = field(default_factory=set)
    """Principals that do not exist; every other principal in a policy or grant does."""
    unique_ids: dict[str, str] = field(default_factory=dict)
    """Unique IDs by ARN, for the principals that have one."""
    carry: Callable[[bytes], bytes] = field(default=lambda request: request)
    """Sends a request to a key store and returns its response."""
    proofs: int = 0
    default_key: str = ""
    """The default key of every caller."""
    tamper: Callable[[tuple[KeyRecord, ...]], tuple[KeyRecord, ...]] = lambda records: records
    """Alters records on their way to the module, as a hostile front end or repository would."""
    result: OperationResult | None = None
    """The result of the last successful request."""

    def call(self, name: str, account: AccountId = ACCOUNT, /, **members: Any) -> Any:
        """Handle a request, with a new proof."""
        self.proofs += 1
        return self.call_with_claims(name, MODEL[name].input(**members), self.make_claims(name, account))

    def call_with_claims(self, name: str, request: Shape, claims: Claims) -> Any:
        """Handle a request with these claims: look up and open records, perform the operation, apply the change."""
        operation = find_operation(name)
        claims = replace(claims, existing_principals=self._resolve_principals(operation.named_principals(request)))
        request = operation.apply_default_key(request, claims)
        lookup = operation.lookup(request, AccountId(claims.account), Region(claims.region))
        names, records = self._look_up(
            lookup, claims.account, partial(operation.build_not_found_error, request, claims)
        )
        keys = tuple(self.open(record) for record in self.tamper(records))
        authorizer = self.policies or self.authorizer
        answers: tuple[bytes, ...] = ()
        while True:
            context = OperationContext(
                self.clock,
                claims,
                self.vault,
                authorizer,
                self.domain,
                self.replication,
                names,
                self.attestation,
                key_stores=self.key_stores,
                answers=answers,
            )
            try:
                self.result = perform_operation(operation, context, request, keys)
                break
            except KeyStoreRequired as needed:
                answers = (*answers, self.carry(needed.key_store_request))
        if self.result.change is not None:
            self.apply(self.result.change)
        return self.result.response

    def _resolve_principals(self, named: Collection[str]) -> dict[str, str]:
        return {name: self.unique_ids.get(name, name) for name in named if name not in self.missing}

    def _look_up(
        self, lookup: Lookup, account: str, missing: NotFoundErrorFactory
    ) -> tuple[tuple[AliasName, ...], tuple[KeyRecord, ...]]:
        match lookup:
            case LookupOfRequiredKeys():
                records = {
                    index: self._find_record(index, want, missing) for index, want in lookup.sort_by_ownership(account)
                }
                return (), tuple(records[index] for index in sorted(records))
            case LookupOfOptionalKeys(wanted):
                ids = [(want, self._resolve_key_id(want.reference)) for want in wanted]
                return (), tuple(
                    want.omit_unneeded_key_versions(self.records[found]) for want, found in ids if found in self.records
                )
            case LookupOfOptionalKey(reference):
                wanted_id = self._resolve_key_id(reference)
                return (), tuple(one for key_id, one in self.records.items() if key_id == wanted_id)
        return self._list_page(lookup)

    def _list_page(
        self, lookup: KeysPage | SearchPage | AliasesPage | lookups.RetirableGrantsPage
    ) -> tuple[tuple[AliasName, ...], tuple[KeyRecord, ...]]:
        match lookup:
            case KeysPage():
                return (), self._list_key_page(lookup)
            case SearchPage():
                return self._search_keys(lookup)
            case AliasesPage():
                return self._list_alias_page(lookup)
            case lookups.RetirableGrantsPage():
                return (), self._list_retirable_grant_page(lookup)

    def make_claims(self, name: str, account: AccountId = ACCOUNT) -> Claims:
        """Return the claims of a request by an account's root user, with ``proofs`` as the proof's id."""
        return Claims(
            id=self.proofs.to_bytes(16, "big"),
            principal=root_arn(account),
            account=account,
            region=REGION,
            action=name,
            body=bytes(32),
            audience=OperatorId(bytes(16)),
            issued=self.clock,
            expires=self.clock + PROOF_LIFETIME_MS,
            context={},
            default_key=self.default_key,
        )

    def create(self, account: AccountId = ACCOUNT, **members: Any) -> KeyId:
        """Create a key and return its id."""
        return KeyId(self.call("CreateKey", account, **members).key_metadata.key_id)

    def encrypt(self, key_id: str, plaintext: bytes = b"attack at dawn", **members: Any) -> bytes:
        """Encrypt and return the ciphertext."""
        return bytes(self.call("Encrypt", key_id=key_id, plaintext=plaintext, **members).ciphertext_blob)

    def decrypt(self, ciphertext: bytes, **members: Any) -> bytes:
        """Decrypt and return the plaintext."""
        return bytes(self.call("Decrypt", ciphertext_blob=ciphertext, **members).plaintext)

    def open(self, record: KeyRecord) -> VerifiedKeyRecord:
        """Open a record as a module does."""
        return verify_key_record(self.vault.decrypt_metadata(record.head), record)

    def read_key_metadata(self, key_id: KeyId) -> KeyMetadata:
        """Return the key's current metadata record."""
        return self.open(self.records[key_id]).metadata

    def apply(self, change: KeyTransaction) -> None:
        """Apply a change atomically, by compare and swap, as the repository does."""
        for key in change.keys:
            present = self.records.get(key.key_id)
            if key.replaces == b"" and present is not None:
                raise DuplicateError(key.key_id)
            if key.replaces != b"" and (present is None or sha256(present.head) != key.replaces):
                raise ConflictError(key.key_id)
        for alias in change.aliases:
            if self.aliases.get((alias.account, alias.region, alias.name)) != alias.replaces:
                raise build_alias_exists_error(alias) if alias.replaces is None else ConflictError(alias.name)
        for key in change.keys:
            empty = KeyRecord(b"", {}, {})
            self.records[key.key_id] = apply_key_change(self.records.get(key.key_id, empty), key)
        for alias in change.aliases:
            self._apply_alias_change(alias)

    def _apply_alias_change(self, alias: AliasChange) -> None:
        alias_key = (alias.account, alias.region, alias.name)
        if alias.target is None:
            del self.aliases[alias_key]
        else:
            self.aliases[alias_key] = alias.target

    def _find_record(self, index: int, want: KeyLookup, missing: NotFoundErrorFactory) -> KeyRecord:
        reference = want.reference
        key_id = self._resolve_key_id(reference)
        record = None if key_id is None else self.records.get(key_id)
        if record is None:
            raise missing(index, reference)
        return want.omit_unneeded_key_versions(record)

    def _resolve_key_id(self, reference: KeyReference) -> KeyId | None:
        if isinstance(reference, AliasReference):
            return self.aliases.get((reference.account, reference.region, reference.alias))
        return reference.key_id

    def _list_key_page(self, page: KeysPage) -> tuple[KeyRecord, ...]:
        heads = {key_id: self.read_key_metadata(key_id) for key_id in sorted(self.records) if key_id > page.after}
        own = [key_id for key_id, metadata in heads.items() if metadata.account == page.account]
        return tuple(KeyRecord(self.records[key_id].head, {}, {}) for key_id in own[: page.limit + 1])

    def _list_alias_page(self, page: AliasesPage) -> tuple[tuple[AliasName, ...], tuple[KeyRecord, ...]]:
        alias_keys = sorted(
            alias_key for alias_key in self.aliases if alias_key[0] == page.account and alias_key[2] > page.after
        )
        shown = alias_keys[: page.limit + 1]
        return tuple(alias_key[2] for alias_key in shown), tuple(
            _trim_for_listing(self.records[self.aliases[alias_key]], ALIASES_ATTACHMENT) for alias_key in shown
        )

    def _search_keys(self, page: SearchPage) -> tuple[tuple[AliasName, ...], tuple[KeyRecord, ...]]:
        ids = [
            key_id
            for key_id in sorted(self.records)
            if key_id > page.after and page.may_match(key_id, self.records[key_id])
        ]
        own = [key_id for key_id in ids if self.read_key_metadata(key_id).account == page.account]
        shown = own[: page.limit + 1]
        kinds = [ALIASES_ATTACHMENT, TAGS_ATTACHMENT, *(["policy"] if page.with_policies else [])]
        return tuple(map(AliasName, shown[page.limit :])), tuple(
            _trim_for_listing(self.records[key_id], *kinds) for key_id in shown
        )

    def _list_retirable_grant_page(self, page: lookups.RetirableGrantsPage) -> tuple[KeyRecord, ...]:
        records = (self.records[key_id] for key_id in sorted(self.records) if key_id >= page.start)
        found = [
            _trim_for_listing(one, GRANTS_ATTACHMENT)
            for one in records
            if page.principal in list_retiring_principals(one.attachments.get(GRANTS_ATTACHMENT, b""))
        ]
        return tuple(found[: page.limit + 1])


def _trim_for_listing(record: KeyRecord, *kinds: str) -> KeyRecord:
    return KeyRecord(record.head, {}, {kind: text for kind, text in record.attachments.items() if kind in kinds})
