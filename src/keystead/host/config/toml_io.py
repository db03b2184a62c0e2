"""Reads and writes the TOML configuration of a process. Unknown fields and wrong types are rejected."""

import re
import tomllib
from functools import lru_cache
from math import inf
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.core.text import check_nesting, decode_text, get_character_name
from keystead.errors import FormatError, NotFoundError, OperatorError
from keystead.host.small_files import read_small_file

_BARE_KEY_PATTERN: Final = re.compile(r"[A-Za-z0-9_-]+")
"""Keys that TOML allows without quotes."""


def load[Configuration: msgspec.Struct](path: Path, schema_type: type[Configuration]) -> Configuration:
    """Read a configuration file; raises OperatorError naming the file and the invalid field."""
    try:
        content = read_small_file(path)
    except FileNotFoundError:
        raise NotFoundError(f"there is no configuration file {path}", "check the path after --config") from None
    except IsADirectoryError:
        raise OperatorError(f"cannot read {path}: it is a directory", "name a TOML file; see --help") from None
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}", "check its permissions") from None
    return decode(content, path, schema_type)


class _MonitoringSettings(msgspec.Struct, frozen=True):
    """The one field that the configuration files of all services share."""

    monitoring: str | None = None


def read_monitoring_address(config: Path) -> str | None:
    """Return the monitoring address in a service's configuration, if any; raises OperatorError."""
    return load(config, _MonitoringSettings).monitoring


def decode[Configuration: msgspec.Struct](
    encoded: bytes, path: Path, schema_type: type[Configuration]
) -> Configuration:
    """Parse the content of a configuration file; raises OperatorError like ``load``."""
    try:
        content = parse_toml(encoded)
    except (FormatError, tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise OperatorError(f"{path} is not TOML: {error}", "correct the file and start again") from None
    try:
        return msgspec.convert(content, type=schema_type)
    except msgspec.ValidationError as error:
        raise OperatorError(f"{path}: {error}", "see docs/reference/configuration.md for the fields") from None


def read_fields(configuration: msgspec.Struct) -> dict[str, Any]:
    """Return the fields of a configuration and of its first region. ``regions`` has only the further ones."""
    fields: dict[str, Any] = msgspec.to_builtins(configuration)
    return fields | fields["regions"].pop(0) if fields.get("regions") else fields


def replace_fields[Configuration: msgspec.Struct](
    configuration: Configuration, changes: dict[str, Any]
) -> Configuration:
    """Change some of the values that ``read_fields`` returns; raises OperatorError if the schema rejects one."""
    fields = read_fields(configuration) | changes
    if regions := getattr(configuration, "regions", None):
        first_region = {name: fields.pop(name) for name in regions[0].__struct_fields__}
        fields["regions"] = [first_region, *fields["regions"]]
    try:
        return msgspec.convert(fields, type=type(configuration), strict=False)
    except msgspec.ValidationError as error:
        raise OperatorError(f"a setting is invalid: {error}", "see docs/reference/configuration.md") from None


@lru_cache(maxsize=8)  # services read the same few files every second
def parse_toml(content: bytes) -> dict[str, Any]:
    """Parse TOML in any encoding that ``decode_text`` accepts; raises FormatError or TOMLDecodeError."""
    text = decode_text(content)
    check_nesting(text)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        error.args = (f"{error}{_describe_non_ascii_character_at_error(error)}",)
        raise


def _describe_non_ascii_character_at_error(error: tomllib.TOMLDecodeError) -> str:
    """Return the name of the character at the position of the error, if it is not ASCII."""
    character = error.doc[error.pos : error.pos + 1]
    return "" if character.isascii() else f": {get_character_name(character)}"


def dump(configuration: msgspec.Struct) -> str:
    """Serialize a configuration as TOML, omitting fields that have their default value."""
    lines, tables = [], []
    for name, value in select_non_default_fields(configuration).items():
        if isinstance(value, dict) and value:
            tables.append(f"\n[{name}]\n{format_fields(value)}")
        elif isinstance(value, list) and value and isinstance(value[0], msgspec.Struct):
            tables.extend(f"\n[[{name}]]\n{format_fields(select_non_default_fields(table))}" for table in value)
        else:
            lines.append(format_fields({name: value}))
    return "".join(lines + tables)


def select_non_default_fields(configuration: msgspec.Struct) -> dict[str, object]:
    """Return the required fields of a configuration, and those that differ from their defaults."""
    fields = {}
    for field in msgspec.structs.fields(configuration):
        value = getattr(configuration, field.name)
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        if field.required or value != default:
            fields[field.name] = value
    return fields


def format_fields(values: dict[str, object]) -> str:
    """Return one line of TOML for each field."""
    return "".join(
        f"{name if _BARE_KEY_PATTERN.fullmatch(name) else _format_value(name)} = {_format_value(value)}\n"
        for name, value in values.items()
    )


def _format_value(value: object) -> str:
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_format_value(name)} = {_format_value(item)}' for name, item in value.items())}}}"
    if isinstance(value, list):
        return f"[{', '.join(_format_value(item) for item in value)}]"
    if value == inf:
        return "inf"
    # JSON strings, numbers and booleans are valid TOML, except for one control character that JSON does not escape.
    return msgspec.json.encode(value).decode().replace("\x7f", "\\u007f")
