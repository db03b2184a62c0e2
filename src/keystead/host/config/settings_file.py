"""Reads ``keystead.toml``, compares settings, and edits the file with its comments intact."""

import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from keystead.core.text import decode_text
from keystead.errors import FormatError, NotFoundError, OperatorError, UsageError
from keystead.host.config import request_quotas
from keystead.host.config.host_settings import HostSettings, TlsServerSettings
from keystead.host.config.overrides import check_overrides, require_known_name
from keystead.host.config.toml_io import format_fields, parse_toml
from keystead.host.small_files import read_small_file
from keystead.host.system import HostDisk

SETTINGS_FILE: Final = "keystead.toml"
"""In the configuration directory of a production host, and in the data directory of ``keystead up``.

Only its owner can read it, because an operator may write the URL of a webhook into it.
"""
_TEMPLATE: Final = Path(__file__).with_name("settings_template.toml")
_URL_WITH_PASSWORD: Final = re.compile(r"://[^/@]*:[^/@]*@|[?&](ssl)?password=")
_DATABASE_URL: Final = re.compile(r"postgres(?:ql)?://.*")


class Change(NamedTuple):
    """A setting that differs, with its values as TOML has them. None stands for a setting that is not there."""

    path: tuple[str, ...]
    old: Any
    new: Any

    @property
    def name(self) -> str:
        """The name of the setting, such as ``port`` or ``overrides.module.cache_mib``."""
        return ".".join(self.path)

    def describe(self) -> str:
        """Return one line for an operator."""
        return f"{self.name}: {format_value(self.path, self.old)} -> {format_value(self.path, self.new)}"


def read_settings_file(file: Path) -> HostSettings:
    """Return the settings in a file; raises OperatorError that names the file and the invalid setting."""
    return parse_settings(read_content(file), file)


def read_content(file: Path) -> bytes:
    """Return the content of a settings file; raises OperatorError."""
    try:
        return read_small_file(file)
    except FileNotFoundError:
        raise NotFoundError(f"there is no settings file {file}", "check the path, or restore the file") from None
    except PermissionError:
        raise OperatorError(f"only its owner may read {file}", "run the command as that user, or as root") from None
    except OSError as error:
        raise OperatorError(f"cannot read {file}: {error.strerror}", "check the file and its permissions") from None


