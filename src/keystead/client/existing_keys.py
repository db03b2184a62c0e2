"""Decides whether the key that already has a name is the one that ``key create`` or ``key import`` would make."""

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from keystead import errors
from keystead.client.key_changes import PERMISSIONS_BY_RESTRICTED_ACTION, CreateKeyOptions, build_allowing_statement
from keystead.client.key_labels import fetch_labeled_key
from keystead.client.key_reports import build_report
from keystead.core.identities.access_jobs import omit_naming_statement
from keystead.core.keys import specs
from keystead.core.policy.document import parse_policy
from keystead.core.policy.key_policy import build_default_policy
from keystead.host.advice import format_command
from keystead.identifiers import AccountId, root_arn
from keystead.output.result import Remark, Result

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient


def accept_existing_key(
    client: KmsClient, metadata: Mapping[str, Any], wanted: CreateKeyOptions, *, has_same_material: bool = False
) -> Result:
    """Return the result for a key that needs no change; raises ForbiddenError if it is not the wanted one."""
    key = fetch_labeled_key(client, metadata["Arn"])
    difference = find_other_kind(metadata, wanted, is_imported=has_same_material)
    # A caller who has the key's material knows that the key is theirs, without comparing its policy.
    if not difference and (wanted.policy or not has_same_material):
        caller = client.get_caller_identity()
        policy = wanted.policy or build_default_policy(AccountId(caller.account))
        parse_policy(policy)
        if key.policy is None:
            difference = "its policy cannot be compared without the permission kms:GetKeyPolicy"
        elif not is_same_policy(key.policy, policy, caller.arn):
            difference = f"its policy is not {'that of --policy' if wanted.policy else 'the default one'}"
    if difference:
        raise errors.ForbiddenError(
            f"a key named {wanted.name} already exists, but {difference}",
            f"choose another name, or see it with {format_command('key', 'show', wanted.name)}",
        )
    tags = None if key.tags is None else [{"TagKey": name, "TagValue": value} for name, value in key.tags.items()]
    lacking = [f"{name}={value}" for name, value in wanted.tags.items() if (key.tags or {}).get(name) != value]
    tagging = format_command("key", "tag", wanted.name, *lacking)
    return Result(
        report=build_report(metadata, key.aliases, tags),
        changed=False,
        headlines=[Remark(f"{wanted.name} already {'has this material' if has_same_material else 'exists'}")],
        lines=[key.arn],
        remarks=[Remark(f"its tags stay as they are; to set yours: {tagging}")] if lacking else [],
    )


def find_other_kind(metadata: Mapping[str, Any], wanted: CreateKeyOptions, *, is_imported: bool) -> str:
    """Return how a key's state or kind differs from that of a new one; empty if it does not."""
    expected = {
        "state": (metadata["KeyState"], "Enabled"),
        "spec": (metadata["KeySpec"], wanted.spec or specs.SYMMETRIC_DEFAULT),
        "usage": (metadata["KeyUsage"], wanted.usage or metadata["KeyUsage"]),
        "origin": (metadata["Origin"], "EXTERNAL" if is_imported else "AWS_KMS"),
    }
    for name, (actual, value) in expected.items():
        if actual != value:
            return f"its {name} is {actual}, not {value}"
    return "it is a multi-Region key" if metadata.get("MultiRegion") and not is_imported else ""


def is_same_policy(actual: str, wanted: str, caller: str) -> bool:
    """Compare valid policies, apart from their layout, and from what ``key create`` and ``key allow`` add."""
    added = {_normalize(build_allowing_statement(caller, action)) for action in PERMISSIONS_BY_RESTRICTED_ACTION}

    def read(text: str) -> tuple[object, set[object]]:
        document = json.loads(omit_naming_statement(text))
        statements = document["Statement"] if isinstance(document["Statement"], list) else [document["Statement"]]
        return document.get("Version"), set(map(_normalize, statements))

    (actual_version, has), (wanted_version, needs) = read(actual), read(wanted)
    return actual_version == wanted_version and needs <= has <= needs | added


def _normalize(value: object, member: str = "") -> object:
    if isinstance(value, dict):
        return frozenset((name, _normalize(inner, name)) for name, inner in value.items() if name != "Sid")
    if isinstance(value, list):
        items = frozenset(_normalize(item, member) for item in value)
        return next(iter(items)) if len(items) == 1 else items
    text = value if isinstance(value, str) else json.dumps(value)
    return root_arn(AccountId(text)) if member == "AWS" and text.isdecimal() else text
