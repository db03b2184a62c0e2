"""Keys that obey their owner alone: used with AWS's clients, and attacked with all that the other services have."""

import asyncio
import base64
import json
import os
import subprocess
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from keystead.bootstrap.runtime.service_config import load_pinned_domains
from keystead.core.protocols.module_session.work import WorkItem, WorkItemResult
from keystead.core.protocols.proof import PROOF_LIFETIME_MS, CallerClaims, encode_caller_claims
from keystead.host.config.other_hosts import load_config_with_peer_addresses
from keystead.host.config.schema import AuthenticationConfiguration
from keystead.host.data_directory import locate_repository
from keystead.host.system import HostClock
from keystead.identifiers import KeyId
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.server import CachingMacKeyProvider
from keystead.transport.modules.connected_modules import ControlOnlyModuleSession
from keystead.transport.modules.module_pool import ModulePool
from keystead.transport.unix import UnixNetwork
from tests.acceptance.clients.programs import JAVASCRIPT
from tests.acceptance.service import Service, run_keystead_command
from tests.forking.programs import start_aws_cli

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("signers")]

ACCOUNT = "000000000000"
MESSAGE = b"attack at dawn"
ALLOW_ALL_STATEMENT = {"Effect": "Allow", "Action": ["kms:*", "keystead:*"], "Resource": "*"}


