"""An owner finds a held key by its name, and gets it back by running what the commands print."""

import json
import re
import shlex

import boto3
import pytest
from botocore.config import Config

from keystead.core.keys.metadata import DAY_MS
from keystead.host.terminal import ExitStatus
from tests.acceptance.moving_clock import use_moving_clock
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import run_keystead_command, running_keystead

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]

ACCOUNT = "000000000000"
ALLOW_ALL = {"Effect": "Allow", "Action": ["kms:*", "keystead:*"], "Resource": "*"}


def run(*words, status=ExitStatus.DONE):
    result = run_keystead_command(*map(str, words))
    assert result.returncode == status, result.stdout + result.stderr
    return result


def create_signer(service, directory):
    """Return a client that signs with an asymmetric access key, and the policy of a key that obeys only that client."""
    policy = directory / "policy.json"
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": ALLOW_ALL}))
    run("principal", "put", "user/owner", "--policy", policy, "--data", service.data)
    made = json.loads(run("signer", "--register", "user/owner", "--data", service.data, "--json").stdout)
    client = boto3.client(
        "kms",
        endpoint_url=service.endpoint,
        region_name="us-east-1",
        aws_access_key_id=made["AccessKeyId"],
        aws_secret_access_key=made["SecretAccessKey"],
        config=Config(signature_version="v4a", sigv4a_signing_region_set="us-east-1"),
    )
    statement = ALLOW_ALL | {"Principal": {"AWS": ACCOUNT}}
    named = statement | {"Condition": {"StringEquals": {"keystead:SignedWith": made["SignedWith"]}}}
    return client, json.dumps({"Version": "2012-10-17", "Statement": [statement, named]})


def test_a_deletion_that_was_held_for_weeks_is_undone_with_a_signers_consent(tmp_path, monkeypatch):
    data = tmp_path / "data"
    request = ("domain", "request", "--data", data, "--sign-with", data / "operator" / "operator_key")

    def read_status():
        return run_keystead_command("status", "--data", str(data)).stdout

    with use_moving_clock(tmp_path / "clock") as clock:
        clock.advance(-40 * DAY_MS)  # client commands sign by the real clock
        with running_keystead(data, "--events") as service:
            owner, policy = create_signer(service, tmp_path)
            wait_until(lambda: get_outcome(owner.list_keys) == "served")
            metadata = owner.create_key(Policy=policy)["KeyMetadata"]
            key, arn = metadata["KeyId"], metadata["Arn"]
            owner.create_alias(AliasName="alias/payroll", TargetKeyId=key)
            grantee = f"arn:aws:iam::{ACCOUNT}:root"
            grant = owner.create_grant(KeyId=key, GranteePrincipal=grantee, Operations=["Decrypt"])["GrantId"]
            blob = owner.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
            owner.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
            without_signers = owner.create_key()["KeyMetadata"]["KeyId"]
            owner.schedule_key_deletion(KeyId=without_signers, PendingWindowInDays=7)
            clock.advance(40 * DAY_MS)
            wait_until(lambda: get_outcome(owner.describe_key, KeyId=key) == "NotFoundException")
            for name, value in service.environment.items():
                monkeypatch.setenv(name, value)

            shown = json.loads(run("key", "show", "payroll", "--json").stdout)
            assert (shown["id"], shown["state"], shown["names"]) == (key, "Held", ["payroll"])
            assert re.search(f"payroll +Held .*{key}", run("key", "list").stdout)
            for name in ("payroll", without_signers):
                deletion = run("key", "delete", name, "--json")
                assert json.loads(deletion.stdout)["result"] == "held"
                assert "nothing was changed" in deletion.stderr
            for command in (("key", "undelete", without_signers), ("access", "who", "payroll", "--data", data)):
                assert "not destroyed yet" in run(*command, status=ExitStatus.NOT_FOUND).stderr
            run("access", "grant", "role/app", "--key", "pay*", "--data", data)
            revocation = run(
                "access", "revoke", "role/app", "--key", "payroll", "--data", data, status=ExitStatus.WAITING
            )
            assert f"nothing for {arn}" in revocation.stdout
            assert "not destroyed yet" in revocation.stderr

            assert get_outcome(owner.encrypt, KeyId="alias/payroll", Plaintext=b"x") == "NotFoundException"
            wait_until(lambda: f"{key} waits to be destroyed, but a client asked for it" in read_status())
            assert f"aws kms cancel-key-deletion --key-id {key}" in read_status()
            who = re.findall(f"to see who: keystead (.+{key}.*)", read_status())[0].split()
            wait_until(lambda: "owner" in run_keystead_command(*who).stdout)

            refusal = run(*request, "undelete-keys", "payroll", status=ExitStatus.REFUSED).stderr
            assert f"aws kms cancel-key-deletion --key-id {arn}" in refusal
            with pytest.raises(owner.exceptions.KMSInvalidStateException, match="consent is recorded"):
                owner.cancel_key_deletion(KeyId=key)
            revival = run(*request, "undelete-keys", "payroll").stdout
            assert "aliases: alias/payroll" in revival
            assert f"{grant} for {grantee}: Decrypt" in revival
            assert f"aws kms list-grants --key-id {arn}" in revival
            assert shlex.split(re.findall("then runs: keystead (.+)", revival)[0]) == ["key", "enable", arn]

            wait_until(lambda: get_outcome(owner.enable_key, KeyId=arn) == "served")
            run("repository", "confirm-clock", "--yes", "--data", data)
            assert owner.decrypt(KeyId="alias/payroll", CiphertextBlob=blob)["Plaintext"] == b"kept"
            assert [entry["GrantId"] for entry in owner.list_grants(KeyId=arn)["Grants"]] == [grant]
            wait_until(lambda: key not in read_status())
