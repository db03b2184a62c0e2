"""An application with a key for each tenant, so that erasing one key erases all of that tenant's data.

Usage: python tenants.py sign-up|encrypt|decrypt|erase TENANT

$APPLICATION_ARN is the application's user or role. It cannot destroy a tenant's key, so run "erase" with the
credentials of a separate principal. README.md shows how to give access to both.
"""

import json
import os
import sys
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import aws_encryption_sdk
import boto3

kms = boto3.client("kms")
keystead = boto3.client("keystead")  # "keystead client-model" installs this service
sdk = aws_encryption_sdk.EncryptionSDKClient()


def build_key_policy(application: str) -> str:
    """Return the policy of a tenant's key."""
    account = application.split(":")[4]
    deadline = (datetime.now(UTC) + timedelta(hours=1)).isoformat(timespec="seconds")
    statements = [
        # Keeps the key manageable, and lets the jobs that were granted for 'tenant/*' apply.
        {"Effect": "Allow", "Principal": {"AWS": f"arn:aws:iam::{account}:root"}, "Action": "kms:*", "Resource": "*"},
        # The application may name or discard only this key, and only while the key is new and has no name.
        {
            "Sid": "NameNewKey",
            "Effect": "Allow",
            "Principal": {"AWS": application},
            "Action": ["kms:CreateAlias", "kms:ScheduleKeyDeletion"],
            "Resource": "*",
            "Condition": {"Null": {"kms:ResourceAliases": "true"}, "DateLessThan": {"aws:CurrentTime": deadline}},
        },
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def sign_up(tenant: str) -> str:
    """Create the tenant's key, unless it has one, and return its ARN."""
    with suppress(kms.exceptions.NotFoundException):
        return find_key(tenant)
    key = kms.create_key(
        Policy=build_key_policy(os.environ["APPLICATION_ARN"]),
        # The check demands that the creator can change the policy. Here, only the account's administrators can.
        BypassPolicyLockoutSafetyCheck=True,
    )["KeyMetadata"]["Arn"]
    try:
        kms.create_alias(AliasName=f"alias/tenant/{tenant}", TargetKeyId=key)
    except kms.exceptions.ClientError:
        # If boto3 has repeated a request that had succeeded, the key has its name, and its deletion is denied.
        with suppress(kms.exceptions.ClientError):
            kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
        with suppress(kms.exceptions.NotFoundException):
            return find_key(tenant)
        raise
    return key


def find_key(tenant: str) -> str:
    """Return the ARN of the tenant's key."""
    return kms.describe_key(KeyId=f"alias/tenant/{tenant}")["KeyMetadata"]["Arn"]


def encrypt(tenant: str, plaintext: bytes) -> bytes:
    """Encrypt data of any size. The context appears in the audit trail, so name tenants by an ID that is not secret."""
    keys = aws_encryption_sdk.StrictAwsKmsMasterKeyProvider(key_ids=[find_key(tenant)])
    message, _ = sdk.encrypt(source=plaintext, key_provider=keys, encryption_context={"tenant": tenant})
    return message


def decrypt(tenant: str, message: bytes) -> bytes:
    """Decrypt with this tenant's key only, so that another tenant's data fails."""
    keys = aws_encryption_sdk.StrictAwsKmsMasterKeyProvider(key_ids=[find_key(tenant)])
    plaintext, _ = sdk.decrypt(source=message, key_provider=keys)
    return plaintext


def erase(tenant: str) -> str:
    """Destroy the tenant's key for good, and return its ID. Keep the ID: the receipt does not name the tenant."""
    key = find_key(tenant)
    keystead.shred_key(KeyId=key)
    return key.rpartition("/")[2]


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["sign-up", name]:
            print(sign_up(name))
        case ["encrypt", name]:
            sys.stdout.buffer.write(encrypt(name, sys.stdin.buffer.read()))
        case ["decrypt", name]:
            sys.stdout.buffer.write(decrypt(name, sys.stdin.buffer.read()))
        case ["erase", name]:
            print(erase(name))
        case _:
            sys.exit(__doc__)
