"""Example requests for the operations of AWS IAM."""

import json
from typing import Any

from botocore import xform_name
from botocore.exceptions import ClientError
from botocore.model import OperationModel

from keystead.core.identities.operations.table import OPERATIONS
from keystead.core.protocols.aws_query.decoding import IAM_SERVICE_NAME
from tests.simulators.identity_clients import ACCOUNT, IdentityClients

DOCUMENT = json.dumps({"Statement": {"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}})
TRUST = json.dumps({"Statement": {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}})
POLICY = f"arn:aws:iam::{ACCOUNT}:policy/use"
TAG = {"Key": "team", "Value": "red"}
VALUES: dict[str, Any] = {
    "AccessKeyId": "to be known",
    "AllUsers": False,
    "AssignmentStatus": "Assigned",
    "AssumeRolePolicyDocument": TRUST,
    "Description": "",  # as Terraform sends it
    "EntityFilter": "User",
    "Marker": "/",
    "MaxItems": 7,
    "MaxSessionDuration": 7200,
    "MaxSigninSessionDuration": 7200,
    "NewPath": "/new/",
    "NewUserName": "ben",
    "OnlyAttached": True,
    "Path": "/",
    "PathPrefix": "/",
    "PermissionsBoundary": POLICY,
    "PolicyArn": POLICY,
    "PolicyDocument": DOCUMENT,
    "PolicyName": "own",
    "PolicyUsageFilter": "PermissionsPolicy",
    "ResetMaxSigninSessionDuration": True,
    "RoleName": "app",
    "Scope": "All",
    "ServiceName": "codecommit.amazonaws.com",
    "SetAsDefault": True,
    "Status": "Inactive",
    "TagKeys": ["team"],
    "Tags": [TAG],
    "UserName": "bob",
    "VersionId": "v2",
}
"""A value for each member of requests, with which most operations succeed."""
VALUE_OVERRIDES: dict[str, dict[str, Any]] = {
    "AttachRolePolicy": {"PolicyArn": f"{POLICY}-too"},
    "AttachUserPolicy": {"PolicyArn": f"{POLICY}-too"},
    "CreateRole": {"RoleName": "new"},
    "CreateUser": {"UserName": "new"},
    "DeletePolicy": {"PolicyArn": f"{POLICY}-too"},
    "DeleteRole": {"RoleName": "free"},
    "DeleteUser": {"UserName": "free"},
    "UpdateAssumeRolePolicy": {"PolicyDocument": TRUST},
}
UNSUPPORTED_MEMBERS = {"MaxSigninSessionDuration"}
"""Members that would not do what they say."""
EXPECTED_ERRORS = {"DeleteLoginProfile": "NoSuchEntity", "GetLoginProfile": "NoSuchEntity"}
"""Nobody has a password here."""


class World:
    """An account in which every operation has something to do."""

    def __init__(self) -> None:
        self.clients = IdentityClients()
        self.iam = iam = self.clients.make_client("iam", check=False)
        for name in ("bob", "free"):
            iam.create_user(UserName=name)
        for name in ("app", "free"):
            iam.create_role(RoleName=name, AssumeRolePolicyDocument=TRUST, Description="Signs")
        for name in ("use", "use-too"):
            iam.create_policy(PolicyName=name, PolicyDocument=DOCUMENT, Tags=[TAG])
        iam.create_policy_version(PolicyArn=POLICY, PolicyDocument=DOCUMENT)
        for kind, named in (("user", {"UserName": "bob"}), ("role", {"RoleName": "app"})):
            getattr(iam, f"put_{kind}_policy")(**named, PolicyName="own", PolicyDocument=DOCUMENT)
            getattr(iam, f"attach_{kind}_policy")(**named, PolicyArn=POLICY)
            getattr(iam, f"put_{kind}_permissions_boundary")(**named, PermissionsBoundary=POLICY)
            getattr(iam, f"tag_{kind}")(**named, Tags=[TAG])
        self.key = iam.create_access_key(UserName="bob")["AccessKey"]["AccessKeyId"]
        self._first = self._kept = self.clients.credentials.current

    def save_checkpoint(self) -> None:
        """Have only what comes later undone after each request."""
        self._kept = self.clients.credentials.current

    def restore(self) -> None:
        """Undo what a test did."""
        self._kept = self._first
        self.clients.credentials.save_new_version(self._first)

    def try_request(self, operation: OperationModel, given: dict[str, Any], client: Any = None) -> str:
        """Return the code of the error that a request gets, empty if it succeeds. Nothing stays changed."""
        try:
            getattr(client or self.iam, xform_name(operation.name))(**given)
        except ClientError as error:
            return str(error.response["Error"]["Code"])
        if OPERATIONS[IAM_SERVICE_NAME, operation.name].mutates:
            self.clients.credentials.save_new_version(self._kept)
        return ""

    def make_request(self, operation: OperationModel) -> dict[str, Any]:
        """Return a request with all members that the model has."""
        members = operation.input_shape.members if operation.input_shape else ()
        values = {**VALUES, "AccessKeyId": self.key, **VALUE_OVERRIDES.get(operation.name, {})}
        return {name: values[name] for name in members if name not in UNSUPPORTED_MEMBERS}
