"""Escapes untrusted text so that it is safe to show in a terminal or open in a spreadsheet."""

import re
from typing import Final

_HEX_DIGITS_PER_CODE_UNIT: Final = 4
"""For UTF-16, as in JSON escapes."""
TYPOGRAPHIC_CHARACTERS: Final = (
    "\u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u202f\u205f\u3000"  # spaces
    "\u00ad\u180e\u200b\u200c\u200d\u2060"  # these say where words break and letters join
    "\u061c\u200e\u200f"  # direction marks, which unlike overrides cannot reverse letters
)
"""These belong to ordinary writing, although Python calls them unprintable."""
_FORMULA_SIGNS: Final = r"=+@\-\uFF0B\uFF0D\uFF1D\uFF20"
"""The last four are the full-width forms."""
_SPREADSHEET_FORMULA_PATTERN: Final = re.compile(
    rf"""(^|[,;"'])(?=(?:^ +| *[{TYPOGRAPHIC_CHARACTERS}][ {TYPOGRAPHIC_CHARACTERS}]*)?[{_FORMULA_SIGNS}])"""
)
"""Matches where a spreadsheet would start a formula: at the start of a cell, or after a possible delimiter.

A spreadsheet may skip blank characters before the sign.
"""
_WORD_PATTERN: Final = re.compile(r"[^\W\d]+")
_WORD_OF_VALUE_PATTERN: Final = re.compile(
    "jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|may|june?|july?|aug(ust)?|sep(t|tember)?|oct(ober)?|(nov|dec)(ember)?"
    "|[ap]m?|[entz]|true|false|[年月日時分秒]"
)
"""The words that can occur in numbers, dates, times and truth values, such as 1E5, SEPT2 or #N/A."""


def escape_unprintable(text: str, keep: str = "") -> str:
    r"""Escape all unprintable characters except those in ``keep`` as in JSON, for example ESC as ``\u001b``.

    That includes line breaks, terminal control characters, and invisible characters that change the text direction. A
    line of JSON keeps its meaning, because it has these characters only inside strings.
    """
    if text.isprintable():
        return text
    return "".join(
        character if character.isprintable() or character in keep else _escape_character(character)
        for character in text
    )


def escape_unprintable_json(line: bytes) -> bytes:
    """Escape the unprintable characters in a line of JSON, without changing its meaning."""
    return escape_unprintable(line.decode()).encode()


def escape_formulas(text: str) -> str:
    """Insert an apostrophe before anything that a spreadsheet would evaluate, as OWASP recommends."""
    return _SPREADSHEET_FORMULA_PATTERN.sub(r"\1'", text)


def escape_values(text: str) -> str:
    """Put an apostrophe before text that a spreadsheet might convert to a number, a date or a truth value."""
    if not text or _SPREADSHEET_FORMULA_PATTERN.match(text):  # escape_formulas adds the apostrophe
        return text
    words = _WORD_PATTERN.findall(text.casefold())
    return f"'{text}" if all(map(_WORD_OF_VALUE_PATTERN.fullmatch, words)) else text


def _escape_character(character: str) -> str:
    digits = character.encode("utf-16-be", "surrogatepass").hex()
    return "".join(
        rf"\u{digits[start : start + _HEX_DIGITS_PER_CODE_UNIT]}"
        for start in range(0, len(digits), _HEX_DIGITS_PER_CODE_UNIT)
    )
