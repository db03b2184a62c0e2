"""Key policies with conditions on names and tags."""

import json

ROOT = "arn:aws:iam::000000000000:root"


def allow(condition=None, principal=ROOT, **others):
    statement = {"Effect": "Allow", "Principal": {"AWS": principal}, "Action": "kms:*", "Resource": "*", **others}
    return statement | ({"Condition": condition} if condition else {})


def require_tag(name, operator="StringEquals"):
    return {operator: {f"aws:ResourceTag/{name}": "red"}}


def require_name(pattern):
    return {"ForAnyValue:StringLike": {"kms:ResourceAliases": f"alias/{pattern}"}}


def build_policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})
