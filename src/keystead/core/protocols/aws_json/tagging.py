"""GetResources, the one operation of AWS's Resource Groups Tagging API that is served (``spec/key-search.md``)."""

from typing import Annotated, Final

from msgspec import Meta, field

from keystead.core.protocols.aws_json.model import GET_RESOURCES_OPERATION, ModelledOperation, Shape

MAX_RESOURCES_PER_PAGE: Final = 100


class TagFilter(Shape, frozen=True, kw_only=True):
    """Selects the keys that have this tag with one of the values, or with any value if there are none."""

    key: Annotated[str, Meta(min_length=1, max_length=128)] | None = None
    values: Annotated[list[Annotated[str, Meta(max_length=256)]], Meta(max_length=20)] | None = None


class GetResourcesRequest(Shape, frozen=True, kw_only=True):
    """Lists tagged keys, either by filters or by their ARNs."""

    pagination_token: Annotated[str, Meta(max_length=2048)] | None = None
    tag_filters: Annotated[list[TagFilter], Meta(max_length=50)] | None = None
    resources_per_page: int | None = None
    tags_per_page: int | None = None
    resource_type_filters: Annotated[list[Annotated[str, Meta(max_length=256)]], Meta(max_length=100)] | None = None
    include_compliance_details: bool | None = None
    exclude_compliant_resources: bool | None = None
    resource_arns: (
        Annotated[list[Annotated[str, Meta(min_length=1, max_length=1011)]], Meta(min_length=1, max_length=100)] | None
    ) = field(name="ResourceARNList", default=None)


class Tag(Shape, frozen=True, kw_only=True):
    """A tag, whose members have other names than in AWS KMS."""

    key: str
    value: str


class ComplianceDetails(Shape, frozen=True, kw_only=True):
    """Whether a key complies with the account's tag policy."""

    noncompliant_keys: list[str]
    keys_with_noncompliant_values: list[str]
    compliance_status: bool


class ResourceTagMapping(Shape, frozen=True, kw_only=True):
    """A key with all of its tags."""

    arn: str = field(name="ResourceARN")
    tags: list[Tag]
    compliance_details: ComplianceDetails | None = None


class GetResourcesResponse(Shape, frozen=True, kw_only=True):
    """A page of keys. The token is empty on the last page."""

    pagination_token: str
    resource_tag_mapping_list: list[ResourceTagMapping]


GET_RESOURCES_MODEL: Final = ModelledOperation(
    name=GET_RESOURCES_OPERATION, input=GetResourcesRequest, output=GetResourcesResponse
)
