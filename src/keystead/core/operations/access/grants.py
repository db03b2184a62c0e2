"""CreateGrant, ListGrants, RevokeGrant and RetireGrant.

A key's grants are stored next to its metadata, which contains their digest. Only a module can update that digest, so
nobody else can change the grants.
"""

from bisect import bisect
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final

from msgspec.structs import replace

from keystead.core.keys.attachments import GrantConstraint, KeyGrant, decode_grants, encode_grants
from keystead.core.keys.description import to_api_timestamp
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import GRANTS_ATTACHMENT, KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.core.operations.access.grant_index import load_grants, normalize_grant_principal, to_policy_grant
from keystead.core.operations.access.grant_tokens import (
    GrantToken,
    decode_grant_token,
    derive_grant_id,
    derive_grant_token_id,
    is_grant_id,
)
from keystead.core.operations.context import (
    ActionOnResource,
    OperationContext,
    OperationResult,
    build_key_change,
    record_signed_request,
)
from keystead.core.operations.grant_constraints import parse_grant_constraint
from keystead.core.operations.lookup import KeyLookup, LookupOfRequiredKeys
from keystead.core.operations.paging import paginate
from keystead.core.operations.preconditions import build_validation_error
from keystead.core.operations.references import KeyIdReference, parse_key_id_reference
from keystead.core.policy.decision import build_unknown_resource_error
from keystead.core.policy.named_principals import PrincipalRenamer
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region, root_arn

MAX_GRANTS_BYTES: Final = 512 * 1024
"""Total size of one key's grants; enough for about 2,000 typical grants."""
_OPERATIONS_FOR_ALL_KEY_TYPES: Final = frozenset({"CreateGrant", "DescribeKey", "RetireGrant"})
_KEY_PAIR_OPERATIONS: Final = _OPERATIONS_FOR_ALL_KEY_TYPES | {"GetPublicKey"}
_ENCRYPTION_OPERATIONS: Final = frozenset({"Decrypt", "Encrypt", "ReEncryptFrom", "ReEncryptTo"})
_SYMMETRIC_KEY_OPERATIONS: Final = (
    _OPERATIONS_FOR_ALL_KEY_TYPES
    | _ENCRYPTION_OPERATIONS
    | {
        "GenerateDataKey",
        "GenerateDataKeyPair",
        "GenerateDataKeyPairWithoutPlaintext",
        "GenerateDataKeyWithoutPlaintext",
    }
)
_OPERATIONS_BY_KEY_USAGE: Final[Mapping[str, frozenset[str]]] = MappingProxyType(
    {
        "ENCRYPT_DECRYPT": _KEY_PAIR_OPERATIONS | _ENCRYPTION_OPERATIONS,
        "SIGN_VERIFY": _KEY_PAIR_OPERATIONS | {"Sign", "Verify"},
        "GENERATE_VERIFY_MAC": _OPERATIONS_FOR_ALL_KEY_TYPES | {"GenerateMac", "VerifyMac"},
        "KEY_AGREEMENT": _KEY_PAIR_OPERATIONS | {"DeriveSharedSecret"},
        "ENCAPSULATE_DECAPSULATE": _KEY_PAIR_OPERATIONS | {"Encapsulate", "Decapsulate"},
    }
)
_GRANT_FIELDS_WITH_PRINCIPALS: Final = frozenset({"GranteePrincipal", "RetiringPrincipal"})


