"""CreateGrant, ListGrants, RevokeGrant and RetireGrant.

Grants are an attachment of the key, whose digest is in the key's metadata. Only a module can change them.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final

from msgspec.structs import replace

from keystead.core.keys.attachments import GrantConstraint, KeyGrant, read_grants, write_grants
from keystead.core.keys.description import seconds
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import GRANTS, Change, OpenedKey
from keystead.core.keys.specs import SYMMETRIC
from keystead.core.operations.access.grant_index import grants_of, policy_grant, principal_name
from keystead.core.operations.access.grant_tokens import GrantToken, call_of, decode, is_grant_id, new_grant_id
from keystead.core.operations.context import (
    OperationContext,
    OperationResult,
    ResourceAccess,
    key_change,
    signature_remembered,
)
from keystead.core.operations.grant_constraints import constraint_of
from keystead.core.operations.lookup import Keys, Wanted
from keystead.core.operations.paging import page
from keystead.core.operations.preconditions import invalid
from keystead.core.operations.references import KeyNamed, key_reference
from keystead.core.policy.decision import unknown_resource
from keystead.core.policy.named_principals import Rename
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region, root_arn

MAX_GRANTS_SIZE: Final = 512 * 1024
"""Total size of one key's grants; enough for about 2,000 typical grants."""
_OF_ANY: Final = frozenset({"CreateGrant", "DescribeKey", "RetireGrant"})
_PUBLIC: Final = _OF_ANY | {"GetPublicKey"}
_ENCRYPTING: Final = frozenset({"Decrypt", "Encrypt", "ReEncryptFrom", "ReEncryptTo"})
_SYMMETRIC: Final = (
    _OF_ANY
    | _ENCRYPTING
    | {
        "GenerateDataKey",
        "GenerateDataKeyPair",
        "GenerateDataKeyPairWithoutPlaintext",
        "GenerateDataKeyWithoutPlaintext",
    }
)
_BY_USAGE: Final[Mapping[str, frozenset[str]]] = MappingProxyType(
    {
        "ENCRYPT_DECRYPT": _PUBLIC | _ENCRYPTING,
        "SIGN_VERIFY": _PUBLIC | {"Sign", "Verify"},
        "GENERATE_VERIFY_MAC": _OF_ANY | {"GenerateMac", "VerifyMac"},
        "KEY_AGREEMENT": _PUBLIC | {"DeriveSharedSecret"},
        "ENCAPSULATE_DECAPSULATE": _PUBLIC | {"Encapsulate", "Decapsulate"},
    }
)
_PRINCIPALS: Final = frozenset({"GranteePrincipal", "RetiringPrincipal"})


def want_for_retire(request: shapes.RetireGrantRequest, account: AccountId, region: Region) -> Keys:
    """Return the lookup for the key of a grant, which is identified by a grant token or by key id and grant id."""
    by_id = request.key_id is not None
    if by_id is (request.grant_token is not None) or by_id is (request.grant_id is None):
        raise ServiceError("ValidationException", "Specify either GrantToken, or KeyId and GrantId.")
    if request.key_id is not None:
        _require_grant_id(request.grant_id or "")
        return Keys((Wanted(key_reference(request.key_id, account, region), "none"),))
    token = decode(request.grant_token or "")
    if token.region != region:
        raise ServiceError("InvalidGrantTokenException", "The grant token is for a different Region.")
    return Keys((Wanted(KeyNamed(token.account, token.region, token.key_id), "none"),))


def named_principals(
    request: shapes.CreateGrantRequest | shapes.ListGrantsRequest | shapes.ListRetirableGrantsRequest,
) -> frozenset[str]:
    """Return the grantee and retiring principals in a request; none if one is malformed."""
    texts = [getattr(request, member, None) for member in ("grantee_principal", "retiring_principal")]
    try:
        return frozenset([principal_name(text) for text in texts if text is not None])
    except ServiceError:
        return frozenset()


