"""What comes of an operation, for each version of a key with each caller, and for each kind of suspension.

The tables are complete: a row for each operation, a column for each state. A dot is a success.
"""

import json
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.protocols.aws_json import extension as own
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.proof import IdentityPolicyClaims
from keystead.errors import MaterialLost, ServiceError
from keystead.identifiers import KeyId, root_arn
from keystead.primitives.digest import sha256
from tests.simulators.fixed_rsa_keys import load_fixed_public_key
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, SimulatedService

USER = f"arn:aws:iam::{ACCOUNT}:user/clerk"
POLICY = {
    "Statement": [
        {
            "Effect": "Allow",
            "Principal": {"AWS": root_arn(ACCOUNT)},
            "Action": ["kms:*", "keystead:*"],
            "Resource": "*",
        },
        {
            "Effect": "Allow",
            "Principal": {"AWS": root_arn(OTHER_ACCOUNT)},
            "Action": ["kms:Encrypt", "kms:Decrypt", "kms:ReEncrypt*", "keystead:ReKey"],
            "Resource": "*",
        },
    ]
}
"""Its account may do everything, and the other account may use the key. The clerk has no policy of his own."""
ERROR_BY_ABBREVIATION = {
    ".": None,
    "denied": "AccessDeniedException",
    "lost": "KMSInvalidStateException",
    "state": "KMSInvalidStateException",
    "old": "KeyMaterialSupersededException",
    "disabled": "DisabledException",
    "invalid": "ValidationException",
    "absent": "NotFoundException",
}


def parse_truth_table(text: str) -> list[Any]:
    """Return a parameter for each cell of a table: row, column and expected error."""
    lines = [[cell.strip() for cell in line.split("|")] for line in text.strip().splitlines()]
    return [
        pytest.param(row[0], column, ERROR_BY_ABBREVIATION[cell], id=f"{row[0]}, {column}")
        for row in lines[1:]
        for column, cell in zip(lines[0][1:], row[1:], strict=True)
    ]


class Keys:
    """A key whose first version was ended, with a ciphertext of every version."""

    def __init__(self) -> None:
        self.service = SimulatedService()
        self.key: KeyId = self.service.create(policy=json.dumps(POLICY))
        self.arn = self.service.read_key_metadata(self.key).arn
        self.sealed = []
        for _ in range(3):
            self.sealed.append(self.service.encrypt(self.key))
            self.service.call("RotateKeyOnDemand", key_id=self.key)
        self.sealed.append(self.service.encrypt(self.key))
        self.service.call(
            own.END_KEY_MATERIAL_OPERATION, key_id=self.key, key_material_id=self.get_material_id("ended")
        )

    def get_version_index(self, version: str) -> int:
        """Return the index of a version."""
        return {"ended": 0, "older": 1, "newest": 3}[version]

    def get_material_id(self, version: str) -> str:
        """Return the id of a version's material."""
        return self.service.read_key_metadata(self.key).versions[self.get_version_index(version)].material_id.hex()

    def get_request_error(self, caller: str, name: str, **members: Any) -> str | None:
        """Return the error of a request, None if it succeeds. Of a batch, that of its only item."""
        self.service.proofs += 1
        account = OTHER_ACCOUNT if caller == "guest" else ACCOUNT
        claims = self.service.make_claims(name, account)
        if caller == "clerk":
            claims = replace(claims, principal=USER, attached=IdentityPolicyClaims("AIDACLERK", "", (), "", ()))
        try:
            done = self.service.call_with_claims(name, MODEL[name].input(**members), claims)
        except ServiceError as error:
            return error.code
        except MaterialLost:
            return "KMSInvalidStateException"
        code: str | None = done.items[0].error_code if hasattr(done, "items") else None
        return code


VERSION_REQUESTS: dict[str, Callable[[Keys, str], dict[str, Any]]] = {
    "Decrypt": lambda keys, version: {"ciphertext_blob": keys.sealed[keys.get_version_index(version)]},
    "ReEncrypt": lambda keys, version: {
        "ciphertext_blob": keys.sealed[keys.get_version_index(version)],
        "destination_key_id": keys.arn,
    },
    own.DECRYPT_BATCH_OPERATION: lambda keys, version: {
        "items": [own.ItemToDecrypt(ciphertext_blob=keys.sealed[keys.get_version_index(version)])]
    },
    own.REKEY_OPERATION: lambda keys, version: {
        "ciphertext_blob": keys.sealed[keys.get_version_index(version)],
        "new_key_id": keys.arn,
    },
    own.REKEY_BATCH_OPERATION: lambda keys, version: {
        "items": [own.ItemToReKey(ciphertext_blob=keys.sealed[keys.get_version_index(version)])],
        "new_key_id": keys.arn,
    },
    own.ENCRYPT_OPERATION: lambda keys, version: {
        "key_id": keys.arn,
        "plaintext": b"x",
        "key_material_id": keys.get_material_id(version),
    },
    own.END_KEY_MATERIAL_OPERATION: lambda keys, version: {
        "key_id": keys.arn,
        "key_material_id": keys.get_material_id(version),
    },
}


@pytest.fixture(scope="module")
def keys() -> Keys:
    """The key for all requests about versions. None of these changes what another one finds."""
    keys = Keys()
    keys.service.policies = PolicyAuthorizer()
    return keys


