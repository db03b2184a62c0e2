"""A session policy or permissions boundary that names only S3 lets the storage service use ``alias/aws/s3``."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.objects.buckets import DEFAULT_KEY_ALIAS, Bucket
from keystead.core.objects.key_requests import build_default_key_policy, format_via_service_name
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.protocols.aws_json.extension import CREATE_KEY_OPERATION, CreateNamedKeyRequest
from keystead.core.protocols.aws_json.shapes import GenerateDataKeyRequest
from keystead.core.protocols.proof import VIA_SERVICE_CONDITION_KEY, IdentityPolicyClaims
from tests.simulators.operations import ACCOUNT, REGION, SimulatedService, expect_service_error

FORWARDED_CLAIM_FIELDS = {
    "chain": (bytes(32),),
    "context": {VIA_SERVICE_CONDITION_KEY: format_via_service_name(REGION)},
}
DEFAULT_POLICY = build_default_key_policy(Bucket(name="bucket", account=ACCOUNT, region=REGION, created=1))
S3_ONLY = {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}


def build_policy(*statements: dict[str, Any]) -> str:
    """Return the text of a policy."""
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def create_service(name: str = DEFAULT_KEY_ALIAS, policy: str = DEFAULT_POLICY) -> SimulatedService:
    """Return a service in which the storage service has created a key of this name."""
    service = SimulatedService(policies=PolicyAuthorizer())
    request = CreateNamedKeyRequest(key_id=name.removeprefix("alias/"), policy=policy)
    service.call_with_claims(
        CREATE_KEY_OPERATION, request, replace(service.make_claims(CREATE_KEY_OPERATION), **FORWARDED_CLAIM_FIELDS)
    )
    return service


def generate_data_key(
    service: SimulatedService, kind: str, limit: str, key: str = DEFAULT_KEY_ALIAS, **claims: Any
) -> None:
    """Request a data key as a user whom a policy of this kind limits."""
    attached = IdentityPolicyClaims(
        "AIDAEXAMPLEEXAMPLE222", "", (), limit if kind == "boundary" else "", (limit,) if kind == "session" else ()
    )
    caller = replace(
        service.make_claims("GenerateDataKey"),
        principal=f"arn:aws:iam::{ACCOUNT}:user/alice",
        attached=attached,
        account_policies=(limit,) if kind == "account" else (),
        **claims,
    )
    service.call_with_claims("GenerateDataKey", GenerateDataKeyRequest(key_id=key, key_spec="AES_256"), caller)


@pytest.mark.parametrize("kind", ["boundary", "session"])
def test_only_the_storage_service_is_exempt_even_if_the_key_policy_names_everyone(kind: str) -> None:
    everyone = build_policy({"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"})
    for policy in (DEFAULT_POLICY, everyone):
        service = create_service(policy=policy)
        for _ in range(3):  # the first use changes the key's record; the second decision is cached
            generate_data_key(service, kind, build_policy(S3_ONLY), **FORWARDED_CLAIM_FIELDS)
        with expect_service_error("AccessDeniedException"):
            generate_data_key(service, kind, build_policy(S3_ONLY))


@pytest.mark.parametrize("kind", ["boundary", "session"])
def test_other_keys_and_explicit_denies_are_not_exempt(kind: str) -> None:
    with expect_service_error("AccessDeniedException"):
        generate_data_key(
            create_service("alias/own"), kind, build_policy(S3_ONLY), "alias/own", **FORWARDED_CLAIM_FIELDS
        )
    denying = build_policy(S3_ONLY, {"Effect": "Deny", "Action": "kms:*", "Resource": "*"})
    with expect_service_error("AccessDeniedException"):
        generate_data_key(create_service(), kind, denying, **FORWARDED_CLAIM_FIELDS)


def test_a_service_control_policy_must_still_allow_the_key() -> None:
    with expect_service_error("AccessDeniedException"):
        generate_data_key(create_service(), "account", build_policy(S3_ONLY), **FORWARDED_CLAIM_FIELDS)


def test_the_alias_cannot_be_moved_to_another_key_but_can_be_deleted() -> None:
    """Deleting it is how an owner retires a compromised default key: the storage service then creates a new one."""
    service = create_service()
    with expect_service_error("ValidationException"):
        service.call("UpdateAlias", alias_name=DEFAULT_KEY_ALIAS, target_key_id=service.create())
    service.call("DeleteAlias", alias_name=DEFAULT_KEY_ALIAS)