def create_grant(
    context: OperationContext, request: shapes.CreateGrantRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Create a grant. For an identical grant with the same name, return the existing id and a new token."""
    (key,) = keys
    new = _new_grant(context, key.metadata, request)
    grants = grants_of(context, key)
    existing = next((grant for grant in grants if new.name and _is_equivalent(grant, new)), None)
    if existing is not None:
        return OperationResult(_response(context, key.metadata, existing), signature_remembered(context, key))
    written = write_grants((*grants, new))
    if len(written) > MAX_GRANTS_SIZE:
        raise ServiceError("LimitExceededException", "The grants limit has been reached for the given keyId.")
    change = key_change(context, key, attachments={GRANTS: written})
    return OperationResult(_response(context, key.metadata, new), Change((change,)))


def list_grants(
    context: OperationContext, request: shapes.ListGrantsRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """List the key's grants by id, optionally only those with this id or grantee."""
    (key,) = keys
    if request.grantee_principal is not None and request.grantee_service_principal is not None:
        raise ServiceError("ValidationException", "Specify either GranteePrincipal or GranteeServicePrincipal.")
    if request.grant_id is not None:
        _require_grant_id(request.grant_id)
    grantee = context.claims.existing.get(request.grantee_principal or "", request.grantee_principal)
    request = replace(request, grantee_principal=grantee)
    found = [grant for grant in grants_of(context, key) if _matches(request, grant)]
    shown, marker = page(
        "ListGrants", key.metadata.key_id, found, lambda grant: grant.grant_id, request.limit, request.marker
    )
    entries = [entry(key.metadata, grant) for grant in shown]
    return OperationResult(shapes.ListGrantsResponse(grants=entries, next_marker=marker, truncated=marker is not None))


def rename_principals(answer: dict[str, Any], rename: Rename) -> dict[str, Any]:
    """Return a response that lists grants, with their principals renamed."""

    def shown(grant: dict[str, Any]) -> dict[str, Any]:
        return grant | {member: rename(grant[member]) for member in _PRINCIPALS & grant.keys()}

    return answer | {"Grants": [shown(grant) for grant in answer["Grants"]]}


def revoke_grant(
    context: OperationContext, request: shapes.RevokeGrantRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Delete a grant, as the key policy allows. Reading the grants is not throttled, so nobody can block this."""
    (key,) = keys
    grants = read_grants(key.attachment(GRANTS))
    grant = _find(grants, request.grant_id)
    return _remove(context, key, grants, grant)


def retire_grant(
    context: OperationContext, request: shapes.RetireGrantRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Delete a grant, authorized by the grant itself. Key policies do not apply."""
    (key,) = keys
    named = request.grant_id if request.grant_token is None else decode(request.grant_token).grant_id
    grants = grants_of(context, key)
    access = ResourceAccess("kms:RetireGrant", key.metadata.arn, key)
    if key.metadata.account != context.account and all(grant.grant_id != named for grant in grants):
        raise unknown_resource(context.claims.principal, access.action)  # the same as for a key that does not exist
    grant = _find(grants, named or "")
    context.authorizer.admit_retirement(context, access, policy_grant(grant), grant.issuer)
    return _remove(context, key, grants, grant)


def _new_grant(context: OperationContext, metadata: KeyMetadata, request: shapes.CreateGrantRequest) -> KeyGrant:
    if request.grantee_service_principal is not None or request.retiring_service_principal is not None:
        raise ServiceError("ValidationException", "Service principals are not supported.")
    if request.grantee_principal is None:
        raise invalid("Value null at 'granteePrincipal' failed to satisfy constraint: Member must not be null")
    _require_grantable(metadata, request)
    return KeyGrant(
        new_grant_id(metadata.account, metadata.key_id, context.claims.id),
        context.now,
        context.account,
        _existing_principal(context, request.grantee_principal),
        "" if request.retiring_principal is None else _existing_principal(context, request.retiring_principal),
        tuple(sorted(set(request.operations))),
        _constraint(metadata, request.constraints),
        request.name or "",
    )


def _require_grantable(metadata: KeyMetadata, request: shapes.CreateGrantRequest) -> None:
    if not request.operations:
        raise ServiceError("ValidationException", "Grants must contain at least one operation.")
    if set(request.operations) == {"CreateGrant"}:
        raise ServiceError("ValidationException", "Grants must not contain only the CreateGrant operation.")
    fitting = _SYMMETRIC if metadata.spec == SYMMETRIC else _BY_USAGE[metadata.usage]
    for operation in request.operations:
        if operation not in fitting:
            raise ServiceError("ValidationException", f"Operation {operation} is not valid for the key {metadata.arn}.")


def principal_arn(arn: str) -> str:
    """Return ``arn`` if it is the ARN of a principal; otherwise raise InvalidArnException.

    Policies accept other forms too, such as account ids. Grants do not, because a caller could use such a form to
    bypass a condition on ``kms:GranteePrincipal``.
    """
    try:
        principal_name(arn)
    except ServiceError:
        raise _invalid_principal(arn) from None
    if not arn.startswith("arn:"):
        raise _invalid_principal(arn)
    return arn


def _existing_principal(context: OperationContext, arn: str) -> str:
    """Return the unique id that grants store for a principal; raises InvalidArnException if it does not exist."""
    if principal_name(principal_arn(arn)) not in context.claims.existing:
        raise _invalid_principal(arn)
    # With the unique id, a principal that is deleted and created again under the same name does not inherit the grant.
    return context.claims.existing.get(arn, arn)


def _invalid_principal(arn: str) -> ServiceError:
    return ServiceError("InvalidArnException", f"ARN does not refer to a valid principal: {arn}")


def _constraint(metadata: KeyMetadata, constraints: shapes.GrantConstraints | None) -> GrantConstraint | None:
    if constraints is not None and constraints.source_arn is not None:
        raise ServiceError(
            "ValidationException", "SourceArn is not supported, because it requires a service principal."
        )
    constraint = constraint_of(constraints)
    if constraint is None:
        return None
    if metadata.spec != SYMMETRIC:
        raise ServiceError("ValidationException", "Grant constraints are valid only for symmetric encryption keys.")
    return GrantConstraint(constraint.kind, tuple(sorted(constraint.pairs.items())))


def _is_equivalent(grant: KeyGrant, new: KeyGrant) -> bool:
    """Whether two grants are identical except for their id and creation date."""
    return (grant.issuer, grant.grantee, grant.retiring, grant.operations, grant.constraint, grant.name) == (
        new.issuer,
        new.grantee,
        new.retiring,
        new.operations,
        new.constraint,
        new.name,
    )


def _response(context: OperationContext, metadata: KeyMetadata, grant: KeyGrant) -> shapes.CreateGrantResponse:
    token = GrantToken(metadata.account, metadata.region, metadata.key_id, grant.grant_id, call_of(context.claims.id))
    return shapes.CreateGrantResponse(grant_token=token.encode(), grant_id=grant.grant_id)


def _matches(request: shapes.ListGrantsRequest, grant: KeyGrant) -> bool:
    return (
        request.grant_id in (None, grant.grant_id)
        and request.grantee_principal in (None, grant.grantee)
        and request.grantee_service_principal is None
    )


def entry(metadata: KeyMetadata, grant: KeyGrant) -> shapes.GrantListEntry:
    """Build the entry for a grant in a ListGrants or ListRetirableGrants response."""
    return shapes.GrantListEntry(
        key_id=metadata.arn,
        grant_id=grant.grant_id,
        name=grant.name,
        creation_date=seconds(grant.created),
        grantee_principal=grant.grantee,
        retiring_principal=grant.retiring or None,
        issuing_account=root_arn(grant.issuer),
        operations=list(grant.operations),
        constraints=_constraint_entry(grant.constraint),
    )


def _constraint_entry(constraint: GrantConstraint | None) -> shapes.GrantConstraints | None:
    if constraint is None:
        return None
    if constraint.kind == "Equals":
        return shapes.GrantConstraints(encryption_context_equals=dict(constraint.pairs))
    return shapes.GrantConstraints(encryption_context_subset=dict(constraint.pairs))


def _find(grants: tuple[KeyGrant, ...], grant_id: str) -> KeyGrant:
    _require_grant_id(grant_id)
    for grant in grants:
        if grant.grant_id == grant_id:
            return grant
    raise ServiceError("NotFoundException", f"Grant ID {grant_id} not found")


def _require_grant_id(text: str) -> None:
    if not is_grant_id(text):
        raise ServiceError("InvalidGrantIdException", "The grant ID is not valid.")


def _remove(
    context: OperationContext, key: OpenedKey, grants: tuple[KeyGrant, ...], ended: KeyGrant
) -> OperationResult:
    left = tuple(grant for grant in grants if grant.grant_id != ended.grant_id)
    return OperationResult(None, Change((key_change(context, key, attachments={GRANTS: write_grants(left)}),)))
