"""Principals, policies and keys for the tests that evaluate access."""

import json

import msgspec

from keystead.core.access.keys import KeyFacts
from keystead.core.identities.principals import Identity
from keystead.core.protocols.aws_json.shapes import KeyMetadata

ACCOUNT = "111122223333"
KEY = f"arn:aws:kms:us-east-1:{ACCOUNT}:key/1234abcd-12ab-34cd-56ef-1234567890ab"
ROOT = Identity(f"arn:aws:iam::{ACCOUNT}:root", ACCOUNT)
USER = Identity(f"arn:aws:iam::{ACCOUNT}:user/ada", "AIDA0123456789ABCDEFG")


def statement(effect, action, **more):
    return {"Effect": effect, "Action": action, "Resource": "*", **more}


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def build_role(name, trusted, *statements, account=ACCOUNT, **more):
    trust = policy({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": trusted}, **more})
    policies = (policy(*statements),) if statements else ()
    return Identity(f"arn:aws:iam::{account}:role/{name}", f"AROA{name.upper():0>17}", policies, trust=trust)


def build_key(*statements, state="Enabled", grants=()):
    described = {"KeyId": "1", "KeyUsage": "ENCRYPT_DECRYPT", "KeySpec": "SYMMETRIC_DEFAULT", "KeyState": state}
    text = policy(statement("Allow", "kms:*", Principal={"AWS": ACCOUNT}), *statements)
    return KeyFacts(arn=KEY, metadata=msgspec.convert(described, KeyMetadata), policy=text, grants=grants, tags={})


def build_eraser_of_0_12(account: str) -> Identity:
    """Return a role with the job erase for ``tenant/*``, as 0.12 stored it."""
    erasing = statement(
        "Allow",
        ["keystead:ShredKey", "keystead:ShredAccountKey", "kms:DescribeKey"],
        Sid="Erase",
        Resource=f"arn:aws:kms:us-east-1:{account}:key/*",
        Condition={"ForAnyValue:StringLike": {"kms:ResourceAliases": "alias/tenant/*"}},
    )
    arn = f"arn:aws:iam::{account}:role/earlier"
    return Identity(arn, "AROA" + "A" * 16, (policy(erasing),), policy_names=("keystead-access-names-tenant.",))
