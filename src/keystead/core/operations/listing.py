"""ListKeys, ListAliases and ListRetirableGrants, one page at a time.

The repository's indexes are untrusted, and only suggest keys. Responses are built from records that a module verified.
"""

from typing import Final

from keystead.core.keys.attachments import KeyAlias, KeyGrant, decode_aliases
from keystead.core.keys.description import to_api_timestamp
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import ALIASES_ATTACHMENT, VerifiedKeyRecord
from keystead.core.keys.states import is_deleted_or_shredded
from keystead.core.operations.access.grant_index import load_grants, normalize_grant_principal
from keystead.core.operations.access.grant_tokens import is_grant_id
from keystead.core.operations.access.grants import build_grant_entry, require_principal_arn
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.lookup import AliasesPage, KeyLookup, KeysPage, LookupOfRequiredKeys, RetirableGrantsPage
from keystead.core.operations.paging import (
    count_records_that_fit,
    decode_marker,
    encode_marker,
    get_page_size,
    paginate,
)
from keystead.core.operations.references import parse_key_id_reference, require_alias
from keystead.core.operations.required_permissions import RequiredPermission, RequiredPermissions
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, AliasName, KeyId, Region, alias_arn, is_alias_name, is_key_id

KEY_OWNER_SELF: Final = "SELF"
MAX_KEYS_TO_SCAN_FOR_GRANTS: Final = 12
"""Keys per page of ListRetirableGrants; few enough that all their grants fit into one message to a module."""
_LIST_RETIRABLE_GRANTS: Final = "ListRetirableGrants"


