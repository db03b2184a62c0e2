"""ListKeys, ListAliases and ListRetirableGrants, one page at a time.

The repository's indexes are untrusted, and only suggest keys. Responses are built from records that a module verified.
"""

from typing import Final

from keystead.core.keys.attachments import KeyAlias, KeyGrant, read_aliases
from keystead.core.keys.description import seconds
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import ALIASES, OpenedKey
from keystead.core.keys.states import is_gone
from keystead.core.operations.access.grant_index import grants_of, principal_name
from keystead.core.operations.access.grant_tokens import is_grant_id
from keystead.core.operations.access.grants import entry, principal_arn
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.lookup import AliasesPage, Keys, KeysPage, RetirablePage, Wanted
from keystead.core.operations.paging import page, page_limit, read_marker, write_marker
from keystead.core.operations.references import existing_alias, key_reference
from keystead.core.operations.required_permissions import RequiredPermission, RequiredPermissions
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, AliasName, KeyId, Region, alias_arn, is_alias_name, is_key_id

OWN: Final = "SELF"
KEYS: Final = 12
"""Few enough keys that their grants fit in one frame."""
_NAME: Final = "ListRetirableGrants"


def want_keys(request: shapes.ListKeysRequest, account: AccountId, region: Region) -> Keys | KeysPage:
    """Return the lookup for a page of the account's keys; empty if only keys shared by others are requested."""
    limit = page_limit("ListKeys", request.limit)
    after = read_marker("ListKeys", request.marker)
    if after and not is_key_id(after):
        raise ServiceError("InvalidMarkerException")
    if request.resource_owners is not None and OWN not in request.resource_owners:
        return Keys()
    return KeysPage(account, region, KeyId(after), limit)


def want_aliases(request: shapes.ListAliasesRequest, account: AccountId, region: Region) -> Keys | AliasesPage:
    """Return the lookup for one key, or for a page of the account's aliases."""
    limit = page_limit("ListAliases", request.limit)
    if request.key_id is not None:
        return Keys((Wanted(key_reference(request.key_id, account, region), "none"),))
    after = read_marker("ListAliases", request.marker)
    if after and not is_alias_name(after):
        raise ServiceError("InvalidMarkerException")
    return AliasesPage(account, region, AliasName(after), limit)


