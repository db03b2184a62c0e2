"""Key policies for tests."""

import json

from keystead.identifiers import root_arn


def make_shreddable_policy(account: str) -> str:
    """Return a policy that gives the account's root user every permission on a key, including shredding it."""
    allowed = {"Effect": "Allow", "Principal": {"AWS": root_arn(account)}, "Resource": "*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [allowed | {"Action": ["kms:*", "keystead:*"]}]})
