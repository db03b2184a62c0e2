"""Users, roles and further accounts over HTTP, with the policies attached to them and to keys."""

import json
import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Literal

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.acceptance.principal_clients import run_principal_command
from tests.acceptance.service import Service

pytestmark = pytest.mark.slow

ACCOUNT, OTHER, THIRD = "000000000000", "111122223333", "444455556666"
LIMITED, SEPARATED = "777788889999", "222233334444"
PLAINTEXT = b"pay 100 to Alice"
PROPAGATION_TIMEOUT_SECONDS = 30.0
Register = Callable[..., str]


def make_policy(*statements: dict[str, Any]) -> str:
    """Return a policy."""
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def allow(*actions: str, **members: Any) -> dict[str, Any]:
    """Return a statement that allows actions, by default on every resource."""
    return {"Effect": "Allow", "Action": [f"kms:{action}" for action in actions], "Resource": "*", **members}


def deny(*actions: str, **members: Any) -> dict[str, Any]:
    """Return a statement that denies actions."""
    return {**allow(*actions, **members), "Effect": "Deny"}


def make_delegation_statement(account: str = ACCOUNT) -> dict[str, Any]:
    """Return a key policy statement that delegates access to the account's identity policies."""
    return allow("*", Principal={"AWS": account})


@pytest.fixture
def register(service: Service, tmp_path: Path) -> Register:
    """Return a function that registers an identity with policies and tags, and returns its ARN."""

    def put(name: str, *statements: dict[str, Any], tags: dict[str, str] | None = None) -> str:
        policy = tmp_path / "policy.json"
        policy.write_text(make_policy(*statements))
        policies = ("--policy", str(policy)) if statements else ()
        tagged = [part for key, value in (tags or {}).items() for part in ("--tag", f"{key}={value}")]
        return str(run_principal_command(service, "put", name, *policies, *tagged, "--yes", "--json")["arn"])

    return put


def create_principal_client(service: Service, *arguments: str, of: Literal["kms", "sts"] = "kms") -> Any:
    """Return a boto3 client with the credentials that a command prints."""
    credentials = run_principal_command(service, *arguments, "--json")
    return boto3.client(
        of,
        endpoint_url=service.endpoint,
        region_name=service.environment["AWS_DEFAULT_REGION"],
        aws_access_key_id=credentials["AccessKeyId"],
        aws_secret_access_key=credentials["SecretAccessKey"],
        aws_session_token=credentials.get("SessionToken"),
    )


def get_denial_reason(call: Callable[..., Any], **members: Any) -> str:
    """Return the reason in the service's error for a denied call."""
    with pytest.raises(ClientError) as caught:
        call(**members)
    error = caught.value.response["Error"]
    assert error["Code"] == "AccessDeniedException", error
    return str(re.search("(because|with an explicit).*", error["Message"])[0])  # type: ignore[index]  # every denial has one


def create_key_with_statements(service: Service, *statements: dict[str, Any], **members: Any) -> str:
    """Return the ARN of a key with these statements in its policy."""
    policy = make_policy(make_delegation_statement(), *statements)
    return str(service.create_client().create_key(Policy=policy, **members)["KeyMetadata"]["Arn"])


def test_a_user_needs_an_identity_policy_or_the_key_policy(service: Service, register: Register) -> None:
    """A denial in either wins."""
    alice = register("user/alice", allow("Encrypt", "CreateKey"), deny("GenerateRandom"))
    kms = create_principal_client(service, "key", "user/alice")
    plain = create_key_with_statements(service)
    sealed = kms.encrypt(KeyId=plain, Plaintext=PLAINTEXT)["CiphertextBlob"]
    assert get_denial_reason(kms.decrypt, CiphertextBlob=sealed).startswith("because no identity-based policy allows")
    assert (
        get_denial_reason(kms.generate_random, NumberOfBytes=1) == "with an explicit deny in an identity-based policy"
    )
    assert kms.create_key()["KeyMetadata"]["AWSAccountId"] == ACCOUNT

    named = create_key_with_statements(
        service, allow("Decrypt", Principal={"AWS": alice}), deny("Encrypt", Principal={"AWS": alice})
    )
    assert (
        get_denial_reason(kms.encrypt, KeyId=named, Plaintext=PLAINTEXT)
        == "with an explicit deny in a resource-based policy"
    )
    sealed = service.create_client().encrypt(KeyId=named, Plaintext=PLAINTEXT)["CiphertextBlob"]
    assert kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == PLAINTEXT


