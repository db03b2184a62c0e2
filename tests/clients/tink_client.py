"""A client program with Tink's AWS KMS client: takes key ids as JSON, and prints the result of each call as JSON.

It runs in the environment of the clients; ``keystead env`` sets endpoint and credentials.
"""

import base64
import json
import sys
from typing import Any

import tink
from tink import aead
from tink.integration import awskms

MESSAGE = b"attack at dawn"
ASSOCIATED_DATA = b"clients"
PREFIX = "aws-kms://"


def get_remote_aead(key_arn: str) -> aead.Aead:
    """Return the AEAD of a key in the service."""
    return awskms.AwsKmsClient(PREFIX + key_arn, credentials_path=None).get_aead(PREFIX + key_arn)


def get_error(primitive: aead.Aead, ciphertext: bytes | None = None) -> str:
    """Return Tink's error for encrypting, or for decrypting with other associated data, or an empty string."""
    try:
        if ciphertext is None:
            primitive.encrypt(MESSAGE, ASSOCIATED_DATA)
        else:
            primitive.decrypt(ciphertext, b"another place")
    except tink.TinkError as error:
        return str(error)
    return ""


def exercise_keys(keys: dict[str, str]) -> dict[str, Any]:
    """Encrypt and decrypt with a key and with data keys, and send denied requests."""
    aead.register()
    sealing = get_remote_aead(keys["sealing"])
    envelope = aead.KmsEnvelopeAead(aead.aead_key_templates.AES256_GCM, sealing)
    sealed = sealing.encrypt(MESSAGE, ASSOCIATED_DATA)
    return {
        "sealed": base64.b64encode(sealed).decode(),
        "opened": sealing.decrypt(sealed, ASSOCIATED_DATA).decode(),
        "enveloped": envelope.decrypt(envelope.encrypt(MESSAGE, ASSOCIATED_DATA), ASSOCIATED_DATA).decode(),
        "another context": get_error(sealing, sealed),
        "denied": get_error(get_remote_aead(keys["denied"])),
    }


if __name__ == "__main__":
    print(json.dumps(exercise_keys(json.loads(sys.argv[1]))))
