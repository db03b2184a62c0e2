"""Reads and writes the TOML configuration of a process. Unknown fields and wrong types are rejected."""

import re
import tomllib
from math import inf
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from keystead.core.text import character_name, decode_text
from keystead.errors import FormatError, NotFoundError, OperatorError

_PLACE: Final = re.compile(r"at line (\d+), column (\d+)")
_BARE: Final = re.compile(r"[A-Za-z0-9_-]+")
"""Keys that TOML allows without quotes."""
Configuration = TypeVar("Configuration", bound=msgspec.Struct)


def load(path: Path, kind: type[Configuration]) -> Configuration:
    """Read a configuration file; raises OperatorError naming the file and the invalid field."""
    try:
        with path.open("rb") as file:
            content = file.read()
    except FileNotFoundError:
        raise NotFoundError(f"there is no configuration file {path}", "check the path after --config") from None
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}", "check its permissions") from None
    return decode(content, path, kind)


def decode(encoded: bytes, path: Path, kind: type[Configuration]) -> Configuration:
    """Parse the content of a configuration file; raises OperatorError like ``load``."""
    try:
        content = _toml(encoded)
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise OperatorError(f"{path} is not TOML: {error}", "correct the file and start again") from None
    try:
        return msgspec.convert(content, type=kind)
    except msgspec.ValidationError as error:
        raise OperatorError(f"{path}: {error}", "see docs/reference/configuration.md for the fields") from None


def _toml(content: bytes) -> dict[str, Any]:
    """Parse TOML in any encoding that ``decode_text`` accepts; raises TOMLDecodeError with the position."""
    try:
        text = decode_text(content)
    except FormatError as error:
        raise tomllib.TOMLDecodeError(str(error)) from None
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise tomllib.TOMLDecodeError(f"{error}{_named(text, error)}") from None


def _named(text: str, error: tomllib.TOMLDecodeError) -> str:
    """Return the name of the character at the position of the error, if it is not ASCII."""
    found = _PLACE.search(str(error))
    if found is None:
        return ""
    line = text.split("\n")[int(found[1]) - 1]
    character = line[int(found[2]) - 1 : int(found[2])]
    return "" if character.isascii() else f": {character_name(character)}"


def dump(configuration: msgspec.Struct) -> str:
    """Serialize a configuration as TOML, omitting fields that have their default value."""
    lines, tables = [], []
    for name, value in _chosen(configuration).items():
        if isinstance(value, dict) and value:
            tables.append(f"\n[{name}]\n{format_fields(value)}")
        elif isinstance(value, list) and value and isinstance(value[0], msgspec.Struct):
            tables.extend(f"\n[[{name}]]\n{format_fields(_chosen(one))}" for one in value)
        else:
            lines.append(format_fields({name: value}))
    return "".join(lines + tables)


def _chosen(configuration: msgspec.Struct) -> dict[str, object]:
    found = {}
    for field in msgspec.structs.fields(configuration):
        value = getattr(configuration, field.name)
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        if field.required or value != default:
            found[field.name] = value
    return found


def format_fields(values: dict[str, object]) -> str:
    """Return one line of TOML for each field."""
    return "".join(
        f"{name if _BARE.fullmatch(name) else _literal(name)} = {_literal(value)}\n" for name, value in values.items()
    )


def _literal(value: object) -> str:
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_literal(name)} = {_literal(item)}' for name, item in value.items())}}}"
    if isinstance(value, list):
        return f"[{', '.join(_literal(item) for item in value)}]"
    if value == inf:
        return "inf"
    # JSON strings, numbers and booleans are valid TOML, except for one control character that JSON does not escape.
    return msgspec.json.encode(value).decode().replace("\x7f", "\\u007f")
