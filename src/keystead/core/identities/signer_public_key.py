"""The text format in which a client gives an operator its request-signing public key (``spec/signed-requests.md``)."""

import re
from binascii import a2b_base64, b2a_base64
from typing import Final

from keystead.errors import FormatError, UsageError
from keystead.primitives.client_keys import require_public_key

_ACCESS_KEY_ID_PATTERN: Final = re.compile(r"AKIA[A-Z2-7]{16}")


def format_signer_public_key(access_key_id: str, public: bytes) -> str:
    """Return the access key id and the Base64 public key, separated by a colon."""
    return f"{access_key_id}:{b2a_base64(public, newline=False).decode()}"


def parse_signer_public_key(text: str) -> tuple[str, bytes]:
    """Return the access key id and the public key; raises UsageError if the string is malformed."""
    access_key_id, _, encoded = text.partition(":")
    try:
        public = a2b_base64(encoded, strict_mode=True)
        require_public_key(public)
    except ValueError, FormatError:
        public = b""
    if not public or _ACCESS_KEY_ID_PATTERN.fullmatch(access_key_id) is None:
        raise UsageError(
            "the value is not an access key id and a public key",
            "copy the --public value from the output of `keystead signer`",
        )
    return access_key_id, public