@pytest.mark.parametrize(
    ("operation", "state", "expected"),
    parse_truth_table(
        """
                            | root newest | root older | root ended | guest newest | guest older | guest ended | clerk newest | clerk older | clerk ended
    Decrypt                 | .           | .          | lost       | .            | .           | lost        | denied       | denied      | denied
    ReEncrypt               | .           | .          | lost       | .            | .           | lost        | denied       | denied      | denied
    Keystead.DecryptBatch   | .           | .          | lost       | .            | .           | lost        | denied       | denied      | denied
    Keystead.ReKey          | .           | .          | lost       | .            | .           | lost        | denied       | denied      | denied
    Keystead.ReKeyBatch     | .           | .          | lost       | .            | .           | lost        | denied       | denied      | denied
    Keystead.Encrypt        | .           | old        | old        | .            | old         | old         | denied       | denied      | denied
    Keystead.EndKeyMaterial | state       | state      | .          | denied       | denied      | denied      | denied       | denied      | denied
    """  # noqa: E501, a table
    ),
)
def test_each_version_with_each_caller(keys: Keys, operation: str, state: str, expected: str | None) -> None:
    """Only the newest material encrypts, older one decrypts, and no permission brings back what was ended.

    The older material was used, so it cannot be ended by a request that does not say when.
    """
    caller, version = state.split()
    if operation == own.END_KEY_MATERIAL_OPERATION:
        keys.get_request_error("root", "Decrypt", ciphertext_blob=keys.sealed[1])
    assert keys.get_request_error(caller, operation, **VERSION_REQUESTS[operation](keys, version)) == expected


ITEM = own.ItemToEncrypt(plaintext=b"x")
SUSPENDED_KEY_REQUESTS: dict[str, Callable[[Keys], dict[str, Any]]] = {
    "Encrypt": lambda keys: {"key_id": keys.key, "plaintext": b"x"},
    "Decrypt": lambda keys: {"ciphertext_blob": keys.sealed[3]},
    "GenerateDataKey": lambda keys: {"key_id": keys.key, "key_spec": "AES_256"},
    "RotateKeyOnDemand": lambda keys: {"key_id": keys.key},
    "EnableKey": lambda keys: {"key_id": keys.key},
    "DisableKey": lambda keys: {"key_id": keys.key},
    "DescribeKey": lambda keys: {"key_id": keys.key},
    "PutKeyPolicy": lambda keys: {"key_id": keys.key, "policy": json.dumps(POLICY)},
    "ScheduleKeyDeletion": lambda keys: {"key_id": keys.key},
    own.ENCRYPT_OPERATION: lambda keys: {"key_id": keys.key, "plaintext": b"x"},
    own.ENCRYPT_BATCH_OPERATION: lambda keys: {"key_id": keys.key, "items": [ITEM]},
    own.REKEY_OPERATION: lambda keys: {"ciphertext_blob": keys.sealed[3], "new_key_id": "alias/new"},
    own.END_KEY_MATERIAL_OPERATION: lambda keys: {"key_id": keys.key, "key_material_id": keys.get_material_id("older")},
    own.SUSPEND_KEY_OPERATION: lambda keys: {"key_id": keys.key, "public_key": load_fixed_public_key("bob")},
    own.HAND_OVER_KEY_OPERATION: lambda keys: {"key_id": keys.key},
    own.CONFIRM_HANDOVER_OPERATION: lambda keys: {"key_id": keys.key, "sealed_key_digest": "0" * 64},
    own.REINSTATE_KEY_OPERATION: lambda keys: {"key_id": keys.key, "lock_key": bytes(32)},
    own.DESCRIBE_SUSPENSION_OPERATION: lambda keys: {"key_id": keys.key},
    own.SHRED_KEY_OPERATION: lambda keys: {"key_id": keys.key},
}


def suspend(keys: Keys, state: str) -> None:
    """Bring the key into one of the states of a suspension."""
    if state == "locked":
        keys.service.call(own.SUSPEND_KEY_OPERATION, key_id=keys.key, public_key=load_fixed_public_key())
    elif state != "in use":
        sealed_key = keys.service.call(own.HAND_OVER_KEY_OPERATION, key_id=keys.key).sealed_key
        if state == "confirmed":
            digest = sha256(sealed_key).hex()
            keys.service.call(own.CONFIRM_HANDOVER_OPERATION, key_id=keys.key, sealed_key_digest=digest)


@pytest.mark.parametrize(
    ("operation", "state", "expected"),
    parse_truth_table(
        """
                               | in use  | locked   | handed over | confirmed
    Encrypt                    | .       | disabled | disabled    | disabled
    Decrypt                    | .       | disabled | disabled    | disabled
    GenerateDataKey            | .       | disabled | disabled    | disabled
    RotateKeyOnDemand          | .       | disabled | disabled    | disabled
    EnableKey                  | .       | state    | state       | state
    DisableKey                 | .       | .        | .           | .
    DescribeKey                | .       | .        | .           | .
    PutKeyPolicy               | .       | .        | .           | .
    ScheduleKeyDeletion        | .       | .        | .           | .
    Keystead.Encrypt           | .       | disabled | disabled    | disabled
    Keystead.EncryptBatch      | .       | disabled | disabled    | disabled
    Keystead.ReKey             | .       | disabled | disabled    | disabled
    Keystead.EndKeyMaterial    | .       | .        | .           | .
    Keystead.SuspendKey        | .       | state    | state       | state
    Keystead.HandOverKey       | .       | state    | .           | state
    Keystead.ConfirmHandover   | state   | state    | invalid     | invalid
    Keystead.ReinstateKey      | state   | invalid  | invalid     | invalid
    Keystead.DescribeSuspension| .       | .        | .           | .
    Keystead.ShredKey          | .       | .        | .           | .
    """
    ),
)
def test_each_operation_on_a_suspended_key(operation: str, state: str, expected: str | None) -> None:
    """Nothing uses it, whichever way it is suspended. Its owner can still restrict or destroy it."""
    keys = Keys()
    suspend(keys, state)
    assert keys.get_request_error("root", operation, **SUSPENDED_KEY_REQUESTS[operation](keys)) == expected