def identify_key_of_grant_to_retire(
    request: shapes.RetireGrantRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Return which key to load for RetireGrant.

    The request must specify either a grant token, or a key ID and a grant ID.
    """
    by_id = request.key_id is not None
    if by_id is (request.grant_token is not None) or by_id is (request.grant_id is None):
        raise ServiceError("ValidationException", "Specify either GrantToken, or KeyId and GrantId.")
    if request.key_id is not None:
        _require_grant_id(request.grant_id or "")
        return LookupOfRequiredKeys((KeyLookup(parse_key_id_reference(request.key_id, account, region), "none"),))
    token = decode_grant_token(request.grant_token or "")
    if token.region != region:
        raise ServiceError("InvalidGrantTokenException", "The grant token is for a different Region.")
    return LookupOfRequiredKeys((KeyLookup(KeyIdReference(token.account, token.region, token.key_id), "none"),))


def find_named_principals(
    request: shapes.CreateGrantRequest | shapes.ListGrantsRequest | shapes.ListRetirableGrantsRequest,
) -> frozenset[str]:
    """Return the request's GranteePrincipal and RetiringPrincipal, or an empty set if either is malformed."""
    texts = [getattr(request, member, None) for member in ("grantee_principal", "retiring_principal")]
    try:
        return frozenset([normalize_grant_principal(text) for text in texts if text is not None])
    except ServiceError:
        return frozenset()


def create_grant(
    context: OperationContext, request: shapes.CreateGrantRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Create a grant. For an identical grant with the same name, return the existing id and a new token."""
    (key,) = keys
    new = _build_grant(context, key.metadata, request)
    grants = load_grants(context, key)
    namesakes = [grant for grant in grants if grant.name == new.name] if new.name else []
    existing = next((grant for grant in namesakes if _are_grants_equivalent(grant, new)), None)
    if existing is not None:
        return OperationResult(
            _build_create_grant_response(context, key.metadata, existing), record_signed_request(context, key)
        )
    position = bisect(grants, new.grant_id, key=lambda grant: grant.grant_id)
    extended = (*grants[:position], new, *grants[position:])
    encoded = encode_grants(extended)
    if len(encoded) > MAX_GRANTS_BYTES:
        raise ServiceError("LimitExceededException", "The grants limit has been reached for the given keyId.")
    change = build_key_change(context, key, attachments={GRANTS_ATTACHMENT: encoded})
    context.authorizer.replace_cached_grants(key, extended, encoded)
    return OperationResult(_build_create_grant_response(context, key.metadata, new), KeyTransaction((change,)))


def list_grants(
    context: OperationContext, request: shapes.ListGrantsRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return a page of the key's grants, sorted by grant ID. The request can filter them by grant ID or grantee."""
    (key,) = keys
    if request.grantee_principal is not None and request.grantee_service_principal is not None:
        raise ServiceError("ValidationException", "Specify either GranteePrincipal or GranteeServicePrincipal.")
    if request.grant_id is not None:
        _require_grant_id(request.grant_id)
    grantee = context.claims.existing_principals.get(request.grantee_principal or "", request.grantee_principal)
    request = replace(request, grantee_principal=grantee)
    found = [grant for grant in load_grants(context, key) if _matches_filters(request, grant)]
    page_items, marker = paginate(
        "ListGrants", key.metadata.key_id, found, lambda grant: grant.grant_id, request.limit, request.marker
    )
    entries = [build_grant_entry(key.metadata, grant) for grant in page_items]
    return OperationResult(shapes.ListGrantsResponse(grants=entries, next_marker=marker, truncated=marker is not None))


def rename_principals_in_grants(response: dict[str, Any], rename: PrincipalRenamer) -> dict[str, Any]:
    """Return a list-of-grants response with ``rename`` applied to each principal, to turn unique IDs into ARNs."""

    def rename_grant(grant: dict[str, Any]) -> dict[str, Any]:
        return grant | {member: rename(grant[member]) for member in _GRANT_FIELDS_WITH_PRINCIPALS & grant.keys()}

    return response | {"Grants": [rename_grant(grant) for grant in response["Grants"]]}


def revoke_grant(
    context: OperationContext, request: shapes.RevokeGrantRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Delete a grant, if the key policy allows the caller to do so.

    Reading the key's grants normally counts against the account's CPU rate limit. Here it does not, so that a throttled
    account can still revoke a grant.
    """
    (key,) = keys
    grants = decode_grants(key.get_attachment(GRANTS_ATTACHMENT))
    grant = _find_grant(grants, request.grant_id)
    return _remove_grant(context, key, grants, grant)


def retire_grant(
    context: OperationContext, request: shapes.RetireGrantRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Delete a grant, authorized by the grant itself. Key policies do not apply."""
    (key,) = keys
    grant_id = request.grant_id if request.grant_token is None else decode_grant_token(request.grant_token).grant_id
    grants = load_grants(context, key)
    access = ActionOnResource("kms:RetireGrant", key.metadata.arn, key)
    if key.metadata.account != context.account and all(grant.grant_id != grant_id for grant in grants):
        # Another account must not learn that the key exists.
        raise build_unknown_resource_error(context.claims.principal, access.action)
    grant = _find_grant(grants, grant_id or "")
    context.authorizer.authorize_grant_retirement(context, access, to_policy_grant(grant), grant.issuer)
    return _remove_grant(context, key, grants, grant)


def _build_grant(context: OperationContext, metadata: KeyMetadata, request: shapes.CreateGrantRequest) -> KeyGrant:
    if request.grantee_service_principal is not None or request.retiring_service_principal is not None:
        raise ServiceError("ValidationException", "Service principals are not supported.")
    if request.grantee_principal is None:
        raise build_validation_error(
            "Value null at 'granteePrincipal' failed to satisfy constraint: Member must not be null"
        )
    _require_grantable(metadata, request)
    return KeyGrant(
        derive_grant_id(metadata.account, metadata.key_id, context.claims.id),
        context.now,
        context.account,
        _resolve_principal_id(context, request.grantee_principal),
        "" if request.retiring_principal is None else _resolve_principal_id(context, request.retiring_principal),
        tuple(sorted(set(request.operations))),
        _build_constraint(metadata, request.constraints),
        request.name or "",
    )


def _require_grantable(metadata: KeyMetadata, request: shapes.CreateGrantRequest) -> None:
    if not request.operations:
        raise ServiceError("ValidationException", "Grants must contain at least one operation.")
    if set(request.operations) == {"CreateGrant"}:
        raise ServiceError("ValidationException", "Grants must not contain only the CreateGrant operation.")
    grantable = (
        _SYMMETRIC_KEY_OPERATIONS if metadata.spec == SYMMETRIC_DEFAULT else _OPERATIONS_BY_KEY_USAGE[metadata.usage]
    )
    for operation in request.operations:
        if operation not in grantable:
            raise ServiceError("ValidationException", f"Operation {operation} is not valid for the key {metadata.arn}.")


def require_principal_arn(arn: str) -> str:
    """Return ``arn`` if it is the ARN of a principal; otherwise raise InvalidArnException.

    Policies accept other forms too, such as account ids. Grants do not, because a caller could use such a form to
    bypass a condition on ``kms:GranteePrincipal``.
    """
    try:
        normalize_grant_principal(arn)
    except ServiceError:
        raise _build_invalid_principal_error(arn) from None
    if not arn.startswith("arn:"):
        raise _build_invalid_principal_error(arn)
    return arn


def _resolve_principal_id(context: OperationContext, arn: str) -> str:
    """Return the unique id that grants store for a principal; raises InvalidArnException if it does not exist."""
    if normalize_grant_principal(require_principal_arn(arn)) not in context.claims.existing_principals:
        raise _build_invalid_principal_error(arn)
    # With the unique id, a principal that is deleted and created again under the same name does not inherit the grant.
    return context.claims.existing_principals.get(arn, arn)


def _build_invalid_principal_error(arn: str) -> ServiceError:
    return ServiceError("InvalidArnException", f"ARN does not refer to a valid principal: {arn}")


def _build_constraint(metadata: KeyMetadata, constraints: shapes.GrantConstraints | None) -> GrantConstraint | None:
    if constraints is not None and constraints.source_arn is not None:
        raise ServiceError(
            "ValidationException", "SourceArn is not supported, because it requires a service principal."
        )
    constraint = parse_grant_constraint(constraints)
    if constraint is None:
        return None
    if metadata.spec != SYMMETRIC_DEFAULT:
        raise ServiceError("ValidationException", "Grant constraints are valid only for symmetric encryption keys.")
    return GrantConstraint(constraint.kind, tuple(sorted(constraint.pairs.items())))


def _are_grants_equivalent(grant: KeyGrant, new: KeyGrant) -> bool:
    """Whether two grants are identical except for their id and creation date."""
    return (grant.issuer, grant.grantee, grant.retiring, grant.operations, grant.constraint, grant.name) == (
        new.issuer,
        new.grantee,
        new.retiring,
        new.operations,
        new.constraint,
        new.name,
    )


def _build_create_grant_response(
    context: OperationContext, metadata: KeyMetadata, grant: KeyGrant
) -> shapes.CreateGrantResponse:
    token = GrantToken(
        metadata.account, metadata.region, metadata.key_id, grant.grant_id, derive_grant_token_id(context.claims.id)
    )
    return shapes.CreateGrantResponse(grant_token=token.encode(), grant_id=grant.grant_id)


def _matches_filters(request: shapes.ListGrantsRequest, grant: KeyGrant) -> bool:
    return (
        request.grant_id in (None, grant.grant_id)
        and request.grantee_principal in (None, grant.grantee)
        and request.grantee_service_principal is None
    )


def build_grant_entry(metadata: KeyMetadata, grant: KeyGrant) -> shapes.GrantListEntry:
    """Build the entry for a grant in a ListGrants or ListRetirableGrants response."""
    return shapes.GrantListEntry(
        key_id=metadata.arn,
        grant_id=grant.grant_id,
        name=grant.name,
        creation_date=to_api_timestamp(grant.created),
        grantee_principal=grant.grantee,
        retiring_principal=grant.retiring or None,
        issuing_account=root_arn(grant.issuer),
        operations=list(grant.operations),
        constraints=_build_constraint_entry(grant.constraint),
    )


def _build_constraint_entry(constraint: GrantConstraint | None) -> shapes.GrantConstraints | None:
    if constraint is None:
        return None
    if constraint.kind == "Equals":
        return shapes.GrantConstraints(encryption_context_equals=dict(constraint.pairs))
    return shapes.GrantConstraints(encryption_context_subset=dict(constraint.pairs))


def _find_grant(grants: tuple[KeyGrant, ...], grant_id: str) -> KeyGrant:
    _require_grant_id(grant_id)
    for grant in grants:
        if grant.grant_id == grant_id:
            return grant
    raise ServiceError("NotFoundException", f"Grant ID {grant_id} not found")


def _require_grant_id(text: str) -> None:
    if not is_grant_id(text):
        raise ServiceError("InvalidGrantIdException", "The grant ID is not valid.")


def _remove_grant(
    context: OperationContext, key: VerifiedKeyRecord, grants: tuple[KeyGrant, ...], removed: KeyGrant
) -> OperationResult:
    remaining = tuple(grant for grant in grants if grant.grant_id != removed.grant_id)
    return OperationResult(
        None,
        KeyTransaction((build_key_change(context, key, attachments={GRANTS_ATTACHMENT: encode_grants(remaining)}),)),
    )
