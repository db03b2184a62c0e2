"""The changes that clients make through the KMS API, and how each kind of item is read back."""

import json
from base64 import b64decode, b64encode
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

from botocore.exceptions import ClientError

from tests.hosts.random_faults.checker import ABSENT, Checker, Item

PRESENT = "present"
_RECENT_KEY_COUNT = 12
"""New items go to the newest keys, which spreads them below the quotas of a key and makes hosts compete for one."""


@dataclass(frozen=True)
class Request:
    """A request, and the value that it gives an item."""

    operation: str
    parameters: dict[str, Any]
    value: str
    item: Item | None = None
    """None if only the response identifies the item, so that nothing can be checked without one."""


class RequestGenerator:
    """Chooses random requests that are valid if no acknowledged change is lost. Not thread-safe."""

    def __init__(self, checker: Checker, seed: int) -> None:
        self._checker, self._random = checker, Random(seed)
        self._usable_keys: list[str] = []
        """Keys that stay enabled. Those whose state changes are other ones, and have no further items."""
        self._keys_to_rotate: list[str] = []
        self._grant_ids: dict[Item, str] = {}
        self._root_arn = ""

    def choose_change(self) -> Request:
        """Return a request that writes to the database."""
        choices: list[Callable[[], Request | None]] = [
            self._create_key,
            self._change_state,
            self._create_alias,
            self._change_alias,
            self._create_grant,
            self._revoke_grant,
            self._add_tag,
            self._remove_tag,
            self._replace_policy,
            self._rotate_key,
        ]
        request = self._random.choice(choices)() if self._usable_keys else None
        return request or self._create_key()

    def choose_encryption(self) -> Request | None:
        """Return an Encrypt, once there is a key."""
        if not self._usable_keys:
            return None
        plaintext = self._make_name()
        return Request("encrypt", {"KeyId": self._choose_key(), "Plaintext": plaintext.encode()}, plaintext)

    def register_response(self, request: Request, response: dict[str, Any]) -> Item:
        """Keep what later requests need of a successful response, and return the item that was changed."""
        if request.item is not None:
            if request.operation == "create_grant":
                self._grant_ids[request.item] = response["GrantId"]
            return request.item
        if request.operation == "encrypt":
            return Item("ciphertext", request.parameters["KeyId"], b64encode(response["CiphertextBlob"]).decode())
        metadata = response["KeyMetadata"]
        key_id = metadata["KeyId"]
        self._root_arn = f"arn:aws:iam::{metadata['AWSAccountId']}:root"
        if self._usable_keys and self._random.random() < 1 / 3:
            return Item("state", key_id)
        self._usable_keys.append(key_id)
        self._keys_to_rotate.append(key_id)
        return Item("key", key_id)

    def _make_name(self) -> str:
        return self._random.randbytes(8).hex()

    def _choose_key(self) -> str:
        return self._random.choice(self._usable_keys[-_RECENT_KEY_COUNT:])

    def _choose_item(self, kind: str) -> tuple[Item, str] | None:
        existing = [pair for pair in self._checker.list_changeable_items(kind).items() if pair[1] != ABSENT]
        return self._random.choice(existing) if existing else None

    def _create_key(self) -> Request:
        return Request("create_key", {}, "Enabled")

    def _change_state(self) -> Request | None:
        if not (chosen := self._choose_item("state")):
            return None
        item, state = chosen
        transitions = {
            "Enabled": [("disable_key", "Disabled")],
            "Disabled": [("enable_key", "Enabled"), ("schedule_key_deletion", "PendingDeletion")],
            "PendingDeletion": [("cancel_key_deletion", "Disabled")],
        }
        operation, new_state = self._random.choice(transitions[state])
        return Request(operation, {"KeyId": item.key_id}, new_state, item)

    def _create_alias(self) -> Request:
        item, key_id = Item("alias", "", f"alias/{self._make_name()}"), self._choose_key()
        return Request("create_alias", {"AliasName": item.name, "TargetKeyId": key_id}, key_id, item)

    def _change_alias(self) -> Request | None:
        if not (chosen := self._choose_item("alias")):
            return None
        (item, old_key_id), key_id = chosen, self._choose_key()
        if key_id == old_key_id or self._random.choice((False, True)):
            return Request("delete_alias", {"AliasName": item.name}, ABSENT, item)
        return Request("update_alias", {"AliasName": item.name, "TargetKeyId": key_id}, key_id, item)

    def _create_grant(self) -> Request:
        item = Item("grant", self._choose_key(), self._make_name())
        grant = {"KeyId": item.key_id, "Name": item.name, "GranteePrincipal": self._root_arn, "Operations": ["Decrypt"]}
        return Request("create_grant", grant, PRESENT, item)

    def _revoke_grant(self) -> Request | None:
        if not (chosen := self._choose_item("grant")):
            return None
        item, _ = chosen
        return Request("revoke_grant", {"KeyId": item.key_id, "GrantId": self._grant_ids[item]}, ABSENT, item)

    def _add_tag(self) -> Request:
        item, value = Item("tag", self._choose_key(), self._make_name()), self._make_name()
        tags = [{"TagKey": item.name, "TagValue": value}]
        return Request("tag_resource", {"KeyId": item.key_id, "Tags": tags}, value, item)

    def _remove_tag(self) -> Request | None:
        if not (chosen := self._choose_item("tag")):
            return None
        item, _ = chosen
        return Request("untag_resource", {"KeyId": item.key_id, "TagKeys": [item.name]}, ABSENT, item)

    def _replace_policy(self) -> Request | None:
        item = Item("policy", self._random.choice(self._usable_keys))
        if not self._checker.is_changeable(item):
            return None
        statement_id = f"Test{self._make_name()}"
        statement = {"Effect": "Allow", "Principal": {"AWS": self._root_arn}, "Action": "kms:*", "Resource": "*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [{"Sid": statement_id, **statement}]})
        return Request("put_key_policy", {"KeyId": item.key_id, "Policy": policy}, statement_id, item)

    def _rotate_key(self) -> Request | None:
        if not self._keys_to_rotate:
            return None
        item = Item("rotation", self._keys_to_rotate.pop())
        return Request("rotate_key_on_demand", {"KeyId": item.key_id}, "1", item)


def read_item(client: Any, item: Item) -> str:
    """Return the value that an item has. Raises botocore's errors, except those that say that it does not exist."""
    try:
        return _READERS[item.kind](client, item)
    except ClientError as error:
        if error.response["Error"]["Code"] in {"NotFoundException", "InvalidCiphertextException"}:
            return ABSENT
        raise


def _read_state(client: Any, item: Item) -> str:
    return client.describe_key(KeyId=item.key_id)["KeyMetadata"]["KeyState"]


def _read_ciphertext(client: Any, item: Item) -> str:
    return client.decrypt(CiphertextBlob=b64decode(item.name))["Plaintext"].decode()


def _read_alias(client: Any, item: Item) -> str:
    return client.describe_key(KeyId=item.name)["KeyMetadata"]["KeyId"]


def _read_grant(client: Any, item: Item) -> str:
    names = client.get_paginator("list_grants").paginate(KeyId=item.key_id).search("Grants[].Name")
    return PRESENT if item.name in names else ABSENT


def _read_tag(client: Any, item: Item) -> str:
    tags = client.list_resource_tags(KeyId=item.key_id)["Tags"]
    return next((tag["TagValue"] for tag in tags if tag["TagKey"] == item.name), ABSENT)


def _read_policy(client: Any, item: Item) -> str:
    """The default policy counts as absent."""
    statement_id = json.loads(client.get_key_policy(KeyId=item.key_id)["Policy"])["Statement"][0].get("Sid", "")
    return statement_id if statement_id.startswith("Test") else ABSENT


def _read_rotation(client: Any, item: Item) -> str:
    """Return the number of rotations, which shows a request that was applied twice too."""
    return str(len(client.list_key_rotations(KeyId=item.key_id)["Rotations"]) or ABSENT)


_READERS: dict[str, Callable[[Any, Item], str]] = {
    "key": _read_state,
    "state": _read_state,
    "ciphertext": _read_ciphertext,
    "alias": _read_alias,
    "grant": _read_grant,
    "tag": _read_tag,
    "policy": _read_policy,
    "rotation": _read_rotation,
}