def select_page_of_keys(
    request: shapes.ListKeysRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys | KeysPage:
    """Build the query for one page of ListKeys.

    No keys are loaded if the request asks only for keys that other accounts own.
    """
    limit = get_page_size("ListKeys", request.limit)
    after = decode_marker("ListKeys", request.marker)
    if after and not is_key_id(after):
        raise ServiceError("InvalidMarkerException")
    if request.resource_owners is not None and KEY_OWNER_SELF not in request.resource_owners:
        return LookupOfRequiredKeys()
    return KeysPage(account, region, KeyId(after), limit)


def select_page_of_aliases(
    request: shapes.ListAliasesRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys | AliasesPage:
    """Build the query for ListAliases: for one key if the request has a KeyId, else for a page of all aliases."""
    limit = get_page_size("ListAliases", request.limit)
    if request.key_id is not None:
        return LookupOfRequiredKeys((KeyLookup(parse_key_id_reference(request.key_id, account, region), "none"),))
    after = decode_marker("ListAliases", request.marker)
    if after and not is_alias_name(after):
        raise ServiceError("InvalidMarkerException")
    return AliasesPage(account, region, AliasName(after), limit)


def list_keys(
    context: OperationContext, request: shapes.ListKeysRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """List the IDs and ARNs of one page of keys, omitting only keys that were deleted or shredded."""
    limit = min(get_page_size("ListKeys", request.limit), count_records_that_fit(keys))
    listed = [key.metadata for key in keys]
    page_items = [metadata for metadata in listed[:limit] if not is_deleted_or_shredded(metadata, context.now)]
    entries = [shapes.KeyListEntry(key_id=metadata.key_id, key_arn=metadata.arn) for metadata in page_items]
    is_truncated = len(listed) > limit
    marker = encode_marker("ListKeys", listed[limit - 1].key_id) if is_truncated else None
    return OperationResult(shapes.ListKeysResponse(keys=entries, next_marker=marker, truncated=is_truncated))


def list_aliases(
    context: OperationContext, request: shapes.ListAliasesRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """List the aliases of one key, or a page of the account's aliases."""
    if request.key_id is not None:
        (key,) = keys
        aliases = decode_aliases(key.get_attachment(ALIASES_ATTACHMENT))
        page_items, marker = paginate(
            "ListAliases", key.metadata.key_id, aliases, lambda alias: alias.name, request.limit, request.marker
        )
        entries = [_build_alias_entry(key.metadata, alias) for alias in page_items]
        return OperationResult(
            shapes.ListAliasesResponse(aliases=entries, next_marker=marker, truncated=marker is not None)
        )
    limit = min(get_page_size("ListAliases", request.limit), count_records_that_fit(keys))
    names_and_keys = list(zip(context.names, keys, strict=True))
    entries = [
        _build_alias_entry(key.metadata, require_alias(key, name))
        for name, key in names_and_keys[:limit]
        if not is_deleted_or_shredded(key.metadata, context.now)
    ]
    is_truncated = len(names_and_keys) > limit
    marker = encode_marker("ListAliases", names_and_keys[limit - 1][0]) if is_truncated else None
    return OperationResult(shapes.ListAliasesResponse(aliases=entries, next_marker=marker, truncated=is_truncated))


def _build_alias_entry(metadata: KeyMetadata, alias: KeyAlias) -> shapes.AliasListEntry:
    return shapes.AliasListEntry(
        alias_name=alias.name,
        alias_arn=alias_arn(metadata.region, metadata.account, alias.name),
        target_key_id=metadata.key_id,
        creation_date=to_api_timestamp(alias.created),
        last_updated_date=to_api_timestamp(alias.updated),
    )


def select_keys_with_retirable_grants(
    request: shapes.ListRetirableGrantsRequest, _account: AccountId, region: Region
) -> RetirableGrantsPage:
    """Build the query for one page of keys that have grants that the principal may retire (ListRetirableGrants)."""
    principal = _get_retiring_principal(request)
    get_page_size(_LIST_RETIRABLE_GRANTS, request.limit)
    start, _ = _parse_key_and_grant_from_marker(request)
    return RetirableGrantsPage(region, normalize_grant_principal(principal), start, MAX_KEYS_TO_SCAN_FOR_GRANTS)


def get_permissions_for_retirable_grants(request: shapes.ListRetirableGrantsRequest) -> RequiredPermissions:
    """Return the required permission, whose resource is the retiring principal. Only identity policies apply."""
    return (RequiredPermission(f"kms:{_LIST_RETIRABLE_GRANTS}", resource=request.retiring_principal or "*"),)


def list_retirable_grants(
    context: OperationContext, request: shapes.ListRetirableGrantsRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return a page of the grants that a principal may retire, sorted by key ID and then by grant ID.

    A page may have fewer entries than its limit and still not be the last.
    """
    name = normalize_grant_principal(_get_retiring_principal(request))
    _require_same_account(context, _get_retiring_principal(request), name)
    name = context.claims.existing_principals.get(name, name)
    limit, after = get_page_size(_LIST_RETIRABLE_GRANTS, request.limit), _parse_key_and_grant_from_marker(request)
    key_count = min(MAX_KEYS_TO_SCAN_FOR_GRANTS, count_records_that_fit(keys))
    grants_by_key = _load_grants_until_throttled(context, keys[:key_count])
    found = [
        (metadata, grant)
        for metadata, grants in grants_by_key
        for grant in grants
        if grant.retiring
        and normalize_grant_principal(grant.retiring) == name
        and (metadata.key_id, grant.grant_id) > after
    ]
    marker = None
    if len(found) > limit:
        metadata, last = found[limit - 1]
        marker = encode_marker(_LIST_RETIRABLE_GRANTS, f"{metadata.key_id}/{last.grant_id}")
    elif len(keys) > len(grants_by_key):
        marker = encode_marker(_LIST_RETIRABLE_GRANTS, f"{keys[len(grants_by_key)].metadata.key_id}/")
    entries = [build_grant_entry(metadata, grant) for metadata, grant in found[:limit]]
    return OperationResult(shapes.ListGrantsResponse(grants=entries, next_marker=marker, truncated=marker is not None))


def _load_grants_until_throttled(
    context: OperationContext, keys: tuple[VerifiedKeyRecord, ...]
) -> list[tuple[KeyMetadata, tuple[KeyGrant, ...]]]:
    """Load grants for as many keys as the account's rate limit allows; raises ThrottlingException if that is none."""
    grants_by_key: list[tuple[KeyMetadata, tuple[KeyGrant, ...]]] = []
    for key in keys:
        try:
            grants_by_key.append(
                (key.metadata, () if is_deleted_or_shredded(key.metadata, context.now) else load_grants(context, key))
            )
        except ServiceError:
            if not grants_by_key:
                raise
            break
    return grants_by_key


def _get_retiring_principal(request: shapes.ListRetirableGrantsRequest) -> str:
    if (request.retiring_principal is None) is (request.retiring_service_principal is None):
        raise ServiceError("ValidationException", "Specify either RetiringPrincipal or RetiringServicePrincipal.")
    if request.retiring_principal is None:
        raise ServiceError("ValidationException", "Service principals are not supported.")
    return require_principal_arn(request.retiring_principal)


def _require_same_account(context: OperationContext, principal: str, name: str) -> None:
    """Raise AccessDeniedException for a principal of another account, whose grants the caller must not see."""
    if context.account not in {name, *name.split(":")[4:5]}:
        raise ServiceError(
            "AccessDeniedException",
            f"User: {context.claims.principal} is not authorized to perform: "
            f"kms:{_LIST_RETIRABLE_GRANTS} on resource: {principal}",
        )


def _parse_key_and_grant_from_marker(request: shapes.ListRetirableGrantsRequest) -> tuple[KeyId, str]:
    """Return where the page starts: a key ID, and the ID of the grant after which to continue within that key.

    The grant ID is empty if the page starts with the key's first grant.
    """
    position = decode_marker(_LIST_RETIRABLE_GRANTS, request.marker)
    key_id, _, grant_id = position.partition("/")
    if position and not (is_key_id(key_id) and (is_grant_id(grant_id) or position == f"{key_id}/")):
        raise ServiceError("InvalidMarkerException")
    return KeyId(key_id), grant_id
