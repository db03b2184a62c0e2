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


def _plan_creation(identity: Identity) -> IamStep:
    members = {"Path": identity.arn[identity.arn.index("/") : identity.arn.rindex("/") + 1]}
    if identity.kind == "role":
        members["AssumeRolePolicyDocument"] = EMPTY_TRUST_POLICY
    return IamStep(f"Create{identity.kind.title()}", members=members)


def plan_iam_steps(before: Identity, after: Identity, signing_key: str) -> Iterator[IamStep]:
    """Yield the requests that create a principal without a unique ID, delete access keys, and change its policies."""
    noun = before.kind.title()
    if not before.unique_id:
        yield _plan_creation(before)
    # Access keys go first, so that no other failure leaves them valid. But those who revoke themselves need their own.
    deletions = [
        IamStep("DeleteAccessKey", key.id, {"AccessKeyId": key.id}) for key in before.keys if key not in after.keys
    ]
    yield from (step for step in deletions if step.subject != signing_key)
    old_policies, new_policies = before.inline_policies, after.inline_policies
    for name, text in new_policies.items():
        if json.loads(text) != json.loads(old_policies.get(name, "null")):
            yield IamStep(f"Put{noun}Policy", name, {"PolicyName": name, "PolicyDocument": text})
    for name in sorted(old_policies.keys() - new_policies.keys()):
        yield IamStep(f"Delete{noun}Policy", name, {"PolicyName": name})
    for arn in before.managed:
        if arn not in after.managed:
            yield IamStep(f"Detach{noun}Policy", arn, {"PolicyArn": arn})
    if after.trust != before.trust:
        yield IamStep("UpdateAssumeRolePolicy", members={"PolicyDocument": after.trust or EMPTY_TRUST_POLICY})
    yield from (step for step in deletions if step.subject == signing_key)
