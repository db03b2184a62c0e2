"""Edits single fields in the text of a configuration file, preserving the operator's comments and layout."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from keystead.errors import OperatorError
from keystead.host.config.toml_io import decode, format_fields

_TABLE_HEADER_PATTERN: Final = re.compile(r"^[ \t]*\[", re.MULTILINE)


def edit_text(text: str, before: msgspec.Struct, after: msgspec.Struct) -> str | None:
    """Edit the TOML text of ``before`` so that it parses as ``after``.

    Returns None for a layout that line edits cannot handle, such as an inline table. The result is parsed again to
    detect this, so it is never wrong.
    """
    for header, name, value in _list_changes(before, after):
        text = _set_field(text, header, name, value)
    try:
        return text if decode(text.encode(), Path(), type(after)) == after else None
    except OperatorError:
        return None


def _list_changes(before: msgspec.Struct, after: msgspec.Struct, header: str = "") -> Iterator[tuple[str, str, object]]:
    """Yield the table header, name and value of each field that differs between ``before`` and ``after``.

    In the list of regions, only the first region is compared, because a production host serves only one.
    """
    for name in after.__struct_fields__:
        old, new = getattr(before, name), getattr(after, name)
        if old == new:
            continue
        if isinstance(new, dict):
            yield from ((f"[{name}]", key, value) for key, value in new.items() if old.get(key) != value)
        elif old and new and isinstance(new, list) and isinstance(new[0], msgspec.Struct):
            yield from _list_changes(old[0], new[0], f"[[{name}]]")
        else:
            yield header, name, new


def _set_field(text: str, header: str, name: str, value: object) -> str:
    """Replace the line of a field in a table, or add one after the table's last field."""
    text = text if text.endswith("\n") else f"{text}\n"
    start = 0
    if header:
        header_match = re.search(rf"^[ \t]*{re.escape(header)}.*\n", text, re.MULTILINE)
        if header_match is None:
            return f"{text}\n{header}\n{format_fields({name: value})}"
        start = header_match.end()
    following = _TABLE_HEADER_PATTERN.search(text, start)
    end = len(text) if following is None else following.start()
    lines = text[start:end].splitlines(keepends=True)
    existing = [index for index, line in enumerate(lines) if re.match(rf"[ \t]*{re.escape(name)}[ \t]*=", line)]
    if existing:
        lines[existing[0]] = format_fields({name: value})
    else:
        fields = [index for index, line in enumerate(lines) if line.strip() and not line.lstrip().startswith("#")]
        lines.insert(max(fields, default=-1) + 1, format_fields({name: value}))
    return text[:start] + "".join(lines) + text[end:]
