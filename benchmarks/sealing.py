"""The cost of the cryptography alone, in a loop that only encrypts."""

import time

from benchmarks.report import Figure
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.sealing import NONCE_BYTES, seal

_BATCH_SIZE = 1000


def measure(seconds: float) -> Figure:
    """Return how often per second 64 bytes are encrypted, each time with a new key and nonce."""
    randomness = SystemRandomness()
    key, plaintext = randomness.generate_bytes(32), randomness.generate_bytes(64)
    done, begun = 0, time.perf_counter()
    while (taken := time.perf_counter() - begun) < seconds:
        for _ in range(_BATCH_SIZE):
            seal(key, DomainSeparationLabel.CUSTOMER_CIPHERTEXT, randomness.generate_bytes(NONCE_BYTES), plaintext, b"")
        done += _BATCH_SIZE
    return Figure(name="sealing, bare loop", value=done / taken, unit="/s")
