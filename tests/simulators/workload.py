"""A client's workload as a script: it yields requests and receives their outcomes.

The same script runs against real processes with boto3 and in the simulation.
"""

import random
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from tests.simulators.history import CallResponse

MAX_KEYS = 12
MAX_ROTATIONS = 5
NON_RETRYABLE_OPERATIONS = frozenset({"EnableKey", "DisableKey", "PutKeyPolicy", "RotateKeyOnDemand"})
"""Requests that are sent only once: a second or late effect could not be distinguished from the first."""


ALLOW_STATEMENTS = '{"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}'
DENY_STATEMENTS = f"""{ALLOW_STATEMENTS}, {{"Effect": "Deny", "Principal": "*", "Resource": "*",
 "Action": ["kms:Encrypt", "kms:Decrypt", "kms:ReEncrypt*", "kms:GenerateDataKey*"]}}"""


@dataclass(frozen=True, slots=True)
class ClientRequest:
    """A request, in the members of the service model."""

    operation: str
    parameters: dict[str, Any] = field(default_factory=dict)


Script: TypeAlias = Generator[ClientRequest, CallResponse | None]
"""A generator that yields requests and receives each response, or None if there was none."""


class Workload:
    """Creates keys and ciphertexts, disables and enables keys, and decrypts what it encrypted."""

    def __init__(self, name: str, seed: int) -> None:
        """Take the client's name and the seed that determines the script."""
        self._rng = random.Random(f"{name}/{seed}")
        self._keys: list[str] = []
        self._ciphertexts: list[tuple[bytes, dict[str, str]]] = []
        self._rotations = 0
        self._count = 0
        self._weights: dict[Callable[[], Script], float] = {
            self._encrypt: 6,
            self._decrypt: 8,
            self._generate_data_key: 3,
            self._reencrypt: 2,
            self._disable_and_enable: 1,
            self._deny_and_allow: 1,
            self._rotate: 0.3,
            self._create: 0.5,
        }

    def generate_requests(self) -> Script:
        """Yield requests forever."""
        while True:
            self._count += 1
            step = self._rng.choices(list(self._weights), list(self._weights.values()))[0]
            yield from step() if self._keys else self._create()

    def read_again(self) -> Script:
        """Enable and use every key, and decrypt every ciphertext."""
        for key in self._keys:
            yield ClientRequest("EnableKey", {"KeyId": key})
            yield self._make_policy_request(key, ALLOW_STATEMENTS)
            yield from self._encrypt_under(key)
        for blob, context in list(self._ciphertexts):
            yield ClientRequest("Decrypt", {"CiphertextBlob": blob, "EncryptionContext": context})

    def _create(self) -> Script:
        if len(self._keys) < MAX_KEYS:
            created = yield ClientRequest("CreateKey", {"Description": f"key {self._count}"})
            if created is not None:
                self._keys.append(created.key_id)

    def _encrypt(self) -> Script:
        return self._encrypt_under(self._rng.choice(self._keys))

    def _encrypt_under(self, key: str) -> Script:
        context = {"count": str(self._count)}
        plaintext = self._rng.randbytes(self._rng.choice((1, 32, 700, 4096)))
        yield from self._request_ciphertext(
            "Encrypt", context, KeyId=key, Plaintext=plaintext, EncryptionContext=context
        )

    def _generate_data_key(self) -> Script:
        context = {"count": str(self._count)}
        key = self._rng.choice(self._keys)
        yield from self._request_ciphertext(
            "GenerateDataKey", context, KeyId=key, KeySpec="AES_256", EncryptionContext=context
        )

    def _decrypt(self) -> Script:
        if self._ciphertexts:
            blob, context = self._rng.choice(self._ciphertexts)
            yield ClientRequest("Decrypt", {"CiphertextBlob": blob, "EncryptionContext": context})

    def _reencrypt(self) -> Script:
        if self._ciphertexts:
            blob, context = self._rng.choice(self._ciphertexts)
            moved = {"moved": str(self._count)}
            yield from self._request_ciphertext(
                "ReEncrypt",
                moved,
                CiphertextBlob=blob,
                SourceEncryptionContext=context,
                DestinationKeyId=self._rng.choice(self._keys),
                DestinationEncryptionContext=moved,
            )

    def _disable_and_enable(self) -> Script:
        key = self._rng.choice(self._keys)
        yield ClientRequest("DisableKey", {"KeyId": key})
        yield from self._encrypt_under(key)
        yield ClientRequest("EnableKey", {"KeyId": key})

    def _deny_and_allow(self) -> Script:
        key = self._rng.choice(self._keys)
        yield self._make_policy_request(key, DENY_STATEMENTS)
        yield from self._encrypt_under(key)
        yield self._make_policy_request(key, ALLOW_STATEMENTS)

    def _make_policy_request(self, key: str, *statements: str) -> ClientRequest:
        policy = f'{{"Version": "2012-10-17", "Statement": [{", ".join(statements)}]}}'
        return ClientRequest("PutKeyPolicy", {"KeyId": key, "Policy": policy})

    def _rotate(self) -> Script:
        if self._rotations < MAX_ROTATIONS:
            self._rotations += 1
            yield ClientRequest("RotateKeyOnDemand", {"KeyId": self._keys[0]})

    def _request_ciphertext(self, operation: str, context: dict[str, str], **parameters: Any) -> Script:
        answer = yield ClientRequest(operation, parameters)
        if answer is not None:
            self._ciphertexts.append((answer.ciphertext, context))