def test_access_from_another_account_needs_both_policies(service: Service, register: Register) -> None:
    """The key policy and the caller's identity policy."""
    register(f"arn:aws:iam::{OTHER}:root")
    bob = register(f"arn:aws:iam::{OTHER}:user/bob", allow("Encrypt"))
    root, user = (create_principal_client(service, "key", arn) for arn in (f"arn:aws:iam::{OTHER}:root", bob))
    own, shared = (
        create_key_with_statements(service),
        create_key_with_statements(service, allow("Encrypt", "Decrypt", Principal={"AWS": OTHER})),
    )
    assert get_denial_reason(user.encrypt, KeyId=own, Plaintext=PLAINTEXT).startswith(
        "because the resource does not exist"
    )
    sealed = user.encrypt(KeyId=shared, Plaintext=PLAINTEXT)["CiphertextBlob"]
    assert get_denial_reason(user.decrypt, CiphertextBlob=sealed).startswith("because no identity-based policy allows")
    assert root.decrypt(CiphertextBlob=sealed)["Plaintext"] == PLAINTEXT

    theirs = root.create_key()["KeyMetadata"]
    assert [key["KeyArn"] for key in root.list_keys()["Keys"]] == [theirs["Arn"]]
    assert theirs["Arn"] not in {key["KeyArn"] for key in service.create_client().list_keys()["Keys"]}
    assert get_denial_reason(service.create_client().describe_key, KeyId=theirs["Arn"]).startswith(
        "because the resource does not exist"
    )


def test_an_account_cannot_use_the_key_of_another_without_permission(service: Service, register: Register) -> None:
    """By the key's names, by a ciphertext or by a grant token."""
    register(f"arn:aws:iam::{THIRD}:root")
    both = service.create_client(), create_principal_client(service, "key", f"arn:aws:iam::{THIRD}:root")
    for owner, stranger in (both, both[::-1]):
        arn, own = (one.create_key()["KeyMetadata"]["Arn"] for one in (owner, stranger))
        place, _, key = arn.rpartition(":")
        alias = f"alias/of-{place[-12:]}"
        owner.create_alias(AliasName=alias, TargetKeyId=arn)
        sealed = {"CiphertextBlob": owner.encrypt(KeyId=arn, Plaintext=PLAINTEXT)["CiphertextBlob"]}
        grant = owner.create_grant(
            KeyId=arn, GranteePrincipal=f"arn:aws:iam::{place[-12:]}:root", Operations=["Decrypt"]
        )
        names = (arn, key.removeprefix("key/"), alias, f"{place}:{alias}")
        tried = [(stranger.encrypt, {"KeyId": name, "Plaintext": PLAINTEXT}) for name in names]
        tried += [(stranger.decrypt, sealed), (stranger.decrypt, sealed | {"GrantTokens": [grant["GrantToken"]]})]
        tried += [(stranger.re_encrypt, sealed | {"DestinationKeyId": own})]
        for ask, members in tried:
            with pytest.raises(ClientError, match=r"AccessDeniedException|NotFoundException"):
                ask(**members)


def test_an_arn_with_the_wrong_account_names_no_key(service: Service, register: Register) -> None:
    """Whether or not the key exists elsewhere."""
    register(f"arn:aws:iam::{OTHER}:root")
    root = create_principal_client(service, "key", f"arn:aws:iam::{OTHER}:root")
    key = create_key_with_statements(service, allow("*", Principal={"AWS": OTHER}))
    elsewhere = key.replace(ACCOUNT, OTHER)
    nobody = elsewhere[:-12] + "0" * 12
    for name, arn in ((key.rpartition("/")[2], elsewhere), (elsewhere, elsewhere), (nobody, nobody)):
        with pytest.raises(ClientError) as caught:
            root.encrypt(KeyId=name, Plaintext=PLAINTEXT)
        error = caught.value.response["Error"]
        assert (error["Code"], error["Message"]) == ("NotFoundException", f"Key '{arn}' does not exist")
    sealed = root.encrypt(KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]
    assert root.decrypt(CiphertextBlob=sealed)["Plaintext"] == PLAINTEXT


