"""The full path of a request through HTTP, authentication and a module, compared with bare echo servers."""

import json
from base64 import b64encode
from collections.abc import Sequence
from typing import Any, Final

from benchmarks import echo, moto, sealing
from benchmarks.client import answers
from benchmarks.ports import free_port
from benchmarks.report import Figure, Options
from benchmarks.rounds import ECHO, Rounds
from benchmarks.service import new_key, processes, signer, started
from keystead.primitives.randomness import SystemRandomness
from tests.acceptance.service import Service

DIFFERENT: Final = 10_000
"""Requests that are signed beforehand and sent in turn, no two alike."""
STATEMENTS: Final = 50
GRANTS: Final = 200
LONG: Final = f"Encrypt, {STATEMENTS} statements and {GRANTS} grants"
ALWAYS: Final = ("kms:*",)
MANAGING: Final = ("kms:CreateGrant", "kms:PutKeyPolicy")
LAST: Final = {"department": str(STATEMENTS - 1)}
"""The encryption context that matches the last statement's condition."""
PLAINTEXT: Final = 64
GOALS: Final = {
    "Encrypt": "at least 0.35 of the echo; aim 0.45",
    "Encrypt, p99": "under 5 ms",
    LONG: "at least 0.35 of the echo",
}


def measure(options: Options) -> list[Figure]:
    """Return the results of echoes, three operations, moto and bare encryption, all in one run.

    Encrypt is also measured with a key that has a long policy and many grants, and once so that only the policy's last
    statement allows the request under a condition.
    """
    rounds = Rounds(GOALS, options.seconds)
    port, our_port = free_port(), free_port()
    with (
        started() as service,
        echo.running(echo.UVICORN, port) as echoing,
        echo.running(echo.OURS, our_port) as our_echo,
    ):
        signs = signer(service)
        key_id = new_key(signs)
        sealed = answers(signs.port, signs.signed("Encrypt", encrypt(key_id)))
        loads = {
            "Encrypt": encrypt(key_id),
            "Decrypt": decrypt([answer["CiphertextBlob"] for answer in sealed]),
            "GenerateDataKey": generate_data_key(key_id),
            LONG: encrypt(key_with_long_policy(service, *ALWAYS)),
            f"{LONG}, by the last condition": encrypt(key_with_long_policy(service, *MANAGING), EncryptionContext=LAST),
        }
        for _ in range(options.rounds):
            echoed = signs.signed("Encrypt", loads["Encrypt"])
            rounds.load(ECHO, port, echoed, {"one process": echoing})
            rounds.load("echo on our server", our_port, echoed, {"one process": our_echo})
            for operation, bodies in loads.items():
                rounds.load(operation, signs.port, signs.signed(operation.split(",")[0], bodies), processes(service))
    with moto.running() as (signs, process, key_id):
        requests = signs.signed("Encrypt", encrypt(key_id))
        rounds.load("moto's server, Encrypt", signs.port, requests, {"one process": process})
    return [*rounds.figures(), sealing.measure(min(options.seconds, 1.0))]


def key_with_long_policy(service: Service, *unconditionally: str) -> str:
    """Return a key with a long policy and many grants, all of which concern Encrypt.

    The first statement allows these actions; each of the others allows all under a condition.
    """
    allow = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Action": "kms:*", "Resource": "*"}
    conditions = [{"StringEquals": {"kms:EncryptionContext:department": str(number)}} for number in range(STATEMENTS)]
    first = allow | {"Action": unconditionally}
    policy = {"Version": "2012-10-17", "Statement": [first, *({**allow, "Condition": one} for one in conditions[1:])]}
    client = service.client()
    key_id: str = client.create_key(Policy=json.dumps(policy))["KeyMetadata"]["KeyId"]
    for number in range(GRANTS):
        client.create_grant(
            KeyId=key_id,
            GranteePrincipal=f"arn:aws:sts::000000000000:federated-user/user-{number}",
            Operations=["Encrypt"],
            Constraints={"EncryptionContextSubset": {"department": str(number)}},
        )
    return key_id


def encrypt(key_id: str, **members: object) -> list[dict[str, Any]]:
    """Return Encrypt requests of 64 random bytes each."""
    token = SystemRandomness().token
    return [{"KeyId": key_id, "Plaintext": b64encode(token(PLAINTEXT)).decode()} | members for _ in range(DIFFERENT)]


def decrypt(ciphertexts: Sequence[str]) -> list[dict[str, Any]]:
    """Return a Decrypt request for each ciphertext."""
    return [{"CiphertextBlob": ciphertext} for ciphertext in ciphertexts]


def generate_data_key(key_id: str) -> list[dict[str, Any]]:
    """Return GenerateDataKey requests, each with its own encryption context."""
    return [
        {"KeyId": key_id, "KeySpec": "AES_256", "EncryptionContext": {"number": str(number)}}
        for number in range(DIFFERENT)
    ]
