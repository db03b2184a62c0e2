"""The jobs that ``keystead access`` grants, and how they are stored.

Each key has one inline policy, with one statement for each job. They are ordinary policies, which AWS IAM can manage.
"""

import json
from collections.abc import Collection, Mapping
from typing import Final, TypeAlias

from msgspec.structs import replace

from keystead.core.identities.principals import Identity

ALL_KEYS: Final = "*"
_POLICY_NAME_PREFIX: Final = "keystead-access-"
_SEARCH_ACTIONS: Final = ("keystead:SearchKeys", "keystead:LookupEvents")
ACTIONS_BY_JOB: Final[Mapping[str, tuple[str, ...]]] = {
    "encrypt": ("kms:Encrypt", "kms:GenerateDataKey", "kms:DescribeKey"),
    "decrypt": ("kms:Decrypt", "kms:DescribeKey"),
    "sign": ("kms:Sign", "kms:GetPublicKey", "kms:DescribeKey"),
    "verify": ("kms:Verify", "kms:GetPublicKey", "kms:DescribeKey"),
    "generate-mac": ("kms:GenerateMac", "kms:DescribeKey"),
    "verify-mac": ("kms:VerifyMac", "kms:DescribeKey"),
    "view": (*_SEARCH_ACTIONS, "kms:DescribeKey", "kms:GetKey*", "kms:GetPublicKey", "kms:List*"),
    "admin": (*_SEARCH_ACTIONS, "kms:*"),
}
ACCOUNT_JOBS: Final = ("view", "admin")
"""These jobs apply to all keys of the account."""
JOBS_BY_KEY_USAGE: Final[Mapping[str, tuple[str, ...]]] = {
    "ENCRYPT_DECRYPT": ("encrypt", "decrypt"),
    "SIGN_VERIFY": ("sign", "verify"),
    "GENERATE_VERIFY_MAC": ("generate-mac", "verify-mac"),
}

Access: TypeAlias = Mapping[str, Collection[str]]
"""The jobs for each key ARN, or for ``ALL_KEYS``."""


def read_access(identity: Identity) -> dict[str, list[str]]:
    """Return the jobs that a principal has been granted."""
    return dict(filter(None, (_parse_policy(name, text) for name, text in identity.inline_policies.items())))


def list_other_policies(identity: Identity) -> list[str]:
    """Return the names of the policies that ``read_access`` does not cover."""
    inline = [name for name, text in identity.inline_policies.items() if _parse_policy(name, text) is None]
    return [*inline, *identity.managed]


def replace_access(identity: Identity, access: Access) -> Identity:
    """Return the principal with exactly these jobs, and with all of its other policies."""
    policies = {name: text for name, text in identity.inline_policies.items() if _parse_policy(name, text) is None}
    for resource, jobs in access.items():
        if not jobs:
            continue
        name = _POLICY_NAME_PREFIX + resource.rpartition("/")[2].replace(ALL_KEYS, "account")
        while name in policies:  # edited by hand, or for a replica with the same key ID
            name += "+"
        policies[name] = _format_policy(resource, jobs)
    return replace(identity, policies=tuple(policies.values()), policy_names=tuple(policies))


def _format_policy(resource: str, jobs: Collection[str]) -> str:
    statements = [
        {"Sid": _format_sid(job), "Effect": "Allow", "Action": actions, "Resource": resource}
        for job, actions in ACTIONS_BY_JOB.items()
        if job in jobs
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, separators=(",", ":"))


def _format_sid(job: str) -> str:
    return job.title().replace("-", "")


def _parse_policy(name: str, text: str) -> tuple[str, list[str]] | None:
    """Return the resource and jobs of a policy; None if someone else wrote or edited it."""
    if not name.startswith(_POLICY_NAME_PREFIX):
        return None
    document = json.loads(text)
    statements = document.get("Statement")
    if not isinstance(statements, list) or not statements:
        return None
    resource = str(statements[0].get("Resource"))
    sids = [statement.get("Sid") for statement in statements]
    jobs = [job for job in ACTIONS_BY_JOB if _format_sid(job) in sids]
    return (resource, jobs) if json.loads(_format_policy(resource, jobs)) == document else None