def test_a_new_user_with_an_old_name_gets_none_of_the_old_access(service: Service, register: Register) -> None:
    """Policies and grants still name the deleted user, by its unique id."""
    arn, owner = register("user/dora"), service.create_client()
    key = create_key_with_statements(service, allow("Encrypt", Principal={"AWS": arn}))
    owner.create_grant(KeyId=key, GranteePrincipal=arn, RetiringPrincipal=arn, Operations=["Decrypt"])
    create_principal_client(service, "key", "user/dora").encrypt(KeyId=key, Plaintext=PLAINTEXT)

    def names() -> set[str]:
        policy = json.loads(owner.get_key_policy(KeyId=key)["Policy"])
        (grant,) = owner.list_grants(KeyId=key)["Grants"]
        return {policy["Statement"][1]["Principal"]["AWS"], grant["GranteePrincipal"], grant["RetiringPrincipal"]}

    assert names() == {arn}
    assert owner.list_retirable_grants(RetiringPrincipal=arn)["Grants"] == owner.list_grants(KeyId=key)["Grants"]
    (former,) = (one["unique_id"] for one in run_principal_command(service, "list", "--json") if one["arn"] == arn)
    run_principal_command(service, "remove", "user/dora", "--json")
    register("user/dora")
    other = create_principal_client(service, "key", "user/dora")
    assert get_denial_reason(other.encrypt, KeyId=key, Plaintext=PLAINTEXT).startswith(
        "because no identity-based policy allows"
    )
    assert names() == {former}
    assert owner.list_retirable_grants(RetiringPrincipal=arn)["Grants"] == []


def test_a_grant_gives_another_user_access(service: Service, register: Register) -> None:
    """Within its constraints, until it is retired or revoked."""
    grantee = register("user/grantee")
    kms, owner, key = (
        create_principal_client(service, "key", "user/grantee"),
        service.create_client(),
        create_key_with_statements(service),
    )
    context = {"department": "research"}
    grant = owner.create_grant(
        KeyId=key,
        GranteePrincipal=grantee,
        Operations=["Encrypt", "RetireGrant", "CreateGrant"],
        Constraints={"EncryptionContextSubset": context},
    )
    kms.encrypt(KeyId=key, Plaintext=PLAINTEXT, EncryptionContext=context, GrantTokens=[grant["GrantToken"]])
    assert "because no" in get_denial_reason(kms.encrypt, KeyId=key, Plaintext=PLAINTEXT)
    narrower = {"KeyId": key, "GranteePrincipal": grantee, "Constraints": {"EncryptionContextEquals": context}}
    kms.create_grant(Operations=["Encrypt"], **narrower)
    assert "because no" in get_denial_reason(kms.create_grant, Operations=["Decrypt"], **narrower)
    kms.retire_grant(KeyId=key, GrantId=grant["GrantId"])
    assert "because no" in get_denial_reason(
        kms.retire_grant, KeyId=key, GrantId=owner.list_grants(KeyId=key)["Grants"][0]["GrantId"]
    )


CONDITION_CASES: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    # sentence: a condition that holds for carol, and one that does not
    "the address that she asks from": (
        {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}},
        {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}},
    ),
    "the time": (
        {"DateGreaterThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}},
        {"DateLessThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}},
    ),
    "her tag and the key's": (
        {"StringEquals": {"aws:ResourceTag/team": "${aws:PrincipalTag/Team}"}},
        {"StringNotEquals": {"aws:ResourceTag/team": "${aws:PrincipalTag/Team}"}},
    ),
    "her name": (
        {"StringEquals": {"aws:username": "carol"}},
        {"ArnNotLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/staff/*"}},
    ),
    "a second factor, which a long-term access key never had": (
        {"Null": {"aws:MultiFactorAuthAge": "true"}},
        {"BoolIfExists": {"aws:MultiFactorAuthPresent": "true"}, "Null": {"aws:MultiFactorAuthPresent": "false"}},
    ),
}


