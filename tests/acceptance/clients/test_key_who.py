"""``keystead key who`` tells users from roles, and answers for keys that have ended."""

import json

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.released import call_operation
from tests.acceptance.service import call_extension_operation, run_keystead_command, running_keystead

pytestmark = pytest.mark.slow

POLICY = json.dumps({"Statement": {"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}})


def test_namesakes_are_counted_apart_also_after_the_key_is_shredded(tmp_path):
    with running_keystead(tmp_path / "data", "--events") as service:
        data, kms = f"--data={service.data}", service.create_client()
        key = kms.create_key(Policy=POLICY)["KeyMetadata"]["KeyId"]
        kms.create_alias(AliasName="alias/ended", TargetKeyId=key)
        for principal, uses in ((("user/batch",), 1), (("role/batch", "--name=nightly"), 2)):
            assert run_keystead_command("principal", "put", principal[0], data).returncode == 0
            session = json.loads(run_keystead_command("principal", "session", *principal, "--json", data).stdout)
            credentials = [session[member] for member in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
            for _ in range(uses):
                call_operation(service.endpoint, credentials, "us-east-1", "Encrypt", KeyId=key, Plaintext="eA==")
        kms.generate_data_key(KeyId=key, NumberOfBytes=32)
        call_extension_operation(service.endpoint, service.environment, "ShredKey", {"KeyId": key})

        def ask():
            ended = run_keystead_command("key", "who", key, "--operation=Encrypt", "--json", data)
            assert ended.stdout, ended.stderr
            return ended.returncode == ExitStatus.DONE and json.loads(ended.stdout)

        assert wait_until(ask)["callers"] == [
            {"name": "batch", "kind": "role", "succeeded": 2, "failed": 0},
            {"name": "batch", "kind": "user", "succeeded": 1, "failed": 0},
        ]
        for unknown, advice in (("ended", "give its ID"), ("00000000-0000-4000-8000-000000000000", "no event of one")):
            refused = run_keystead_command("key", "who", unknown, data)
            assert (refused.returncode, refused.stdout) == (ExitStatus.NOT_FOUND, "")
            assert advice in refused.stderr
