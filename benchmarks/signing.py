"""Compares signing by the security module with the bare library, for the same key type on one core.

As in ``benchmarks.module``, there is no network. The bare loop prepares its key once; a module does so for each frame.
"""

import base64
import gc
import json
import time
from collections.abc import Callable
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from benchmarks.module import Sink
from benchmarks.report import Figure, Options
from keystead.core.protocols.module_session.work import encode_request_frame, pack_requests_into_frame
from keystead.identifiers import KeyId
from keystead.primitives.customer_algorithms import get_signing_arguments as parameters
from tests.simulators.modules import FrontEnd, ModuleDomain

ALGORITHM_BY_SPEC = {
    "RSA_2048": "RSASSA_PSS_SHA_256",
    "ECC_NIST_P256": "ECDSA_SHA_256",
    "ECC_NIST_EDWARDS25519": "ED25519_SHA_512",
}
KEY_GENERATORS: dict[str, Callable[[], Any]] = {
    "RSA_2048": lambda: rsa.generate_private_key(65537, 2048),
    "ECC_NIST_P256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ECC_NIST_EDWARDS25519": ed25519.Ed25519PrivateKey.generate,
}
ITEMS_PER_FRAME = 32
FRAME_COUNT = 24
GOAL = "at least 80 % of bare"


def time_best_round(act: Callable[[], object], times: int, of: int) -> float:
    """Return the processor seconds per operation, in the best of several rounds; ``act`` does ``of`` operations."""
    taken = float("inf")
    for _ in range(times):
        began = time.process_time()
        act()
        taken = min(taken, (time.process_time() - began) / of)
    return taken


def time_module_signing(spec: str, algorithm: str) -> float:
    """Return processor seconds per Sign in a frame with several."""
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    response = front_end.call_successfully("CreateKey", {"KeySpec": spec, "KeyUsage": "SIGN_VERIFY"})
    made = KeyId(response["KeyMetadata"]["KeyId"])
    message = base64.b64encode(bytes(64)).decode()
    front_end.call_successfully(
        "Sign", {"KeyId": made, "Message": message, "SigningAlgorithm": algorithm}, front_end.records[made]
    )
    body = json.dumps({"KeyId": made, "Message": message, "SigningAlgorithm": algorithm}).encode()
    voucher = front_end.voucher.operator_key_token
    frames = iter(
        [
            front_end.peer.connection.seal_request(
                encode_request_frame(
                    pack_requests_into_frame(
                        [
                            (front_end.make_work_item("Sign", body, front_end.records[made]), voucher)
                            for _ in range(ITEMS_PER_FRAME)
                        ]
                    )
                )
            )
            for _ in range(FRAME_COUNT)
        ]
    )
    vars(front_end.peer.handler)["_channel"] = Sink()
    gc.freeze()
    return time_best_round(
        lambda: front_end.peer.handler.on_channel_message(next(frames)), FRAME_COUNT, ITEMS_PER_FRAME
    )


def time_library_signing(spec: str, algorithm: str) -> float:
    """Return processor seconds per signature of the library with a prepared key."""
    key, arguments, message = KEY_GENERATORS[spec](), parameters(algorithm, prehashed=False), bytes(64)

    def sign() -> None:
        for _ in range(ITEMS_PER_FRAME):
            key.sign(message, *arguments)

    return time_best_round(sign, FRAME_COUNT, ITEMS_PER_FRAME)


def measure(_options: Options) -> list[Figure]:
    """Return the speed of each, and their ratio."""
    figures = []
    for spec, algorithm in ALGORITHM_BY_SPEC.items():
        ours, theirs = time_module_signing(spec, algorithm), time_library_signing(spec, algorithm)
        name = f"Sign, {spec}"
        figures.append(Figure(name=name, value=1 / ours, unit="/s"))
        figures.append(Figure(name=f"{name}, part of the bare speed", value=100 * theirs / ours, unit="%", goal=GOAL))
    return figures