def parse_settings(content: bytes, file: Path) -> HostSettings:
    """Check and return the settings in the content of a file; raises UsageError."""
    try:
        values = parse_toml(content)
    except (FormatError, tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise UsageError(f"{file} is not TOML: {error}", "correct the file") from None
    try:
        return convert_settings(values)
    except UsageError as error:
        raise UsageError(f"{file}: {error.problem}", error.next_step) from None


def convert_settings(values: Mapping[str, Any]) -> HostSettings:
    """Check and return the settings that TOML, Compose or the chart have given; raises UsageError."""
    for name in values:
        require_known_name(name, HostSettings.__struct_fields__, f"there is no setting {name}")
    kmip_fields = {*TlsServerSettings.__struct_fields__} - {"listener"}
    for name in values["kmip"] if isinstance(values.get("kmip"), dict) else ():
        require_known_name(name, kmip_fields, f"[kmip] has no setting {name}; other settings belong above it")
    try:
        settings = msgspec.convert(spell_infinity(values), HostSettings, dec_hook=decode_path)
    except msgspec.ValidationError as error:
        raise UsageError(str(error).replace("`$.", "`"), "see docs/reference/configuration.md") from None
    check_overrides(settings)
    request_quotas.parse_options(settings.request_quotas)
    _check_tls_settings("", settings.tls_cert, settings.tls_key, settings.tls_names)
    _check_tls_settings("identity_", settings.identity_tls_cert, settings.identity_tls_key, ())
    if settings.kmip:
        _check_tls_settings("kmip.", settings.kmip.tls_cert, settings.kmip.tls_key, settings.kmip.tls_names)
    _check_database_urls(settings)
    if not settings.host.strip():
        raise UsageError("host is empty", "give an address of this host, or 0.0.0.0 for all of them")
    return settings


def _check_database_urls(settings: HostSettings) -> None:
    if settings.database is not None and _URL_WITH_PASSWORD.search(settings.database):
        raise UsageError("the URL in database has a password", "put it into a file, and name that in database_password")
    for path, value in flatten_settings(settings).items():
        if has_database_password(str(value)):
            raise UsageError(f"the URL in {'.'.join(path)} has a password", "name a file with it as the URL's passfile")


def has_database_password(text: str) -> bool:
    """Whether a text has the URL of a database with a password in it."""
    return any(map(_URL_WITH_PASSWORD.search, _DATABASE_URL.findall(text)))


def spell_infinity(value: Any) -> Any:  # noqa: ANN401 - of any field
    """Return a value that JSON can hold, which has no number for a quota without a limit."""
    if isinstance(value, Mapping):
        return {key: spell_infinity(item) for key, item in value.items()}
    return "inf" if value == float("inf") else value


def decode_path(_kind: type, value: object) -> Path:
    """Convert a string for msgspec, which has no type for paths."""
    if not isinstance(value, str) or not value or "\0" in value:
        raise TypeError("Expected a path")
    return Path(value)


def _check_tls_settings(prefix: str, certificate: Path | None, key: Path | None, names: tuple[str, ...]) -> None:
    if (certificate is None) != (key is None):
        raise UsageError("TLS needs a certificate and its key", f"set both {prefix}tls_cert and {prefix}tls_key")
    if certificate is not None and names:
        raise UsageError(
            f"{prefix}tls_cert and {prefix}tls_names cannot be combined",
            f"remove {prefix}tls_names to use your own certificate",
        )


def flatten_settings(settings: HostSettings) -> dict[tuple[str, ...], Any]:
    """Return each setting that has a value, as TOML has it, by its path. A subclass's own fields are left out."""
    return _flatten(msgspec.to_builtins(settings.to_settings_dict(), enc_hook=str))


def _flatten(values: Mapping[str, Any]) -> dict[tuple[str, ...], Any]:
    flat: dict[tuple[str, ...], Any] = {}
    for name, value in values.items():
        if name == "overrides":
            flat |= {(name, key, field): item for key, table in value.items() for field, item in table.items()}
        elif isinstance(value, dict):
            flat[name,] = {}  # the heading alone turns the service on
            flat |= {(name, field): item for field, item in value.items() if item != () and field != "listener"}
        else:
            flat[name,] = value
    return {path: [*value] if isinstance(value, tuple) else value for path, value in flat.items() if value is not None}


def list_changes(before: HostSettings, after: HostSettings) -> list[Change]:
    """Return the settings that differ."""
    old, new = flatten_settings(before), flatten_settings(after)
    return [Change(path, old.get(path), new.get(path)) for path in new | old if old.get(path) != new.get(path)]


def format_value(path: tuple[str, ...], value: object) -> str:
    """Return the value of a setting for an operator, unless it may contain a password."""
    if value is None:
        return "not set"
    if value == {}:
        return "on"
    return "(hidden)" if _may_be_secret(path, value) else format_fields({"_": value}).removeprefix("_ = ").rstrip("\n")


def hide_secret(path: tuple[str, ...], value: object) -> object:
    """Return the value of a setting for JSON output, unless it may contain a password."""
    return "(hidden)" if _may_be_secret(path, value) else value


def _may_be_secret(path: tuple[str, ...], value: object) -> bool:
    """The URL of a webhook often contains its password, in any place."""
    return bool(value) and (path[-1] == "notify" or _URL_WITH_PASSWORD.search(str(value)) is not None)


def edit_text(text: str | None, after: HostSettings) -> str:
    """Return the valid text of a settings file with the lines changed that differ; None stands for a new file."""
    text = _TEMPLATE.read_text() if text is None else text.replace("\r\n", "\n")
    for change in list_changes(convert_settings(tomllib.loads(text)), after):
        text = _edit_line(text, change)
    return text


def _edit_line(text: str, change: Change) -> str:
    import tomlkit  # noqa: PLC0415 - no service edits the file

    *heading, name = change.path
    document = tomlkit.parse(text)
    table: Any = document
    if change.new == {} and not heading:
        return f"{text}\n[{name}]\n"
    for key in heading:
        table = table.get(key) if table is not None else None
    line = "" if change.new is None else format_fields({name: change.new})
    if table is None:
        keys = (tomlkit.key(key).as_string() for key in heading)
        return f"{text}\n[{'.'.join(keys)}]\n{line}" if line else text
    if not line:
        table.pop(name, None)
    elif heading or name in table:
        table[name] = tomlkit.value(line.partition(" = ")[2].rstrip())
    else:
        return _insert_setting(text, name, line)
    return tomlkit.dumps(document)


def _insert_setting(text: str, name: str, line: str) -> str:
    """Put a new setting where the file explains it, in place of the example, or else at the beginning."""
    heading = re.search(r"^[# \t]*\[", text, re.MULTILINE)
    example = re.search(rf"^#{name} = .*\n", text[: heading.start() if heading else None], re.MULTILINE)
    return text[: example.start()] + line + text[example.end() :] if example else line + text


def plan_edit(file: Path, settings: HostSettings) -> str | None:
    """Return the text with which a file has these settings; None if it has them already. Raises OperatorError."""
    content = HostDisk(file.parent).read(file.name)
    if content is not None and not list_changes(parse_settings(content, file), settings):
        return None
    text = edit_text(None if content is None else decode_text(content), settings)
    if unwritten := list_changes(parse_settings(text.encode(), file), settings):
        lines = "; ".join(change.describe() for change in unwritten)
        raise OperatorError(f"cannot edit {file}, because of its layout", f"make this change yourself: {lines}")
    return text


def write_settings_file(file: Path, settings: HostSettings) -> bool:
    """Create a settings file, or change its lines that differ. Return whether it changed; raises OperatorError."""
    if (text := plan_edit(file, settings)) is not None:
        HostDisk(file.parent).write(file.name, text.encode())
    return text is not None


def list_named(file: Path) -> set[tuple[str, ...]]:
    """Return the path of each setting that a valid file names, even with its default value."""
    return set(_flatten(parse_toml(read_content(file))))
