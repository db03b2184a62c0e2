"""The part of ``keystead.toml`` that may travel to another host, as values that JSON can hold (ADR 0110).

Writer and reader both filter the values, so only the reader's tables decide what a backup or an invitation can set.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from keystead.errors import UsageError
from keystead.host import service_names as names
from keystead.host.config.confidential import replace_webhooks
from keystead.host.config.host_settings import SHARED_SETTINGS, HostSettings
from keystead.host.config.settings_file import convert_settings, list_changes
from keystead.host.config.shared_fields import RESTORED_FIELDS, SHARED_FIELDS
from keystead.primitives.digest import sha256

SettingPath: TypeAlias = tuple[str, ...]
_OF_ONE_HOST: Final = frozenset(
    {
        *("region", "account_id", "name", "address", "database", "database_password"),
        *("cores", "strict", "disk_encryption", "operator_keys"),
    }
)
"""Nobody expects these on another host, so they are not even named."""
_FURTHER_LISTENERS: Final = (names.STORAGE_SERVICE, names.IDENTITY_SERVICE, names.KMIP_SERVICE)
"""Their own address travels, because they must not follow the front end to a wider network."""


class Selection(NamedTuple):
    """Settings, divided."""

    shared: dict[SettingPath, Any]
    others: list[SettingPath]


def list_choices(settings: HostSettings) -> dict[SettingPath, Any]:
    """Return the values that differ from the defaults, except for those that apply only to this host."""
    changes = list_changes(HostSettings(), settings)
    return {change.path: change.new for change in changes if change.path[0] not in _OF_ONE_HOST}


def compute_digest(settings: HostSettings) -> str:
    """Return a value that changes whenever a backup would get other settings."""
    return sha256(msgspec.json.encode(nest_values(list_choices(replace_webhooks(settings))), order="sorted")).hex()


def select_shared(values: Mapping[SettingPath, Any], *, is_restored: bool = True) -> Selection:
    """Return the valid values that a restored host takes, or else those that an added host takes."""
    shared = {
        path: value
        for path, value in values.items()
        if _is_shared(path, is_restored=is_restored) and _is_valid(path, value)
    }
    return Selection(shared, [path for path in values if path not in shared and path[0] not in _OF_ONE_HOST])


def _is_shared(path: SettingPath, *, is_restored: bool) -> bool:
    match path:
        case ("overrides", process, field):
            service = name_service(process)
            is_address = field == "host" and service in _FURTHER_LISTENERS
            restored = RESTORED_FIELDS.get(service, ()) if is_restored else ()
            return is_address or field in (*SHARED_FIELDS.get(service, ()), *restored)
        case ("metrics_port",):
            return is_restored
        case _:
            return ".".join(path) in SHARED_SETTINGS


def _is_valid(path: SettingPath, value: object) -> bool:
    """Whether this version accepts a value. One that it does not is named, and must not stop a recovery."""
    try:
        convert_settings(nest_values({path: value}))
    except UsageError:
        return False
    return True


def name_service(process: str) -> str:
    """Return the service of a key in ``overrides``, such as ``module`` for ``eu-west-1/module-1``."""
    return process.rpartition("/")[2].partition("-")[0]


def nest_values(values: Mapping[SettingPath, Any]) -> dict[str, Any]:
    """Return values as the tables of ``keystead.toml``."""
    nested: dict[str, Any] = {}
    for (*headings, name), value in sorted(values.items(), key=lambda item: item[0]):
        table = nested
        for heading in headings:
            table = table.setdefault(heading, {})
        table[name] = dict(value) if isinstance(value, dict) else value
    return nested


def flatten_values(values: Mapping[str, Any]) -> dict[SettingPath, Any]:
    """Undo ``nest_values``, for tables that nothing has checked."""
    return dict(_iter_values(values, ()))


def _iter_values(table: Mapping[str, Any], heading: SettingPath) -> Iterator[tuple[SettingPath, Any]]:
    for name, value in table.items():
        path = (*heading, name)
        is_table = isinstance(value, dict) and (path in {("kmip",), ("overrides",)} or heading == ("overrides",))
        if not is_table:
            yield path, value
            continue
        if path == ("kmip",):  # the heading alone turns the service on
            yield path, {}
        yield from _iter_values(value, path)


def drop_webhooks(values: Mapping[SettingPath, Any]) -> dict[SettingPath, Any]:
    """Return the values without the URLs of webhooks, which often contain a password."""
    return {path: value for path, value in values.items() if path[-1] != "notify"}