def list_keys(
    context: OperationContext, request: shapes.ListKeysRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """List ids and ARNs of a page of keys in any state. Omits deleted and shredded keys."""
    limit = page_limit("ListKeys", request.limit)
    listed = [key.metadata for key in keys]
    shown = [metadata for metadata in listed[:limit] if not is_gone(metadata, context.now)]
    entries = [shapes.KeyListEntry(key_id=metadata.key_id, key_arn=metadata.arn) for metadata in shown]
    more = len(listed) > limit
    marker = write_marker("ListKeys", listed[limit - 1].key_id) if more else None
    return OperationResult(shapes.ListKeysResponse(keys=entries, next_marker=marker, truncated=more))


def list_aliases(
    context: OperationContext, request: shapes.ListAliasesRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """List the aliases of one key, or a page of the account's aliases."""
    if request.key_id is not None:
        (key,) = keys
        aliases = read_aliases(key.attachment(ALIASES))
        shown, marker = page(
            "ListAliases", key.metadata.key_id, aliases, lambda alias: alias.name, request.limit, request.marker
        )
        entries = [_entry(key.metadata, alias) for alias in shown]
        return OperationResult(
            shapes.ListAliasesResponse(aliases=entries, next_marker=marker, truncated=marker is not None)
        )
    limit = page_limit("ListAliases", request.limit)
    named = list(zip(context.names, keys, strict=True))
    entries = [
        _entry(key.metadata, existing_alias(key, name))
        for name, key in named[:limit]
        if not is_gone(key.metadata, context.now)
    ]
    more = len(named) > limit
    marker = write_marker("ListAliases", named[limit - 1][0]) if more else None
    return OperationResult(shapes.ListAliasesResponse(aliases=entries, next_marker=marker, truncated=more))


def _entry(metadata: KeyMetadata, alias: KeyAlias) -> shapes.AliasListEntry:
    return shapes.AliasListEntry(
        alias_name=alias.name,
        alias_arn=alias_arn(metadata.region, metadata.account, alias.name),
        target_key_id=metadata.key_id,
        creation_date=seconds(alias.created),
        last_updated_date=seconds(alias.updated),
    )


def want_retirable(request: shapes.ListRetirableGrantsRequest, _account: AccountId, region: Region) -> RetirablePage:
    """Return the lookup for keys with grants that the principal may retire, starting at the marker."""
    principal = _principal(request)
    page_limit(_NAME, request.limit)
    start, _ = _position(request)
    return RetirablePage(region, principal_name(principal), start, KEYS)


def of_list_retirable(request: shapes.ListRetirableGrantsRequest) -> RequiredPermissions:
    """Return the required permission, whose resource is the retiring principal. Only identity policies apply."""
    return (RequiredPermission(f"kms:{_NAME}", resource=request.retiring_principal or "*"),)


def list_retirable_grants(
    context: OperationContext, request: shapes.ListRetirableGrantsRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """List grants by key and id. A page may have fewer entries than its limit and still not be the last."""
    name = principal_name(_principal(request))
    _require_own(context, _principal(request), name)
    name = context.claims.existing.get(name, name)
    limit, after = page_limit(_NAME, request.limit), _position(request)
    read = _grants_by_key(context, keys[:KEYS])
    found = [
        (metadata, grant)
        for metadata, grants in read
        for grant in grants
        if grant.retiring and principal_name(grant.retiring) == name and (metadata.key_id, grant.grant_id) > after
    ]
    marker = None
    if len(found) > limit:
        metadata, last = found[limit - 1]
        marker = write_marker(_NAME, f"{metadata.key_id}/{last.grant_id}")
    elif len(keys) > len(read):
        marker = write_marker(_NAME, f"{keys[len(read)].metadata.key_id}/")
    entries = [entry(metadata, grant) for metadata, grant in found[:limit]]
    return OperationResult(shapes.ListGrantsResponse(grants=entries, next_marker=marker, truncated=marker is not None))


def _grants_by_key(
    context: OperationContext, keys: tuple[OpenedKey, ...]
) -> list[tuple[KeyMetadata, tuple[KeyGrant, ...]]]:
    """Return the grants of as many keys as the account's budget allows; raises ThrottlingException if none."""
    read: list[tuple[KeyMetadata, tuple[KeyGrant, ...]]] = []
    for key in keys:
        try:
            read.append((key.metadata, () if is_gone(key.metadata, context.now) else grants_of(context, key)))
        except ServiceError:
            if not read:
                raise
            break
    return read


def _principal(request: shapes.ListRetirableGrantsRequest) -> str:
    if (request.retiring_principal is None) is (request.retiring_service_principal is None):
        raise ServiceError("ValidationException", "Specify either RetiringPrincipal or RetiringServicePrincipal.")
    if request.retiring_principal is None:
        raise ServiceError("ValidationException", "Service principals are not supported.")
    return principal_arn(request.retiring_principal)


def _require_own(context: OperationContext, principal: str, name: str) -> None:
    """Raise AccessDeniedException for a principal of another account, whose grants the caller must not see."""
    if context.account not in {name, *name.split(":")[4:5]}:
        raise ServiceError(
            "AccessDeniedException",
            f"User: {context.claims.principal} is not authorized to perform: kms:{_NAME} on resource: {principal}",
        )


def _position(request: shapes.ListRetirableGrantsRequest) -> tuple[KeyId, str]:
    """Return the first key of the page, and the id of its last grant that was already listed (or an empty string)."""
    place = read_marker(_NAME, request.marker)
    key_id, _, grant_id = place.partition("/")
    if place and not (is_key_id(key_id) and (is_grant_id(grant_id) or place == f"{key_id}/")):
        raise ServiceError("InvalidMarkerException")
    return KeyId(key_id), grant_id
