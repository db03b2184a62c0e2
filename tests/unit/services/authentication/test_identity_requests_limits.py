"""No caller of AWS STS or AWS IAM takes all of the authentication service's time, or all of its disk."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError

from keystead.core.identities import request_quotas
from keystead.core.identities.operations.paging import MAX_PAGE_BYTES
from keystead.core.identities.principals import remove_identity
from keystead.core.identities.request_quotas import RequestLimiter
from keystead.errors import ServiceError
from keystead.services.authentication.audit_trail import RESERVED_DISK_SPACE_BYTES, ChangeRecorder
from keystead.services.authentication.changes import lock_for_change
from tests.simulators.identity_clients import ACCOUNT, IdentityClients
from tests.simulators.identity_trail import AUDIT_EVENT, make_memory_trail, read_audit_trail
from tests.simulators.simulated_host import SeededRandomness
from tests.unit.services.authentication.identity_service import Service
from tests.unit.services.authentication.web_identities import World, make_github_token

ALLOW_ALL_POLICY = {"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}
SINGLE_REQUEST_RATE = 1e-6
"""A rate that allows one request within any test."""


def try_call(call: Callable[..., Any], **members: Any) -> str:
    """Return the error code of a request; empty if it succeeds."""
    try:
        call(**members)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return ""


@pytest.mark.slow
def test_a_page_of_long_roles_ends_early_and_the_next_one_continues() -> None:
    iam = IdentityClients().make_client("iam")
    user = iam.create_user(UserName="long", Path=f"/{'!' * 510}/")["User"]["UserId"]
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": [user] * 100}, "Action": "sts:AssumeRole"}}
    names = [f"role-{number}" for number in range(5)]
    for name in names:
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=json.dumps(trust))
    pages = [[role["RoleName"] for role in page["Roles"]] for page in iam.get_paginator("list_roles").paginate()]
    assert 1 < 3 * 510 * 100 * 2 / MAX_PAGE_BYTES < 2  # so two roles fill a page
    assert pages == [names[:2], names[2:4], names[4:]]


@pytest.mark.parametrize(
    ("quota", "service", "operation", "members"),
    [
        (request_quotas.STS_REQUESTS_QUOTA, "sts", "get_caller_identity", {}),
        (request_quotas.IAM_READS_QUOTA, "iam", "list_users", {}),
        (
            request_quotas.IAM_CHANGES_QUOTA,
            "iam",
            "tag_user",
            {"UserName": "busy", "Tags": [{"Key": "a", "Value": "b"}]},
        ),
    ],
)
def test_a_user_who_uses_up_a_quota_does_not_throttle_the_root_user(
    quota: str, service: str, operation: str, members: dict[str, Any]
) -> None:
    rates: dict[str, float] = {}
    clients = IdentityClients(limiter=RequestLimiter(rates, lambda: 0.0))
    clients.create_user_with_client("busy", ALLOW_ALL_POLICY)
    key = clients.make_client("iam").create_access_key(UserName="busy")["AccessKey"]
    rates[quota] = SINGLE_REQUEST_RATE
    call = getattr(clients.make_client(service, (key["AccessKeyId"], key["SecretAccessKey"])), operation)
    assert [try_call(call, **members) for _ in range(2)] == ["", "Throttling"]
    with pytest.raises(ClientError, match=rf"quota {quota} allows 1e-06 per second.* in keystead\.toml"):
        call(**members)
    assert try_call(getattr(clients.make_client(service), operation), **members) == ""


def test_only_admitted_tokens_count_for_the_account_of_a_role() -> None:
    world = World()
    world.requests._limiter = RequestLimiter({request_quotas.STS_REQUESTS_QUOTA: SINGLE_REQUEST_RATE}, lambda: 0.0)  # noqa: SLF001
    assert world.expect_error(make_github_token(sub="repo:other/app:main"))[0] == "AccessDenied"
    world.assume_role()
    assert world.expect_error()[0] == "Throttling"


def count_admitted(limiter: RequestLimiter, quota: str, payer: object = "payer") -> int:
    """Return how many requests the limiter admits at this moment."""
    for count in range(10_000):
        try:
            limiter.admit(quota, payer)
        except ServiceError:
            return count
    raise AssertionError("no limit")


@pytest.mark.parametrize(("quota", "rate"), request_quotas.DEFAULT_RATES.items())
def test_a_quota_allows_its_burst_and_then_its_rate(quota: str, rate: float) -> None:
    seconds = 0.0
    limiter = RequestLimiter(request_quotas.DEFAULT_RATES, lambda: seconds)
    burst = rate * request_quotas.BURST_SECONDS[quota]
    assert count_admitted(limiter, quota) == burst
    seconds += 1
    assert (count_admitted(limiter, quota), count_admitted(limiter, quota, "another")) == (rate, burst)


def test_a_long_response_counts_as_many_requests() -> None:
    limiter = RequestLimiter(request_quotas.DEFAULT_RATES, lambda: 0.0)
    bill = request_quotas.RequestQuotaMeter(limiter)
    for _ in range(2):
        bill.count_request("iam", "account", mutates=False, is_root=False)
    bill.count_response_bytes(99 * request_quotas.RESPONSE_BYTES_PER_QUOTA_UNIT)
    assert count_admitted(limiter, request_quotas.IAM_READS_QUOTA, ("account", False)) == 400


def test_a_change_counts_in_proportion_to_the_store_and_a_read_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    rates: dict[str, float] = {}
    clients = IdentityClients(limiter=RequestLimiter(rates, lambda: 0.0))
    iam = clients.make_client("iam")
    iam.create_user(UserName="large")
    statement = {"Effect": "Allow", "Action": "s3:*", "Resource": f"arn:aws:s3:::{'x' * 1_000}"}
    iam.put_user_policy(UserName="large", PolicyName="large", PolicyDocument=json.dumps({"Statement": statement}))
    monkeypatch.setattr(request_quotas, "IDENTITY_STORE_BYTES_PER_QUOTA_UNIT", 1_000)
    rates.update({request_quotas.IAM_CHANGES_QUOTA: 0.4, request_quotas.IAM_READS_QUOTA: 0.4})  # bursts of four
    tags = [{"Key": "a", "Value": "b"}]
    assert [try_call(iam.tag_user, UserName="large", Tags=tags) for _ in range(3)] == ["", "", "Throttling"]
    assert [try_call(iam.get_user, UserName="large") for _ in range(4)] == [""] * 4


def test_denials_in_the_audit_trail_are_limited_in_size_and_number() -> None:
    clients = IdentityClients(
        limiter=RequestLimiter({request_quotas.AUDITED_DENIALS_QUOTA: SINGLE_REQUEST_RATE}, lambda: 0.0)
    )
    nobody, other = clients.create_user_with_client("nobody"), clients.create_user_with_client("other")
    size, count = clients.log.get_disk_usage().size, len(read_audit_trail(clients.log)[1])
    arn = f"arn:aws:iam::{ACCOUNT}:policy/{'x' * 2000}"
    assert [try_call(nobody.get_policy, PolicyArn=arn) for _ in range(3)] == ["AccessDenied", *["Throttling"] * 2]
    assert len(read_audit_trail(clients.log)[1]) == count + 1
    assert clients.log.get_disk_usage().size - size < 1200
    assert try_call(other.get_policy, PolicyArn=arn) == "AccessDenied"


def test_a_caller_who_has_filled_the_trail_can_be_revoked() -> None:
    clients = IdentityClients()
    culprit, root = clients.create_user_with_client("culprit"), clients.make_client("iam")
    (key,) = root.list_access_keys(UserName="culprit")["AccessKeyMetadata"]
    log, usage = clients.log, clients.log.get_disk_usage()

    def leave_free(size: float) -> None:
        log.get_disk_usage = lambda: usage._replace(free=int(size))

    leave_free(RESERVED_DISK_SPACE_BYTES - 1)
    assert try_call(culprit.list_users) == try_call(root.create_user, UserName="new") == "ServiceUnavailable"
    assert try_call(culprit.delete_user, UserName="culprit") == "ServiceUnavailable"
    assert log.get_disk_usage().size == usage.size == sum(map(len, log.files.values()))
    root.update_access_key(UserName="culprit", AccessKeyId=key["AccessKeyId"], Status="Inactive")
    leave_free(RESERVED_DISK_SPACE_BYTES / 2 - 1)
    assert try_call(root.delete_access_key, UserName="culprit", AccessKeyId=key["AccessKeyId"]) == "ServiceUnavailable"
    with lock_for_change(
        clients.disk, SeededRandomness(1, "host"), "", ChangeRecorder(make_memory_trail(log), AUDIT_EVENT)
    ) as credentials:
        credentials.replace_identities(remove_identity(credentials.identities, "user/culprit"))
    assert read_audit_trail(log)[1][-1].standing.principal == "host:ada"


def test_a_number_with_thousands_of_digits_is_a_validation_error() -> None:
    service = Service()
    status, answer = service.send_request("sts", f"Action=AssumeRoleWithWebIdentity&DurationSeconds={'9' * 5000}")
    assert (status, answer["Error"]["Code"], service.reported) == (400, "ValidationError", [])
