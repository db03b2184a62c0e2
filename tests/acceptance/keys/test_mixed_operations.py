"""boto3 and a service with default settings: many threads get only correct answers."""

import hashlib
import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tests.acceptance.service import DEFAULT_QUOTAS, running_keystead
from tests.effort import choose_repetitions

THREAD_COUNT = 16
OPERATION_COUNT = choose_repetitions(2_000, 50_000)

pytestmark = pytest.mark.slow


class Worker:
    """A thread's client and keys, and the expected results."""

    def __init__(self, client: Any, number: int) -> None:
        """Create the thread's key; its number seeds the choice of operations."""
        self.client = client
        self.dice = random.Random(number)
        self.number = number
        self.key = client.create_key(Description=f"worker {number}")["KeyMetadata"]
        self.alias = f"alias/worker-{number}"
        client.create_alias(AliasName=self.alias, TargetKeyId=self.key["KeyId"])
        self.done: Counter[str] = Counter()

    def step(self, count: int) -> None:
        """Execute one operation and check its answer."""
        name = self.dice.choice(["encrypt", "encrypt", "data_key", "re_encrypt", "describe", "random", "list_aliases"])
        getattr(self, f"_{name}")(f"{self.number}/{count}")
        self.done[name] += 1

    def _encrypt(self, mark: str) -> None:
        context = {"mark": mark}
        plaintext = hashlib.sha256(mark.encode()).digest() * self.dice.randint(1, 20)
        named = self.dice.choice([self.key["KeyId"], self.key["Arn"], self.alias])
        sealed = self.client.encrypt(KeyId=named, Plaintext=plaintext, EncryptionContext=context)
        assert sealed["KeyId"] == self.key["Arn"]
        opened = self.client.decrypt(CiphertextBlob=sealed["CiphertextBlob"], EncryptionContext=context)
        assert opened["Plaintext"] == plaintext
        assert opened["KeyId"] == self.key["Arn"]

    def _data_key(self, mark: str) -> None:
        context = {"mark": mark}
        made = self.client.generate_data_key(KeyId=self.alias, KeySpec="AES_256", EncryptionContext=context)
        opened = self.client.decrypt(CiphertextBlob=made["CiphertextBlob"], EncryptionContext=context)
        assert opened["Plaintext"] == made["Plaintext"]
        assert len(made["Plaintext"]) == 32

    def _re_encrypt(self, mark: str) -> None:
        sealed = self.client.encrypt(KeyId=self.alias, Plaintext=mark.encode())
        moved = self.client.re_encrypt(
            CiphertextBlob=sealed["CiphertextBlob"],
            DestinationKeyId=self.alias,
            DestinationEncryptionContext={"mark": mark},
        )
        opened = self.client.decrypt(CiphertextBlob=moved["CiphertextBlob"], EncryptionContext={"mark": mark})
        assert opened["Plaintext"] == mark.encode()

    def _describe(self, _mark: str) -> None:
        metadata = self.client.describe_key(KeyId=self.alias)["KeyMetadata"]
        assert metadata["Description"] == f"worker {self.number}"
        assert metadata["KeyId"] == self.key["KeyId"]

    def _random(self, _mark: str) -> None:
        size = self.dice.randint(1, 1024)
        assert len(self.client.generate_random(NumberOfBytes=size)["Plaintext"]) == size

    def _list_aliases(self, _mark: str) -> None:
        aliases = self.client.list_aliases(KeyId=self.key["KeyId"])["Aliases"]
        assert [alias["AliasName"] for alias in aliases] == [self.alias]


@pytest.mark.timeout(choose_repetitions(300, 3_600))
@pytest.mark.soak
def test_mixed_operations_from_sixteen_threads_all_succeed(tmp_path: Path) -> None:
    """Every answer belongs to its own request.

    The service has its default quotas. Keys and aliases are created one after another, five of each per second, as an
    application does that starts; boto3 retries throttled requests. No other operation comes near its quota.
    """

    def work(worker: Worker) -> int:
        for count in range(OPERATION_COUNT // THREAD_COUNT):
            worker.step(count)
        return worker.done.total()

    with (
        running_keystead(tmp_path / "data", quotas=DEFAULT_QUOTAS) as service,
        ThreadPoolExecutor(THREAD_COUNT) as pool,
    ):
        workers = [Worker(service.create_client(), number) for number in range(THREAD_COUNT)]
        assert sum(pool.map(work, workers)) == OPERATION_COUNT
