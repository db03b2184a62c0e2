"""GetResources with boto3 and a real database."""

from uuid import uuid4

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.acceptance.service import run_keystead_command

pytestmark = pytest.mark.slow


@pytest.fixture
def tagging(service):
    return boto3.client(
        "resourcegroupstaggingapi",
        endpoint_url=service.environment["AWS_ENDPOINT_URL_RESOURCE_GROUPS_TAGGING_API"],
        region_name=service.environment["AWS_DEFAULT_REGION"],
        aws_access_key_id=service.environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=service.environment["AWS_SECRET_ACCESS_KEY"],
    )


def test_keys_are_found_by_tag_and_by_arn(service, tagging):
    kms, value = service.create_client(), str(uuid4())
    arns = sorted(kms.create_key(Tags=[{"TagKey": "job", "TagValue": value}])["KeyMetadata"]["Arn"] for _ in range(3))
    expected = [{"ResourceARN": arn, "Tags": [{"Key": "job", "Value": value}]} for arn in arns]
    pages = tagging.get_paginator("get_resources").paginate(
        TagFilters=[{"Key": "job", "Values": [value]}], ResourceTypeFilters=["kms:key"], ResourcesPerPage=2
    )
    assert [entry for page in pages for entry in page["ResourceTagMappingList"]] == expected
    assert tagging.get_resources(ResourceARNList=arns)["ResourceTagMappingList"] == expected


def test_errors_have_their_types_and_other_operations_are_refused(tagging):
    with pytest.raises(tagging.exceptions.InvalidParameterException, match="between 1 and 100"):
        tagging.get_resources(ResourcesPerPage=101)
    with pytest.raises(ClientError, match=r"UnknownOperationException.*only GetResources is supported"):
        tagging.get_tag_keys()


def test_the_request_is_audited(service, tagging):
    request_id = tagging.get_resources()["ResponseMetadata"]["RequestId"]
    shown = run_keystead_command("audit", "show", "--data", str(service.data), "--operation", "Tagging.GetResources")
    assert request_id in shown.stdout, shown.stderr