def test_policy_conditions_are_evaluated_against_the_request(service: Service, register: Register) -> None:
    """In the key policy, with the values from the proof."""
    carol = register("user/staff/carol", tags={"Team": "red"})
    kms = create_principal_client(service, "key", "user/staff/carol")
    for sentence, (holds, fails) in CONDITION_CASES.items():
        tags = [{"TagKey": "team", "TagValue": "red"}]
        key = create_key_with_statements(
            service,
            allow("Encrypt", Principal={"AWS": carol}, Condition=holds),
            allow("GenerateDataKey", Principal={"AWS": carol}, Condition=fails),
            Tags=tags,
        )
        assert kms.encrypt(KeyId=key, Plaintext=PLAINTEXT)["KeyId"] == key, sentence
        assert "because no" in get_denial_reason(kms.generate_data_key, KeyId=key, KeySpec="AES_256"), sentence


def test_a_session_has_at_most_the_permissions_of_its_role(
    service: Service, register: Register, tmp_path: Path
) -> None:
    """Policies can name the role or the session, and test the time since multi-factor authentication."""
    role = register("role/payroll", allow("Encrypt", "DescribeKey"))
    recent = {"NumericLessThan": {"aws:MultiFactorAuthAge": "300"}}
    key = create_key_with_statements(service, allow("Decrypt", Principal={"AWS": role}, Condition=recent))
    narrow = tmp_path / "session.json"
    narrow.write_text(make_policy(allow("Encrypt", "Decrypt")))
    nightly = create_principal_client(service, "session", "role/payroll", "--name", "nightly", "--policy", str(narrow))
    sealed = nightly.encrypt(KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]
    assert get_denial_reason(nightly.describe_key, KeyId=key).startswith("because no session policy allows")
    assert get_denial_reason(nightly.decrypt, CiphertextBlob=sealed).startswith(
        "because no identity-based policy allows"
    )
    person = create_principal_client(service, "session", "role/payroll", "--name", "ada", "--mfa")
    for blob in (sealed, person.encrypt(KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]):
        assert person.decrypt(CiphertextBlob=blob)["Plaintext"] == PLAINTEXT
    assert person.describe_key(KeyId=key)["KeyMetadata"]["Arn"] == key


