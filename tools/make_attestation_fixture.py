"""Makes a real attestation document for ``spec/attested-recipients.md``: ``python -m tools.make_attestation_fixture``.

ECDSA signatures are random, so the output is different each time.
"""

import json
from pathlib import Path
from typing import Final

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from keystead.primitives.enveloped_data import encrypt_enveloped_data
from keystead.primitives.randomness import SystemRandomness
from tests.simulators.attestation import Platform

FIXTURE: Final = Path(__file__).parent / "attestation_fixture.json"
NOW: Final = 1_790_000_000_000
PLAINTEXT: Final = b"attack at dawn"


def build_fixture() -> dict[str, object]:
    """Return a document with its root, the environment's key, and a response encrypted to that key."""
    platform = Platform()
    private = platform.environment.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    return {
        "root": platform.root.pem.decode(),
        "now": NOW,
        "document": platform.make_document(NOW).hex(),
        "private_key": private.hex(),
        "plaintext": PLAINTEXT.hex(),
        "enveloped": encrypt_enveloped_data(platform.public_key, PLAINTEXT, SystemRandomness()).hex(),
    }


if __name__ == "__main__":
    FIXTURE.write_text(json.dumps(build_fixture(), indent=1) + "\n")
