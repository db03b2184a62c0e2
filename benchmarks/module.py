"""The security module alone, on one core: Encrypt with proof, metadata and policy, in encrypted frames.

The results are operations per second and processor time per operation for several frame sizes. There is no network:
frames go directly to the module's connection handler.
"""

import base64
import gc
import json
import time
from collections.abc import Callable

from benchmarks.report import Figure, Options
from keystead.core.protocols.module_session.work import encode_request_frame, pack_requests_into_frame
from keystead.primitives.randomness import SystemRandomness
from tests.simulators.modules import FrontEnd, ModuleDomain

KEY_COUNT = 100
PLAINTEXT_BYTES = 64
FRAMES_PER_ROUND = 20
"""Frames that are timed together. Only the best round counts, to exclude other work on the machine."""
OPERATIONS_PER_SECOND = 8_000
"""Operations to prepare and measure for each second of ``--seconds``."""
GOALS = {"Encrypt, 32 in a frame": "at least 35,000/s; aim 50,000"}


def build_frames(front_end: FrontEnd, action: str, size: int, count: int) -> list[bytes]:
    """Return encrypted frames with ``size`` different requests each."""
    keys = [front_end.create() for _ in range(KEY_COUNT)]
    plaintext = base64.b64encode(bytes(PLAINTEXT_BYTES)).decode()
    bodies: dict[str, Callable[[str, str], dict[str, object]]] = {
        "Encrypt": lambda key, _: {"KeyId": key, "Plaintext": plaintext},
        "GenerateDataKey": lambda key, _: {"KeyId": key, "KeySpec": "AES_256"},
        "Decrypt": lambda _, blob: {"CiphertextBlob": blob},
    }
    blobs = {
        key: front_end.call_successfully("Encrypt", {"KeyId": key, "Plaintext": plaintext}, front_end.records[key])[
            "CiphertextBlob"
        ]
        for key in keys
    }
    sealed = []
    for number in range(count):
        chosen = [keys[(number * size + index) % KEY_COUNT] for index in range(size)]
        items = [
            front_end.make_work_item(
                action, json.dumps(bodies[action](key, blobs[key])).encode(), front_end.records[key]
            )
            for key in chosen
        ]
        work = pack_requests_into_frame([(item, front_end.voucher.operator_key_token) for item in items])
        sealed.append(front_end.peer.connection.seal_request(encode_request_frame(work)))
    return sealed


class Sink:
    """Discards the responses."""

    def send(self, message: object) -> None:
        """Discard a response."""

    def close(self) -> None:
        """Fail, because the module rejected a frame."""
        raise AssertionError("the module rejected a frame")


def time_operation(action: str, size: int, operations: int) -> tuple[float, float]:
    """Return operations per second, and processor microseconds per operation."""
    domain = ModuleDomain(1).install_domain_key()
    vars(domain.hosts[0].module.vault)["_randomness"] = SystemRandomness()  # the seeded source is slow
    front_end = FrontEnd(domain)
    sealed = build_frames(front_end, action, size, operations // size)
    handler = front_end.peer.handler
    vars(handler)["_channel"] = Sink()  # decrypting the responses would be measured, too
    gc.freeze()  # as the module's process does when it has started
    best_elapsed, best_processor = float("inf"), float("inf")
    for start in range(0, len(sealed), FRAMES_PER_ROUND):
        taken = sealed[start : start + FRAMES_PER_ROUND]
        began, used = time.perf_counter(), time.process_time()
        for frame in taken:
            handler.on_channel_message(frame)
        elapsed, processor = time.perf_counter() - began, time.process_time() - used
        best_elapsed = min(best_elapsed, elapsed / (len(taken) * size))
        best_processor = min(best_processor, processor / (len(taken) * size))
    return 1 / best_elapsed, best_processor * 1e6


def measure(options: Options) -> list[Figure]:
    """Return the cost of each operation."""
    operations = int(options.seconds * OPERATIONS_PER_SECOND)
    figures = []
    for action, size in (
        ("Encrypt", 1),
        ("Encrypt", 32),
        ("Encrypt", 64),
        ("Decrypt", 32),
        ("GenerateDataKey", 32),
    ):
        rate, processor = time_operation(action, size, operations)
        name = f"{action}, {size} in a frame"
        figures.append(Figure(name=name, value=rate, unit="/s", goal=GOALS.get(name, "")))
        figures.append(Figure(name=f"{name}, processor", value=processor, unit="us"))
    return figures
