"""GetResources: finds keys by their exact tags, or returns the tags of named keys (``spec/key-search.md``)."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import accumulate
from typing import Final

from keystead.core.keys.attachments import decode_tags
from keystead.core.keys.record import TAGS_ATTACHMENT, VerifiedKeyRecord
from keystead.core.keys.states import is_deleted_or_shredded
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.lookup import TaggedKeysPage
from keystead.core.operations.paging import decode_marker, encode_marker
from keystead.core.protocols.aws_json import tagging
from keystead.core.protocols.aws_json.model import GET_RESOURCES_OPERATION
from keystead.errors import ServiceError
from keystead.identifiers import PARTITION, AccountId, KeyId, Region, is_key_id, key_arn

_RESOURCE_TYPES_OF_KEYS: Final = frozenset({"kms", "kms:key"})
_RESOURCES_PER_PAGE: Final = range(1, tagging.MAX_RESOURCES_PER_PAGE + 1)
_TAGS_PER_PAGE: Final = range(100, 501)
_MIN_COLONS_IN_ARN: Final = 5
_COMPLIANT: Final = tagging.ComplianceDetails(
    noncompliant_keys=[], keys_with_noncompliant_values=[], compliance_status=True
)
"""There are no tag policies, so every key complies."""


def select_page_of_tagged_keys(
    request: tagging.GetResourcesRequest, account: AccountId, region: Region
) -> TaggedKeysPage:
    """Build the query for a GetResources request; raises ServiceError InvalidParameterException."""
    for problem in _describe_invalid_parameters(request):
        raise ServiceError("InvalidParameterException", problem)
    key_ids = None if request.resource_arns is None else _select_own_key_ids(request.resource_arns, account, region)
    wants_other_types = request.resource_type_filters and _RESOURCE_TYPES_OF_KEYS.isdisjoint(
        request.resource_type_filters
    )
    if wants_other_types or request.exclude_compliant_resources:
        key_ids = frozenset()
    return TaggedKeysPage(
        account,
        region,
        after=_parse_token(request.pagination_token),
        words=(),
        limit=request.resources_per_page or tagging.MAX_RESOURCES_PER_PAGE,
        filters=tuple([(str(entry.key), frozenset(entry.values or ())) for entry in request.tag_filters or ()]),
        key_ids=key_ids,
    )


def get_resources(
    context: OperationContext, request: tagging.GetResourcesRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return the keys that match, with their tags. Like ListKeys, it omits keys that were deleted or shredded."""
    query = select_page_of_tagged_keys(request, context.account, context.region)
    compliance = _COMPLIANT if request.include_compliance_details else None
    found = []
    for key in keys:
        tags = decode_tags(key.get_attachment(TAGS_ATTACHMENT))
        # The front end's choice is not trusted, because some callers delete the keys that they find.
        if query.selects(key.metadata.key_id, tags) and not is_deleted_or_shredded(key.metadata, context.now):
            listed = [tagging.Tag(key=tag.key, value=tag.value) for tag in tags]
            found.append(tagging.ResourceTagMapping(arn=key.metadata.arn, tags=listed, compliance_details=compliance))
    page = found[: query.limit]
    if request.tags_per_page is not None:  # its minimum exceeds the tags of one key, so the first key always fits
        tag_counts = accumulate(len(entry.tags) for entry in page)
        page = page[: sum(count <= request.tags_per_page for count in tag_counts)]
    # More keys may follow the last record; `context.names` then holds the last id that the front end scanned.
    positions = [_get_key_id(page[-1].arn)] if len(found) > len(page) else list(context.names)
    token = encode_marker(GET_RESOURCES_OPERATION, positions[0]) if positions else ""
    return OperationResult(tagging.GetResourcesResponse(pagination_token=token, resource_tag_mapping_list=page))


def _describe_invalid_parameters(request: tagging.GetResourcesRequest) -> Iterator[str]:
    for name, value, allowed in (
        ("ResourcesPerPage", request.resources_per_page, _RESOURCES_PER_PAGE),
        ("TagsPerPage", request.tags_per_page, _TAGS_PER_PAGE),
    ):
        if value is not None and value not in allowed:
            yield f"{name} must be between {allowed[0]} and {allowed[-1]}, not {value}."
    if any(entry.key is None for entry in request.tag_filters or ()):
        yield "Each of the TagFilters must have a Key."
    if request.exclude_compliant_resources and not request.include_compliance_details:
        yield "ExcludeCompliantResources requires IncludeComplianceDetails."
    is_paged = request.pagination_token or request.resources_per_page or request.tags_per_page
    if request.resource_arns and (is_paged or request.tag_filters or request.resource_type_filters):
        yield "ResourceARNList cannot be combined with filters or with pagination parameters."
    for arn in request.resource_arns or ():
        if not arn.startswith(f"arn:{PARTITION}:") or arn.count(":") < _MIN_COLONS_IN_ARN:
            yield f"{arn!a} is not an ARN in the partition {PARTITION}."


def _select_own_key_ids(arns: list[str], account: AccountId, region: Region) -> frozenset[KeyId]:
    """Return the IDs in those ARNs that name keys of this account and region."""
    named = {arn: _get_key_id(arn) for arn in arns}
    return frozenset(
        key_id for arn, key_id in named.items() if is_key_id(key_id) and arn == key_arn(region, account, key_id)
    )


def _get_key_id(arn: str) -> KeyId:
    return KeyId(arn.rpartition("/")[2])


def _parse_token(token: str | None) -> KeyId:
    """Return the key ID after which the page begins; empty for the first page."""
    with suppress(ServiceError):
        after = decode_marker(GET_RESOURCES_OPERATION, token or None)
        if not token or is_key_id(after):
            return KeyId(after)
    raise ServiceError("InvalidParameterException", "The PaginationToken is not from a response of GetResources.")
