"""Refusals do not tell one account which keys, aliases and principals another account has."""

import dataclasses
import json
from base64 import b64encode
from itertools import product
from typing import Any

import pytest

from keystead.core.keys.record import POLICY_ATTACHMENT
from keystead.core.operations.access.policies import map_policy_principals
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.operations.table import OPERATIONS
from keystead.core.policy.document import MAX_POLICY_BYTES
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.errors import ServiceError
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, SimulatedService, expect_service_error
from tests.unit.services.security_module.signer_requests import OPERATIONS_WITHOUT_KEY_ID, REQUESTS

KEY_MEMBERS = ("KeyId", "TargetKeyId", "DestinationKeyId", "NewKeyId")
SECOND_KEY_MEMBER_BY_OPERATION = {
    "ReEncrypt": "DestinationKeyId",
    "Keystead.ReKey": "NewKeyId",
    "Keystead.ReKeyBatch": "NewKeyId",
}
READ_ONLY_REQUESTS = {
    name: {"Actions": ["kms:Decrypt"]} if name == "Keystead.CheckPermissions" else {}
    for name, row in OPERATIONS.items()
    if row.effect == "reading" and "key_id" in row.request.__struct_fields__
}
REQUESTS_WITH_KEY = {name: one for name, one in (REQUESTS | READ_ONLY_REQUESTS).items() if name != "Keystead.CreateKey"}


def build_policy(account: str, *actions: str) -> str:
    """Return a key policy that gives an account these actions."""
    statement = {"Effect": "Allow", "Principal": {"AWS": account}, "Action": actions, "Resource": "*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


class TwoAccounts:
    """The caller's account, and another one whose keys the caller may not use."""

    def __init__(self) -> None:
        self.service = SimulatedService(policies=PolicyAuthorizer())
        self.ciphertexts: dict[str, str] = {}
        self.arns: dict[str, str] = {}
        self.create_key("own", ACCOUNT, "kms:*", "keystead:*")
        self.create_key("own-without-rekey-to-other", ACCOUNT, "kms:*", "keystead:ReKey")
        self.create_key("own-without-use", ACCOUNT, "kms:PutKeyPolicy", "kms:Encrypt")
        self.create_key("own-missing", ACCOUNT, "kms:*")
        self.create_key("foreign-source", OTHER_ACCOUNT, "kms:*")
        self.create_key("foreign-target", OTHER_ACCOUNT, "kms:*")
        self.service.call("CreateAlias", alias_name="alias/owned", target_key_id=self.arns["own"])
        self.service.call("CreateAlias", OTHER_ACCOUNT, alias_name="alias/a", target_key_id=self.arns["foreign-target"])
        self.arns["foreign-alias"] = self.arns["foreign-target"].rpartition(":")[0] + ":alias/a"

    def create_key(self, name: str, account: Any, *actions: str) -> None:
        """Create a key, and a ciphertext under it."""
        arn = self.service.call("CreateKey", account, policy=build_policy(account, *actions)).key_metadata.arn
        blob = self.service.call("Encrypt", account, key_id=arn, plaintext=b"x").ciphertext_blob
        self.arns[name], self.ciphertexts[name] = arn, b64encode(blob).decode()

    def send(self, action: str, members: dict[str, Any], missing: tuple[str, ...]) -> object:
        """Return what the caller sees of a request while these keys do not exist."""
        gone = {self.arns[name].rpartition("/")[2] for name in ("own-missing", *missing)}
        records = {key_id: record for key_id, record in self.service.records.items() if key_id not in gone}
        aliases = {alias: key_id for alias, key_id in self.service.aliases.items() if key_id not in gone}
        service = dataclasses.replace(self.service, records=records, aliases=aliases, proofs=1000)
        try:
            return service.call_with_claims(
                action, decode_request(action, json.dumps(members).encode()), service.make_claims(action)
            )
        except ServiceError as error:
            return error.code, error.message


@pytest.fixture(scope="module")
def accounts() -> TwoAccounts:
    """Two accounts with their keys. Requests change only copies of them."""
    return TwoAccounts()


def build_members(action: str, key: str, ciphertext: str) -> dict[str, Any]:
    """Return a request that names this key."""
    members = dict(REQUESTS_WITH_KEY[action]) | ({} if action in OPERATIONS_WITHOUT_KEY_ID else {"KeyId": key})
    filled = dict.fromkeys(KEY_MEMBERS, key) | {"CiphertextBlob": ciphertext, "Policy": build_policy(ACCOUNT, "*")}
    members = {name: filled.get(name, value) for name, value in members.items()}
    if any("CiphertextBlob" in item for item in members.get("Items", ())):
        members["Items"] = [{"CiphertextBlob": ciphertext}]
    return members


@pytest.mark.parametrize("action", REQUESTS_WITH_KEY)
def test_a_key_of_another_account_is_refused_like_a_missing_one(accounts: TwoAccounts, action: str) -> None:
    for name in ("foreign-target", "foreign-alias"):
        members = build_members(action, accounts.arns[name], accounts.ciphertexts["own"])
        assert accounts.send(action, members, ()) == accounts.send(action, members, ("foreign-target",))


@pytest.mark.parametrize("action", SECOND_KEY_MEMBER_BY_OPERATION)
def test_the_other_key_of_a_request_reveals_nothing(accounts: TwoAccounts, action: str) -> None:
    for source, target in product(accounts.ciphertexts, ("foreign-target", "foreign-alias", "own-missing")):
        members = build_members(action, accounts.arns[target], accounts.ciphertexts[source])
        cases = ((), ("foreign-source",), ("foreign-target",), ("foreign-source", "foreign-target"))
        first, *others = (accounts.send(action, members, missing) for missing in cases)
        assert others == [first] * 3, (source, target)


CAROL_ID = "AIDAEXAMPLEEXAMPLE222"


def create_service_with_user(arn: str) -> SimulatedService:
    """Return a service in which this user exists."""
    service = SimulatedService(policies=PolicyAuthorizer())
    service._resolve_principals = lambda _: {arn: CAROL_ID}  # noqa: SLF001, as the authentication service finds both names
    return service


@pytest.mark.parametrize(("account", "shows_name"), [(ACCOUNT, True), (OTHER_ACCOUNT, False)])
def test_a_key_policy_cannot_look_up_the_name_behind_a_foreign_unique_id(account: str, *, shows_name: bool) -> None:
    arn = f"arn:aws:iam::{account}:user/carol"
    service = create_service_with_user(arn)
    for written, expected in ((arn, arn), (CAROL_ID, arn if shows_name else CAROL_ID)):
        key_id = service.create(policy=build_policy(written, "kms:*"), bypass_policy_lockout_safety_check=True)
        stored = service.records[key_id].attachments[POLICY_ATTACHMENT].decode()
        shown = map_policy_principals({"Policy": stored}, lambda name: {CAROL_ID: arn}.get(name, name))["Policy"]
        assert json.loads(stored) == json.loads(build_policy(CAROL_ID, "kms:*"))
        assert json.loads(shown) == json.loads(build_policy(expected, "kms:*"))


def test_a_policy_that_would_be_too_long_as_it_is_stored_is_refused() -> None:
    service = create_service_with_user(f"arn:aws:iam::{OTHER_ACCOUNT}:user/carol")
    with expect_service_error("LimitExceededException"):
        service.create(
            policy=build_policy(CAROL_ID, "kms:*").ljust(MAX_POLICY_BYTES), bypass_policy_lockout_safety_check=True
        )
