"""A client program with aiobotocore: takes key ids as JSON, and prints the result of each call as JSON.

It runs in the environment of the clients; ``keystead env`` sets endpoint, region and credentials.
"""

import asyncio
import base64
import json
import sys
from collections.abc import Awaitable
from typing import Any

from aiobotocore.session import get_session
from botocore.exceptions import ClientError

MESSAGE = b"attack at dawn"
CONTEXT = {"purpose": "clients"}
CONCURRENT_REQUESTS = 32


async def get_error_code(call: Awaitable[Any]) -> str:
    """Return the code of a call's error, or an empty string."""
    try:
        await call
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return ""


async def exercise_keys(keys: dict[str, str]) -> dict[str, Any]:
    """Encrypt, decrypt, sign and verify, and send denied requests."""
    async with get_session().create_client("kms") as kms:
        encrypted = await asyncio.gather(
            *(
                kms.encrypt(KeyId=keys["sealing"], Plaintext=MESSAGE, EncryptionContext=CONTEXT)
                for _ in range(CONCURRENT_REQUESTS)
            )
        )
        sealed = encrypted[-1]["CiphertextBlob"]
        opened = await kms.decrypt(CiphertextBlob=sealed, EncryptionContext=CONTEXT)
        signing = {"KeyId": keys["signing"], "Message": MESSAGE, "SigningAlgorithm": "ECDSA_SHA_256"}
        signed = await kms.sign(**signing)
        verified = await kms.verify(**signing, Signature=signed["Signature"])
        return {
            "sealed": base64.b64encode(sealed).decode(),
            "different": len({response["CiphertextBlob"] for response in encrypted}),
            "opened": opened["Plaintext"].decode(),
            "signature": base64.b64encode(signed["Signature"]).decode(),
            "verified": verified["SignatureValid"],
            "another context": await get_error_code(
                kms.decrypt(CiphertextBlob=sealed, EncryptionContext={"purpose": "none"})
            ),
            "denied": await get_error_code(kms.encrypt(KeyId=keys["denied"], Plaintext=MESSAGE)),
        }


if __name__ == "__main__":
    print(json.dumps(asyncio.run(exercise_keys(json.loads(sys.argv[1])))))
