"""The full path of a request through HTTP, authentication and a module, compared with bare echo servers."""

import json
from base64 import b64encode
from collections.abc import Sequence
from typing import Any, Final

from benchmarks import echo, moto, sealing
from benchmarks.client import send_requests
from benchmarks.ports import find_free_port
from benchmarks.report import Figure, Options
from benchmarks.rounds import ECHO_LABEL, Rounds
from benchmarks.service import create_key, find_processes, make_root_signer, run_temporary_keystead
from keystead.primitives.randomness import SystemRandomness
from tests.acceptance.service import Service

DISTINCT_REQUEST_COUNT: Final = 10_000
"""Requests that are signed beforehand and sent in turn, no two alike."""
STATEMENT_COUNT: Final = 50
GRANT_COUNT: Final = 200
LONG_POLICY_LABEL: Final = f"Encrypt, {STATEMENT_COUNT} statements and {GRANT_COUNT} grants"
ALL_ACTIONS: Final = ("kms:*",)
MANAGEMENT_ACTIONS: Final = ("kms:CreateGrant", "kms:PutKeyPolicy")
LAST_STATEMENT_CONTEXT: Final = {"department": str(STATEMENT_COUNT - 1)}
"""The encryption context that matches the last statement's condition."""
PLAINTEXT_BYTES: Final = 64
GOALS: Final = {
    "Encrypt": "at least 0.35 of the echo; aim 0.45",
    "Encrypt, p99": "under 5 ms",
    LONG_POLICY_LABEL: "at least 0.35 of the echo",
}


def measure(options: Options) -> list[Figure]:
    """Return the results of echoes, three operations, moto and bare encryption, all in one run.

    Encrypt is also measured with a key that has a long policy and many grants, and once so that only the policy's last
    statement allows the request under a condition.
    """
    rounds = Rounds(GOALS, options.seconds)
    port, our_port = find_free_port(), find_free_port()
    with (
        run_temporary_keystead() as service,
        echo.run_server(echo.UVICORN, port) as echoing,
        echo.run_server(echo.KEYSTEAD_SERVER, our_port) as our_echo,
    ):
        request_signer = make_root_signer(service)
        key_id = create_key(request_signer)
        sealed = send_requests(
            request_signer.port, request_signer.sign_requests("Encrypt", make_encrypt_bodies(key_id))
        )
        loads = {
            "Encrypt": make_encrypt_bodies(key_id),
            "Decrypt": make_decrypt_bodies([answer["CiphertextBlob"] for answer in sealed]),
            "GenerateDataKey": make_data_key_bodies(key_id),
            LONG_POLICY_LABEL: make_encrypt_bodies(create_key_with_long_policy(service, *ALL_ACTIONS)),
            f"{LONG_POLICY_LABEL}, by the last condition": make_encrypt_bodies(
                create_key_with_long_policy(service, *MANAGEMENT_ACTIONS), EncryptionContext=LAST_STATEMENT_CONTEXT
            ),
        }
        for _ in range(options.rounds):
            echoed = request_signer.sign_requests("Encrypt", loads["Encrypt"])
            rounds.run_load(ECHO_LABEL, port, echoed, {"one process": echoing})
            rounds.run_load("echo on our server", our_port, echoed, {"one process": our_echo})
            for operation, bodies in loads.items():
                rounds.run_load(
                    operation,
                    request_signer.port,
                    request_signer.sign_requests(operation.split(",")[0], bodies),
                    find_processes(service),
                )
    with moto.run_server() as (request_signer, process, key_id):
        requests = request_signer.sign_requests("Encrypt", make_encrypt_bodies(key_id))
        rounds.run_load("moto's server, Encrypt", request_signer.port, requests, {"one process": process})
    return [*rounds.make_figures(), sealing.measure(min(options.seconds, 1.0))]


def create_key_with_long_policy(service: Service, *unconditionally: str) -> str:
    """Return a key with a long policy and many grants, all of which concern Encrypt.

    The first statement allows these actions; each of the others allows all under a condition.
    """
    allow = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Action": "kms:*", "Resource": "*"}
    conditions = [
        {"StringEquals": {"kms:EncryptionContext:department": str(number)}} for number in range(STATEMENT_COUNT)
    ]
    first = allow | {"Action": unconditionally}
    policy = {
        "Version": "2012-10-17",
        "Statement": [first, *({**allow, "Condition": condition} for condition in conditions[1:])],
    }
    client = service.create_client()
    key_id: str = client.create_key(Policy=json.dumps(policy))["KeyMetadata"]["KeyId"]
    for number in range(GRANT_COUNT):
        client.create_grant(
            KeyId=key_id,
            GranteePrincipal=f"arn:aws:sts::000000000000:federated-user/user-{number}",
            Operations=["Encrypt"],
            Constraints={"EncryptionContextSubset": {"department": str(number)}},
        )
    return key_id


def make_encrypt_bodies(key_id: str, **members: object) -> list[dict[str, Any]]:
    """Return Encrypt requests of 64 random bytes each."""
    token = SystemRandomness().generate_bytes
    return [
        {"KeyId": key_id, "Plaintext": b64encode(token(PLAINTEXT_BYTES)).decode()} | members
        for _ in range(DISTINCT_REQUEST_COUNT)
    ]


def make_decrypt_bodies(ciphertexts: Sequence[str]) -> list[dict[str, Any]]:
    """Return a Decrypt request for each ciphertext."""
    return [{"CiphertextBlob": ciphertext} for ciphertext in ciphertexts]


def make_data_key_bodies(key_id: str) -> list[dict[str, Any]]:
    """Return GenerateDataKey requests, each with its own encryption context."""
    return [
        {"KeyId": key_id, "KeySpec": "AES_256", "EncryptionContext": {"number": str(number)}}
        for number in range(DISTINCT_REQUEST_COUNT)
    ]
