"""The stages of a request: verify the authentication service's proof of it, decode it, load its keys, and execute it.

Each stage returns its own type and requires that of the previous stage, so a request cannot skip one.
"""

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec import structs

from keystead.core.domain.state import DomainState
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.keys.schedule import DEFAULT_HOLD_TERMS, HoldTerms
from keystead.core.keys.vault import Vault
from keystead.core.operations.context import (
    UNLIMITED_TIME_SLICE,
    Authorizer,
    EventPermitIssuer,
    OperationContext,
    OperationResult,
    TimeSliceForBatchRequest,
)
from keystead.core.operations.key_store_port import CustomKeyStoreClient
from keystead.core.operations.kmip import check_authentication_method
from keystead.core.operations.lookup import AliasesPage, KeysPage, RetirableGrantsPage, SearchPage
from keystead.core.operations.operation import Operation, perform_operation
from keystead.core.operations.recipients import RecipientVerifier
from keystead.core.operations.table import find_operation
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.extension import BATCH_OPERATIONS
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.rendering import encode_response_body
from keystead.core.protocols.module_session.work import (
    OUTDATED_RECORDS_ERROR_CODE,
    PARTIAL_BATCH_STATUS_CODE,
    UNCONFIRMED_MATERIAL_ERROR_CODE,
    EncodedWorkItem,
    WorkItemResult,
    read_batch_progress,
)
from keystead.core.protocols.proof import Claims, verify_proof
from keystead.core.replication.message import ReplicationMessenger
from keystead.core.tokens.ciphertext_blob import ForwardedEncryptionContext
from keystead.errors import MaterialLost, NeedsHigherLevel, ProofError, Refusal, ServiceError
from keystead.identifiers import AccountId, AliasName, OperatorId
from keystead.primitives.digest import Mac
from keystead.primitives.secret import wipe
from keystead.services.security_module.requests.new_material import KeyMaterialCommitTracker
from keystead.services.security_module.requests.records import KeyRecordDecryptor

_ENCRYPTION_CONTEXT_FIELDS: Final = (
    "encryption_context",
    "source_encryption_context",
    "destination_encryption_context",
)
_MAX_RESPONSE_OVERHEAD_BYTES: Final = 2048
"""Upper bound on a response without its secrets and ciphertext, and on one item of a batch with its ciphertext."""
_MAX_ENCODED_CIPHERTEXT_BYTES: Final = 8192 + 4
"""The longest ciphertext, 6,144 bytes, in base64."""
_encoder: Final = msgspec.json.Encoder()


class AuthenticatedRequest(msgspec.Struct, frozen=True, gc=False):
    """A request with a valid proof, from the authentication service, that the caller signed exactly this body."""

    item: EncodedWorkItem
    claims: Claims


def verify_request_authentication(
    item: EncodedWorkItem, voucher: Mac | Refusal, audience: OperatorId, now: int
) -> AuthenticatedRequest:
    """Verify the authentication service's MAC, which confirms that the client signed this request.

    ``voucher`` is the HMAC object to verify with, or an exception to raise if none could be obtained. ``audience`` is
    the ID of the service that sent the request to this module. Raises UnknownVoucher, ProofError, FormatError.
    """
    if isinstance(voucher, Refusal):
        raise voucher
    # Stops a front end (T3) from inventing a request, altering its body or caller, or using a proof that has expired or
    # was made for another front end (M4, M5).
    return AuthenticatedRequest(item, verify_proof(voucher, item.proof, audience, item.body, now))


class DecodedRequest(msgspec.Struct, frozen=True, gc=False):
    """A valid request of a supported operation."""

    item: EncodedWorkItem
    claims: Claims
    operation: Operation
    request: Shape


def decode_authenticated_request(verified: AuthenticatedRequest) -> DecodedRequest:
    """Decode the body of an authenticated request; raises ServiceError if it is invalid.

    Raises ProofError if the request was authenticated for another region and does not involve this one.
    """
    claims = verified.claims
    # The operation's name comes from the authentication service's proof, and the module parses the signed body itself.
    # Nothing that the front end has parsed is trusted (M4).
    operation = find_operation(claims.action)
    check_authentication_method(claims)
    request = operation.apply_default_key(decode_request(operation.name, verified.item.body), claims)
    if claims.is_request_on_callers_behalf:
        request = _mark_contexts_as_service_supplied(request)
    if claims.other_region:
        operation = _select_regional_operation(operation, request, claims.other_region)
    return DecodedRequest(verified.item, claims, operation, request)


def _mark_contexts_as_service_supplied(request: Shape) -> Shape:
    """Mark the request's encryption contexts as supplied by a service that acts on the customer's behalf.

    Marked contexts never match a customer's own. This stops customers from making ciphertexts that the storage service
    would accept as its own data keys (mitigation M36 in the threat model).
    """
    contexts = {
        name: ForwardedEncryptionContext(getattr(request, name) or {})
        for name in _ENCRYPTION_CONTEXT_FIELDS
        if hasattr(request, name)
    }
    return structs.replace(request, **contexts)


def _select_regional_operation(operation: Operation, request: Shape, region: str) -> Operation:
    """Return the part of a multi-Region operation that this region executes."""
    # Stops a front end from running a request in a region that the signed body does not name.
    if operation.other_region is None or operation.other_region.region(request) != region:
        raise ProofError("the request is not addressed to this region")
    return operation.other_region.operation


