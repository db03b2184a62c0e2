"""Reads text files as editors save them: UTF-8 or UTF-16, with or without a byte-order mark.

Errors name the line, the column and the character.
"""

import errno
import io
import re
from itertools import accumulate
from typing import BinaryIO, Final, Literal

from keystead.errors import FormatError

_NON_ASCII_OR_CONTROL_PATTERN: Final = re.compile(r"[^\t\n\r -~]")
_CONFUSABLE_UNICODE_CATEGORIES: Final = frozenset({"Cc", "Cf", "Cn", "Co", "Zs", "Zl", "Zp", "Pd", "Pi", "Pf"})
"""Unicode categories of characters that are invisible or resemble ASCII characters: control and format characters,
spaces, dashes and typographic quotes."""
MAX_FILE_BYTES: Final = 4 * 1024 * 1024
"""More than ten times a system's bundle of certificate authorities."""
MAX_NESTING: Final = 100
_STRING_OR_COMMENT_PATTERN: Final = re.compile(
    r"""
    "{3} (?:[^"\\] | \\. | "(?!""))*+ "{0,5}
    | '{3} (?:[^'] | '(?!''))*+ '{0,5}
    | " (?:[^"\\] | \\.)*+ "?
    | ' [^']*+ '?
    | \# [^\n]*+
    """,
    re.VERBOSE | re.DOTALL,
)
_DEEP_DOTTED_KEY_PATTERN: Final = re.compile(rf"(?:\.[\w \t-]*+){{{MAX_NESTING}}}")


def read_limited(file: BinaryIO, name: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the rest of a stream; raises OSError if it is too large or endless."""
    content = io.BytesIO()
    # In pieces, because a single read would allocate the whole limit.
    while piece := file.read(io.DEFAULT_BUFFER_SIZE):
        content.write(piece)
        if content.tell() > max_bytes:
            raise OSError(errno.EFBIG, f"the file is larger than {max_bytes >> 20} MiB", name)
    return content.getvalue()


def check_nesting(text: str) -> None:
    """Raise FormatError for JSON or TOML that is nested so deeply that a parser could exhaust its stack or memory."""
    structure = _STRING_OR_COMMENT_PATTERN.sub("", text)
    depths = accumulate(1 if bracket[0] in "[{" else -1 for bracket in re.finditer(r"[][{}]", structure))
    if any(depth > MAX_NESTING for depth in depths) or _DEEP_DOTTED_KEY_PATTERN.search(structure):
        raise FormatError(f"the text is nested more than {MAX_NESTING} levels deep")


def decode_text(content: bytes, errors: Literal["strict", "replace"] = "strict") -> str:
    """Decode the content of a text file; raises FormatError, which has a position but none of the content.

    ``replace`` is for searching in content that may be binary. Never use it for a passphrase.
    """
    import json  # noqa: PLC0415 - would slow the start of commands that read no file

    try:
        return content.decode(json.detect_encoding(content), errors)
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(error.encoding).removeprefix("\N{BYTE ORDER MARK}")
        encoding = error.encoding[:6].upper()
    # Raised out here, so that the library's error, which holds the content, does not become its context.
    raise FormatError(f"{describe_position(before, len(before))} is not valid {encoding}: save it as UTF-8")


def describe_position(text: str, index: int) -> str:
    """Return the line and column of a character, and the character's name if it is not ASCII."""
    where = f"line {text.count(chr(10), 0, index) + 1}, column {index - text.rfind(chr(10), 0, index)}"
    found = text[index : index + 1]
    return where if found.isascii() else f"{where} ({get_character_name(found)})"


def find_lookalike(text: str) -> str:
    """Describe where the first invisible or misleading character is, as in "line 2, column 3".

    Returns an empty string if the text has no such character.
    """
    import unicodedata  # noqa: PLC0415  # as below

    for found in _NON_ASCII_OR_CONTROL_PATTERN.finditer(text):
        if unicodedata.category(found[0]) in _CONFUSABLE_UNICODE_CATEGORIES:
            return describe_position(text, found.start())
    return ""


def get_character_name(character: str) -> str:
    """Return the Unicode name of a character."""
    import unicodedata  # noqa: PLC0415  # takes a megabyte, and is only needed for errors

    return unicodedata.name(character, f"U+{ord(character):04X}")
