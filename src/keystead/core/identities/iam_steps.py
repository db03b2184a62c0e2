"""Turns a change of one user or role into IAM requests, after each of which the change can safely stop."""

import json
from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from keystead.core.identities.principals import Identity

EMPTY_TRUST_POLICY: Final = (
    '{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":{"AWS":"*"},"Action":"sts:AssumeRole"}]}'
)
"""Lets nobody assume a role. Unlike a host, IAM cannot create a role without a trust policy."""


class IamStep(msgspec.Struct, frozen=True):
    """One request, without the name of its user or role."""

    operation: str
    subject: str = ""
    members: Mapping[str, str] = {}

    def __str__(self) -> str:
        return f"{self.operation} {self.subject}".rstrip()


def plan_iam_steps(before: Identity, after: Identity, signing_key: str) -> Iterator[IamStep]:
    """Yield the requests that create a principal without a unique ID, change its policies, and delete access keys."""
    noun = before.kind.title()
    if not before.unique_id:
        members = {"Path": before.arn[before.arn.index("/") : before.arn.rindex("/") + 1]}
        if before.kind == "role":
            members["AssumeRolePolicyDocument"] = EMPTY_TRUST_POLICY
        yield IamStep(f"Create{noun}", members=members)
    old_policies, new_policies = before.inline_policies, after.inline_policies
    for name, text in new_policies.items():
        if json.loads(text) != json.loads(old_policies.get(name, "null")):
            yield IamStep(f"Put{noun}Policy", name, {"PolicyName": name, "PolicyDocument": text})
    for name in sorted(old_policies.keys() - new_policies.keys()):
        yield IamStep(f"Delete{noun}Policy", name, {"PolicyName": name})
    deleted = [key.id for key in before.keys if key not in after.keys]
    # Administrators who revoke themselves need their own access key until the end.
    for key_id in sorted(deleted, key=lambda key_id: key_id == signing_key):
        yield IamStep("DeleteAccessKey", key_id, {"AccessKeyId": key_id})