@pytest.fixture(scope="module")
def owner(service: Service, tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Return the environment of a user who made an access key of his own, and the value for policies."""
    policy, at = tmp_path_factory.mktemp("owner") / "policy.json", ("--data", str(service.data))
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": ALLOW_ALL_STATEMENT}))
    run_keystead_command("principal", "put", "user/owner", "--policy", str(policy), *at)
    made = json.loads(run_keystead_command("signer", "--register", "user/owner", *at, "--json").stdout)
    own = {"AWS_ACCESS_KEY_ID": made["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": made["SecretAccessKey"]}
    return {**service.environment, **own, "SIGNED_WITH": made["SignedWith"]}


def create_sigv4a_client(environment: dict[str, str], **config: Any) -> Any:
    """Return a boto3 client that signs with Signature Version 4A."""
    region = environment["AWS_SIGV4A_SIGNING_REGION_SET"]
    return boto3.client(
        "kms",
        endpoint_url=environment["AWS_ENDPOINT_URL_KMS"],
        region_name=region,
        aws_access_key_id=environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
        config=Config(signature_version="v4a", sigv4a_signing_region_set=region, **config),
    )


def create_owner_only_key(owner: dict[str, str], **members: Any) -> str:
    """Return the ARN of a new key that obeys its owner alone, although its policy allows everything to the account."""
    statement = ALLOW_ALL_STATEMENT | {"Principal": {"AWS": ACCOUNT}}
    named = statement | {"Condition": {"StringEquals": {"keystead:SignedWith": owner["SIGNED_WITH"]}}}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement, named]})
    return str(create_sigv4a_client(owner).create_key(Policy=policy, **members)["KeyMetadata"]["Arn"])


@pytest.fixture(scope="module")
def key(owner: dict[str, str]) -> str:
    """Return the ARN of such a key."""
    return create_owner_only_key(owner)


def test_boto3_uses_the_key_and_nobody_else_does(service: Service, owner: dict[str, str], key: str) -> None:
    """The root user of the account can see it, and do no more."""
    sealed = create_sigv4a_client(owner).encrypt(KeyId=key, Plaintext=MESSAGE)["CiphertextBlob"]
    assert create_sigv4a_client(owner).decrypt(CiphertextBlob=sealed)["Plaintext"] == MESSAGE
    root = service.create_client()
    assert root.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Enabled"
    for refused in (lambda: root.decrypt(CiphertextBlob=sealed), lambda: root.schedule_key_deletion(KeyId=key)):
        with pytest.raises(ClientError, match="requires one of its signers to sign the request"):
            refused()


def test_an_owner_can_delete_a_new_alias_without_a_retry(owner: dict[str, str], key: str) -> None:
    kms = create_sigv4a_client(owner, retries={"total_max_attempts": 1})
    kms.create_alias(AliasName="alias/short-lived", TargetKeyId=key)
    kms.delete_alias(AliasName="alias/short-lived")
    assert kms.list_aliases(KeyId=key)["Aliases"] == []


def test_the_aws_cli_uses_the_key(owner: dict[str, str], key: str, tmp_path: Path) -> None:
    """With one line in its configuration."""
    config, message = tmp_path / "config", tmp_path / "message"
    config.write_text("[default]\nkms =\n  signature_version = v4a\n")
    message.write_bytes(MESSAGE)

    def run(*arguments: str) -> dict[str, Any]:
        ended = subprocess.run(
            [start_aws_cli() / "aws", "kms", *arguments],
            capture_output=True,
            text=True,
            check=False,
            env={**os.environ, **owner, "AWS_CONFIG_FILE": str(config)},
        )
        assert ended.returncode == 0, ended.stderr
        answer: dict[str, Any] = json.loads(ended.stdout)
        return answer

    sealed = tmp_path / "sealed"
    sealed.write_bytes(
        base64.b64decode(run("encrypt", "--key-id", key, "--plaintext", f"fileb://{message}")["CiphertextBlob"])
    )
    assert base64.b64decode(run("decrypt", "--ciphertext-blob", f"fileb://{sealed}")["Plaintext"]) == MESSAGE


def test_the_sdk_for_javascript_uses_the_key(owner: dict[str, str], key: str) -> None:
    """With the signer of ``@smithy/signature-v4a``."""
    signing = create_owner_only_key(owner, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
    keys = {"sealing": key, "signing": signing, "denied": f"{key[:-12]}000000000000"}
    ended = subprocess.run(
        [*map(str, JAVASCRIPT), json.dumps(keys), "v4a"],
        capture_output=True,
        text=True,
        check=False,
        env={**{name: value for name, value in os.environ.items() if not name.startswith("AWS_")}, **owner},
    )
    assert ended.returncode == 0, ended.stderr
    answer = json.loads(ended.stdout)
    assert (answer["opened"].encode(), answer["different"], answer["verified"]) == (MESSAGE, 32, True)


class Impostor:
    """Whoever has the files of the authentication service and of a front end, and the database."""

    def __init__(self, service: Service) -> None:
        self._data = service.data
        configuration = load_config_with_peer_addresses(
            service.data / "run" / "authentication.toml", AuthenticationConfiguration
        )
        (region,) = configuration.regions
        ((name, domain),) = load_pinned_domains(configuration.regions).items()
        self._region = name
        network, clock, randomness = UnixNetwork(), HostClock(), SystemRandomness()
        world = (domain, clock, randomness)
        vouching = ControlOnlyModuleSession(network, region.modules, service.load_operator("authentication"), *world)
        self._front_end = service.load_operator("cryptography")
        self._vouching = CachingMacKeyProvider({name: vouching})
        self._pool = ModulePool(network, region.modules, self._front_end, *world)
        self._sessions = vouching

    async def send_forged_requests(self, *requests: tuple[str, KeyId, dict[str, Any]]) -> list[WorkItemResult]:
        """Return the outcomes of requests that the root user never made, each for a key."""
        async with asyncio.TaskGroup() as tasks:
            running = [tasks.create_task(one.run()) for one in (self._sessions, self._pool)]
            async with asyncio.timeout(20):
                await self._pool.wait_until_ready()
                while not self._vouching.get_mac_keys_by_region():  # noqa: ASYNC110 - the session tells nobody
                    await asyncio.sleep(0.05)
            outcomes = [await self._send_forged_request(*request) for request in requests]
            for task in running:
                task.cancel()
        return outcomes

    async def _send_forged_request(self, action: str, key: KeyId, members: dict[str, Any]) -> WorkItemResult:
        async with open_database_context(locate_repository(self._data)) as database:
            record = await SqlKeyReader(database).get_record(key)
        assert record is not None
        body, now = json.dumps(members).encode(), HostClock().now()
        claims = CallerClaims(
            principal=f"arn:aws:iam::{ACCOUNT}:root",
            account=ACCOUNT,
            region=self._region,
            action=action,
            audience=self._front_end.operator,
            context={},
        )
        voucher = self._vouching.get_mac_keys_by_region()[self._region]
        proof = voucher.prover.issue_proof(
            encode_caller_claims(claims),
            SystemRandomness().generate_bytes(16),
            sha256(body),
            now,
            now + PROOF_LIFETIME_MS,
        )
        return await self._pool.submit(WorkItem(proof, body, (record,)), voucher.token)


def test_compromised_services_can_use_only_keys_without_signers(
    service: Service, owner: dict[str, str], key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They prove what they like. A key with signers stays closed, and nobody can change it or give it away."""
    ordinary = service.create_client().create_key()["KeyMetadata"]["Arn"]
    sealed = {
        arn: base64.b64encode(by.encrypt(KeyId=arn, Plaintext=MESSAGE)["CiphertextBlob"]).decode()
        for arn, by in ((ordinary, service.create_client()), (key, create_sigv4a_client(owner)))
    }
    ids = {arn: KeyId(arn.rpartition("/")[2]) for arn in sealed}
    monkeypatch.chdir(service.data)  # as the roles, whose configuration has relative paths
    impostor = Impostor(service)
    opened_one, *refused = asyncio.run(
        impostor.send_forged_requests(
            ("Decrypt", ids[ordinary], {"CiphertextBlob": sealed[ordinary]}),
            ("Decrypt", ids[key], {"CiphertextBlob": sealed[key]}),
            ("PutKeyPolicy", ids[key], {"KeyId": key, "Policy": "{}"}),
            ("Keystead.HandOverKey", ids[key], {"KeyId": key}),
            ("Keystead.ShredKey", ids[key], {"KeyId": key}),
        )
    )
    assert base64.b64decode(json.loads(bytes(opened_one.body))["Plaintext"]) == MESSAGE
    assert [outcome.code for outcome in refused] == ["AccessDeniedException"] * 4
    assert not any(outcome.change or bytes(outcome.body) for outcome in refused)
