"""Fills an identity store and a key up to their documented quotas."""

import json
from functools import partial
from itertools import count
from pathlib import Path

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from keystead.admin.iam.principals import lock_identity_store
from keystead.core.identities import principals, size_quotas
from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.operations.policies import _MAX_POLICIES_PER_ACCOUNT
from keystead.core.identities.operations.users_and_roles import ROLE_KIND, USER_KIND
from tests.acceptance.probes import get_outcome

WIDEST_LETTER = "\N{GOTHIC LETTER AHSA}"
LONGEST_DESCRIPTION = WIDEST_LETTER * 8_192
_ACCOUNTS = ("444444444444", "555555555555", "666666666666")
_SLACK_BYTES = 32 * 1024
"""Each account leaves this much for the store's keys and history."""


def build_policy(size: int, **members: object) -> str:
    """Return a policy of this size that allows everything."""
    statement = {"Sid": "", "Effect": "Allow", "Action": "kms:*", "Resource": "*", **members}
    text = json.dumps({"Version": "2012-10-17", "Statement": [statement]}, separators=(",", ":"))
    return text.replace('""', f'"{"s" * (size - len(text))}"')


def fill_identity_store(data: Path) -> dict[str, str]:
    """Add full accounts, and return the credentials of the last user. Through IAM, this would take hours."""
    with lock_identity_store(data, "put") as store:
        for account in _ACCOUNTS:
            store.create_root_user(account)
        for account in _ACCOUNTS:
            index, before = store.identity_index, store.current
            identities, policies = _build_full_account(store, account)
            after = replace(before, identities=before.identities + identities, policies=before.policies + policies)
            size_quotas.check_size_quota(index, before, after, account)
            store.save_new_version(after)
        assert len(store.file.ciphertext) == pytest.approx(size_quotas.MAX_STORE_BYTES, rel=0.02)
    key = identities[-1].keys[-1]
    return {"access_key_id": key.id, "secret_access_key": key.secret.decode()}


def _build_full_account(store, account: str) -> tuple[tuple, tuple]:
    prefix = f"arn:aws:iam::{account}"
    versions = (PolicyVersion(1, build_policy(120), 0),)
    policies = tuple(
        ManagedPolicy(f"{prefix}:policy/p{number:04}", store.generate_id("ANPA"), versions, 1, 1)
        for number in range(_MAX_POLICIES_PER_ACCOUNT)
    )
    roles = [
        principals.Identity(f"{prefix}:role/r{number:04}", store.generate_id("AROA"))
        for number in range(ROLE_KIND.max_per_account)
    ]
    *users, last = [_build_user(store, f"{prefix}:user/u{number:04}") for number in range(USER_KIND.max_per_account)]
    last = replace(last, policies=(build_policy(principals.MAX_TOTAL_POLICY_BYTES),), tags=_build_tags())
    free = size_quotas.MAX_IAM_BYTES_PER_ACCOUNT - _SLACK_BYTES - len(msgpack.encode((policies, roles, users, last)))
    filler = build_policy(free // len(users))
    return (*roles, *(replace(user, policies=(filler,)) for user in users), last), policies


def _build_user(store, arn: str) -> principals.Identity:
    keys = [store.generate_access_key("AKIA") for _ in range(principals.MAX_ACCESS_KEYS)]
    stored = tuple(principals.LongTermKey(key.id, key.secret) for key in keys)
    return principals.Identity(arn, store.generate_id("AIDA"), keys=stored)


def _build_tags() -> dict[str, str]:
    return {f"{number:0128}": WIDEST_LETTER * 256 for number in range(50)}


def create_full_key(client) -> str:
    """Return a key to which no more tags, aliases, rotations or grants can be added."""
    tags = [{"TagKey": name, "TagValue": value} for name, value in _build_tags().items()]
    metadata = client.create_key(Description=LONGEST_DESCRIPTION)["KeyMetadata"]
    key, root = metadata["KeyId"], f"arn:aws:iam::{metadata['AWSAccountId']}:root"
    for half in (tags[::2], tags[1::2]):
        client.tag_resource(KeyId=key, Tags=half)
    client.put_key_policy(KeyId=key, Policy=build_policy(32_768, Principal={"AWS": root}))
    constraints = {"EncryptionContextSubset": {f"{number:0384}": "v" * 384 for number in range(8)}}
    grant = {"KeyId": key, "GranteePrincipal": root, "Operations": ["Decrypt"], "Constraints": constraints}
    _repeat_until_quota(lambda number: client.create_alias(AliasName=f"alias/{number:0250}", TargetKeyId=key))
    _repeat_until_quota(lambda _: client.rotate_key_on_demand(KeyId=key))
    _repeat_until_quota(lambda _: client.create_grant(**grant))
    return key


def _repeat_until_quota(add) -> None:
    for number in count():
        outcome = get_outcome(partial(add, number))
        if outcome == "LimitExceededException" and number:
            return
        assert outcome == "served", f"request {number} failed with {outcome}"