class RequestWithDecryptedKeys(msgspec.Struct, frozen=True, gc=False):
    """A request with its decrypted key records.

    The front end chose the records, so they may belong to other keys. Executing the operation checks this first.
    """

    claims: Claims
    operation: Operation
    request: Shape
    keys: tuple[VerifiedKeyRecord, ...]
    names: tuple[AliasName, ...]
    key_store_responses: tuple[bytes, ...]
    """Responses of custom key stores, not yet verified. For a batch operation, this holds its progress instead."""
    replication_message: bytes
    """A message from the other region that the request concerns, not yet verified; empty if there is none."""


def load_keys(
    decoded: DecodedRequest, records: KeyRecordDecryptor, material_guard: KeyMaterialCommitTracker, now: int
) -> RequestWithDecryptedKeys:
    """Decrypt the key records that the request needs.

    Only List operations tolerate a record that was replaced seconds ago. If ``material_guard`` reports that a key's new
    material may not be stored durably yet, raises ServiceError with UNCONFIRMED_MATERIAL_ERROR_CODE. Errors from
    ``KeyRecordDecryptor.decrypt_records`` propagate.
    """
    item = decoded.item
    try:
        keys = records.decrypt_records(item.keys, decoded.claims.account)
    except ServiceError as error:
        if error.code != OUTDATED_RECORDS_ERROR_CODE or not _is_listing(decoded):
            raise
        keys = records.decrypt_records_for_list_operation(item.keys)
    for key in keys:
        if material_guard.must_wait_for_commit(decoded.operation.name, key, now):
            raise ServiceError(UNCONFIRMED_MATERIAL_ERROR_CODE)
    return RequestWithDecryptedKeys(
        decoded.claims,
        decoded.operation,
        decoded.request,
        keys,
        tuple(map(AliasName, item.names)),
        item.key_store_responses,
        item.replication_message,
    )


def _is_listing(decoded: DecodedRequest) -> bool:
    claims = decoded.claims
    lookup = decoded.operation.lookup(decoded.request, AccountId(claims.account), claims.target_region)
    return isinstance(lookup, KeysPage | AliasesPage | RetirableGrantsPage | SearchPage)


def encode_response(request: bytes, result: OperationResult) -> WorkItemResult:
    """Encode the result of a successful operation, and wipe the secrets in ``result``.

    The argument ``request`` is a digest that identifies the request body.
    """
    if result.error is not None:
        return WorkItemResult(request, result.error.code, result.error.message, b"", result.change)
    code = PARTIAL_BATCH_STATUS_CODE if result.is_unfinished else ""
    if not result.secrets:
        return WorkItemResult(
            request,
            code,
            None,
            encode_response_body(result.response),
            result.change,
            replication_message=result.replication_message,
        )
    items = len(getattr(result.response, "items", ())) or 1
    # Allocate enough at once: growing the buffer would leave copies of the secrets in freed memory (L2).
    blob_bytes = sum(map(len, result.secrets)) + len(getattr(result.response, "attributes", b""))
    body = bytearray(items * _MAX_RESPONSE_OVERHEAD_BYTES + _MAX_ENCODED_CIPHERTEXT_BYTES + 2 * blob_bytes)
    try:
        _encoder.encode_into(result.response, body)
    finally:
        for secret in result.secrets:
            wipe(secret)
    return WorkItemResult(request, code, None, body, result.change)


class ExternalPartyInterfaces(msgspec.Struct, frozen=True):
    """The module's interfaces to the other parties of a request: recipients, key stores, regions and event readers."""

    attestation: RecipientVerifier
    key_stores: CustomKeyStoreClient
    replication: ReplicationMessenger
    permit_events: EventPermitIssuer


class RequestDependencies(msgspec.Struct):
    """The components that every request is executed with."""

    vault: Vault
    authorizer: Authorizer
    peers: ExternalPartyInterfaces
    hold_terms: HoldTerms = DEFAULT_HOLD_TERMS
    restore_time: int = 0


def authorize_and_execute_request(
    opened: RequestWithDecryptedKeys,
    now: int,
    domain: DomainState,
    dependencies: RequestDependencies,
    is_time_up: Callable[[float], bool],
) -> OperationResult:
    """Check that the key records match the request, check policies and key states, and execute the operation.

    A batch stops early once ``is_time_up`` returns true. Raises FormatError for a batch that is already finished. Also
    raises ServiceError, RecordError, ProofReplayed and KeyStoreRequired.
    """
    part = UNLIMITED_TIME_SLICE
    if opened.operation.name in BATCH_OPERATIONS:
        part = TimeSliceForBatchRequest(
            read_batch_progress(opened.key_store_responses, opened.operation.size(opened.request)), is_time_up
        )
    peers = dependencies.peers
    context = OperationContext(
        now,
        opened.claims,
        dependencies.vault,
        dependencies.authorizer,
        domain,
        peers.replication,
        opened.names,
        peers.attestation,
        key_stores=peers.key_stores,
        answers=opened.key_store_responses,
        replication_message=opened.replication_message,
        part=part,
        permit_events=peers.permit_events,
        hold_terms=dependencies.hold_terms,
        restore_time=dependencies.restore_time,
    )
    try:
        return perform_operation(opened.operation, context, opened.request, opened.keys)
    except MaterialLost as error:
        raise ServiceError("KMSInvalidStateException", str(error)) from None
    except NeedsHigherLevel as error:
        raise ServiceError("UnsupportedOperationException", str(error)) from None