def test_clients_open_sessions_with_credential_process(
    service: Service, register: Register, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    register("role/batch", allow("GenerateRandom"))
    program = Path(__file__).parents[3] / ".venv" / "bin" / "keystead"
    asked = f"{program} principal session role/batch --name night --json --data {service.data}"
    (tmp_path / "config").write_text(f"[profile batch]\nregion = us-east-1\ncredential_process = {asked}\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    kms = boto3.Session(profile_name="batch").client("kms", endpoint_url=service.endpoint)
    assert len(kms.generate_random(NumberOfBytes=8)["Plaintext"]) == 8


def test_get_caller_identity_needs_no_permission(service: Service, register: Register) -> None:
    """It returns the id that policies know as ``aws:userid``."""
    user, role = register("user/staff/eve"), register("role/reports", deny("*"))
    identity_of_user = create_principal_client(service, "key", "user/staff/eve", of="sts").get_caller_identity()
    assert (identity_of_user["Account"], identity_of_user["Arn"]) == (ACCOUNT, user)
    assert re.fullmatch("AIDA[A-Z2-7]{16}", identity_of_user["UserId"])
    identity_of_session = create_principal_client(
        service, "session", "role/reports", "--name", "weekly", of="sts"
    ).get_caller_identity()
    session = role.replace(":iam:", ":sts:").replace(":role/", ":assumed-role/") + "/weekly"
    assert (identity_of_session["Account"], identity_of_session["Arn"]) == (ACCOUNT, session)
    assert re.fullmatch("AROA[A-Z2-7]{16}:weekly", identity_of_session["UserId"])


def test_an_account_policy_applies_to_every_caller_of_the_account(service: Service, register: Register) -> None:
    """For its own keys and those of others, but not for other accounts that use its keys."""
    arn = f"arn:aws:iam::{LIMITED}:root"
    register(arn)
    register(user := f"arn:aws:iam::{LIMITED}:user/fay", allow("*"))
    clients = root, _ = [create_principal_client(service, "key", name) for name in (arn, user)]
    everybody = make_policy(make_delegation_statement(LIMITED), allow("*", Principal="*"))
    own = root.create_key(Policy=everybody)["KeyMetadata"]["Arn"]
    keys = own, create_key_with_statements(service, allow("*", Principal={"AWS": LIMITED}))
    for kms in clients:
        assert get_error_code(kms) == ""
        for key in keys:
            kms.encrypt(KeyId=key, Plaintext=PLAINTEXT)

    register(arn, allow("*"), deny("Encrypt", "GenerateRandom"))
    put = time.monotonic()
    while "" in {get_error_code(kms) for kms in clients}:
        assert time.monotonic() < put + PROPAGATION_TIMEOUT_SECONDS
        time.sleep(0.1)
    for kms in clients:
        assert (
            get_denial_reason(kms.encrypt, KeyId=own, Plaintext=PLAINTEXT)
            == "with an explicit deny in a service control policy"
        )
        assert get_denial_reason(kms.encrypt, KeyId=keys[1], Plaintext=PLAINTEXT).startswith(
            "because the resource does not exist"
        )
        kms.describe_key(KeyId=own)
    service.create_client().encrypt(KeyId=own, Plaintext=PLAINTEXT)


def test_managing_policies_and_using_keys_are_separate(service: Service, register: Register) -> None:
    """Nobody can give himself access that the account's policy denies."""
    root, keeper, worker = (f"arn:aws:iam::{SEPARATED}:{name}" for name in ("root", "user/keeper", "user/worker"))
    register(root, allow("*"), deny("Encrypt", "Decrypt", Condition={"ArnEquals": {"aws:PrincipalArn": keeper}}))
    register(keeper, allow("GetKeyPolicy", "PutKeyPolicy"))
    register(worker, allow("Encrypt", "Decrypt"))
    key = create_principal_client(service, "key", root).create_key()["KeyMetadata"]["KeyId"]
    configures, uses = (create_principal_client(service, "key", arn) for arn in (keeper, worker))
    sealed = uses.encrypt(KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]
    for names_him in (False, True):
        named = [allow("*", Principal={"AWS": keeper})] if names_him else []
        policy = make_policy(make_delegation_statement(SEPARATED), *named)
        assert get_denial_reason(uses.put_key_policy, KeyId=key, Policy=policy).startswith(
            "because no identity-based policy"
        )
        configures.put_key_policy(KeyId=key, Policy=policy)
        assert (
            get_denial_reason(configures.decrypt, CiphertextBlob=sealed)
            == "with an explicit deny in a service control policy"
        )
    assert uses.decrypt(CiphertextBlob=sealed)["Plaintext"] == PLAINTEXT


def get_error_code(kms: Any) -> str:
    """Return the name of the error for any request, or an empty string if the client is served."""
    try:
        kms.generate_random(NumberOfBytes=1)
    except ClientError as refused:
        return str(refused.response["Error"]["Code"])
    return ""


def test_a_deleted_user_is_refused(service: Service, register: Register) -> None:
    """Soon after the deletion, with the access key and with a session."""
    register("user/leaver", allow("GenerateRandom"))
    clients = [create_principal_client(service, kind, "user/leaver") for kind in ("key", "session")]
    assert [get_error_code(kms) for kms in clients] == ["", ""]
    run_principal_command(service, "remove", "user/leaver", "--json")
    struck = time.monotonic()
    while "" in (refusals := {get_error_code(kms) for kms in clients}):
        assert time.monotonic() < struck + PROPAGATION_TIMEOUT_SECONDS
        time.sleep(0.1)
    assert refusals == {"UnrecognizedClientException"}
