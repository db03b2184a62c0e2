"""Encodes object keys as names for the object store.

Object stores that use a directory tree treat ``a//b`` and ``a/b`` as one name, reject ``./a``, and do not list in
character order. So slashes and periods are escaped. The encoding preserves the order of keys, and the encoding of a
prefix is a prefix of the encoded key, so listings work on either.
"""

import re
from collections.abc import Mapping
from typing import Final

from keystead.errors import FormatError, ServiceError

MAX_STORED_NAME_BYTES: Final = 1024
"""The longest name that every object store accepts."""
_ESCAPE_SEQUENCE_BY_CHARACTER: Final[Mapping[str, str]] = {".": ".1", "/": ".2", "[": "[1", "\\": "[2"}
_ESCAPE_TABLE: Final = str.maketrans(dict(_ESCAPE_SEQUENCE_BY_CHARACTER))
_CHARACTER_BY_ESCAPE_SEQUENCE: Final = {code: character for character, code in _ESCAPE_SEQUENCE_BY_CHARACTER.items()}
_ESCAPE_SEQUENCE_PATTERN: Final = re.compile(r"[.\[].?")
MAX_UNICODE_CHARACTER: Final = "\U0010ffff"
"""Appended to a prefix to continue a listing after all names with that prefix."""


def encode_object_key(key: str) -> str:
    """Return the name of an object in the object store; raises ServiceError KeyTooLongError."""
    name = key.translate(_ESCAPE_TABLE)
    if len(name.encode()) > MAX_STORED_NAME_BYTES:
        raise ServiceError(
            "KeyTooLongError",
            f"Your key is too long. The limit is {MAX_STORED_NAME_BYTES} bytes in UTF-8, and each period, slash, "
            "backslash and opening square bracket counts twice.",
        )
    return name


def encode_key_prefix(prefix: str) -> str:
    """Encode an object key prefix, for listing objects in the object store."""
    return prefix.translate(_ESCAPE_TABLE)


def decode_object_key(name: str) -> str:
    """Return the object key for an encoded name; raises FormatError if the name is not a valid encoding."""
    try:
        return _ESCAPE_SEQUENCE_PATTERN.sub(lambda match: _CHARACTER_BY_ESCAPE_SEQUENCE[match[0]], name)
    except KeyError:
        raise FormatError("the stored name has an invalid escape sequence") from None
