"""Audit trail entries as AWS CloudTrail events."""

from collections.abc import Mapping
from typing import Any

import msgspec
import pytest

from keystead.core.audit.identity_events import (
    IDENTITY_STORE_RESOURCE,
    IdentityAuditEvent,
    build_audit_block_from_events,
    build_event_for_local_action,
)
from keystead.core.protocols.proof import CallerClaims
from tests.simulators.audit_trails import (
    ACCOUNT,
    KEY_ARN,
    OTHER_KEY_ARN,
    ROOT_CLAIMS,
    make_audit_block,
    make_session_claims,
    make_user_claims,
)
from tests.simulators.parties import make_module_identity
from tests.unit.core.audit.rendered_events import render_audit_event


def test_events_have_the_members_of_cloudtrail() -> None:
    """And none that the trail does not record."""
    event = render_audit_event(make_audit_block(7, contexts=({"app": "pay"},), code="DisabledException"))
    assert event.pop("additionalEventData") == {"module": make_module_identity("module-1").id.hex(), "number": 1}
    assert event == {
        "eventVersion": "1.11",
        "userIdentity": {"type": "Root", "principalId": ACCOUNT, "arn": ROOT_CLAIMS.principal, "accountId": ACCOUNT},
        "eventTime": "2027-01-15T08:00:07Z",
        "eventSource": "kms.amazonaws.com",
        "eventName": "Encrypt",
        "awsRegion": "eu-central-1",
        "sourceIPAddress": "192.0.2.1",
        "errorCode": "DisabledException",
        "requestParameters": {"encryptionContext": {"app": "pay"}},
        "requestID": "00000000-0000-0000-0000-000000000007",
        "eventID": "b77b6766-7b16-53ea-9c95-e8cd818f332f",
        "readOnly": True,
        "resources": [{"accountId": ACCOUNT, "ARN": KEY_ARN, "type": "AWS::KMS::Key"}],
        "eventType": "AwsApiCall",
        "managementEvent": True,
        "eventCategory": "Management",
        "recipientAccountId": ACCOUNT,
    }


def test_absent_members_are_omitted() -> None:
    """Such as the error of a successful request."""
    event = render_audit_event(make_audit_block(1, keys=(), contexts=()))
    assert event.keys().isdisjoint({"errorCode", "requestParameters", "resources"})


ROLE = f"arn:aws:iam::{ACCOUNT}:role/app"


def test_changes_of_identities_are_events_of_their_service() -> None:
    """What became of them is where CloudTrail has no member for it."""
    concerned = {IDENTITY_STORE_RESOURCE: {"generation": "3"}, ROLE: {"change": "created"}}
    act = IdentityAuditEvent(bytes(16), msgspec.structs.replace(ROOT_CLAIMS, action="iam:CreateRole"), concerned)
    event = render_audit_event(build_audit_block_from_events([act], 1))
    assert (event["eventSource"], event["eventName"], event["eventType"]) == (
        "iam.amazonaws.com",
        "CreateRole",
        "AwsApiCall",
    )
    assert event["resources"] == [{"accountId": ACCOUNT, "ARN": ROLE, "type": "AWS::IAM::Role"}]
    assert event["additionalEventData"]["identities"] == concerned
    assert "requestParameters" not in event


def test_a_caller_without_an_arn_is_identified_as_well_as_possible() -> None:
    """Users of the host, and whoever showed a token of an identity provider."""
    command = render_audit_event(
        build_audit_block_from_events(
            [build_event_for_local_action(bytes(16), "ada", "principal-put", ROOT_CLAIMS.audience)], 1
        )
    )
    assert command["userIdentity"] == {"type": "Unknown", "principalId": "host:ada", "userName": "ada"}
    assert (command["eventSource"], command["eventType"]) == ("keystead", "AwsServiceEvent")
    subject = "https://login.example|pod:a"
    standing = msgspec.structs.replace(ROOT_CLAIMS, principal=subject, action="sts:AssumeRoleWithWebIdentity")
    person = render_audit_event(build_audit_block_from_events([IdentityAuditEvent(bytes(16), standing)], 1))[
        "userIdentity"
    ]
    assert person == {"type": "WebIdentityUser", "principalId": subject, "userName": "pod:a"}


CALLER_IDENTITY_CASES: Mapping[str, tuple[CallerClaims, dict[str, Any]]] = {
    "a user has a name": (
        make_user_claims("path/ada"),
        {
            "type": "IAMUser",
            "principalId": "AIDAEXAMPLE",
            "arn": f"arn:aws:iam::{ACCOUNT}:user/path/ada",
            "accountId": ACCOUNT,
            "userName": "ada",
        },
    ),
    "a session names its role, and how it was opened": (
        make_session_claims("app", "one"),
        {
            "type": "AssumedRole",
            "principalId": "AROAEXAMPLE:one",
            "arn": f"arn:aws:sts::{ACCOUNT}:assumed-role/app/one",
            "accountId": ACCOUNT,
            "sessionContext": {
                "attributes": {"creationDate": "2027-01-15T08:00:00Z", "mfaAuthenticated": "true"},
                "sessionIssuer": {
                    "type": "Role",
                    "principalId": "AROAEXAMPLE",
                    "arn": f"arn:aws:iam::{ACCOUNT}:role/app",
                    "accountId": ACCOUNT,
                    "userName": "app",
                },
            },
        },
    ),
}


@pytest.mark.parametrize("sentence", CALLER_IDENTITY_CASES)
def test_events_identify_the_caller(sentence: str) -> None:
    """With CloudTrail's types of identities."""
    standing, expected = CALLER_IDENTITY_CASES[sentence]
    assert render_audit_event(make_audit_block(1, standing=standing))["userIdentity"] == expected


def test_reencrypt_has_two_encryption_contexts() -> None:
    """Those of source and destination."""
    event = render_audit_event(make_audit_block(1, keys=(KEY_ARN, OTHER_KEY_ARN), contexts=({"a": "1"}, {"b": "2"})))
    assert [resource["ARN"] for resource in event["resources"]] == [KEY_ARN, OTHER_KEY_ARN]
    assert event["requestParameters"] == {
        "sourceEncryptionContext": {"a": "1"},
        "destinationEncryptionContext": {"b": "2"},
    }


def test_unusual_entries_can_be_converted() -> None:
    """Whatever a forged trail contains, its reader can see it."""
    strange = CallerClaims("nobody", "", "nowhere", "Nothing", ROOT_CLAIMS.audience, {})
    event = render_audit_event(make_audit_block(1, standing=strange, keys=("no key",)))
    assert event["resources"] == [{"accountId": "", "ARN": "no key", "type": "AWS::KMS::Key"}]
    assert "readOnly" not in event


def test_an_operation_of_an_unknown_service_keeps_its_full_name() -> None:
    """One proof for it would otherwise end every reading of the trail."""
    event = render_audit_event(make_audit_block(7, standing=msgspec.structs.replace(ROOT_CLAIMS, action="other:Thing")))
    assert (event["eventSource"], event["eventName"]) == ("kms.amazonaws.com", "other:Thing")
