"""Applies the overrides of ``keystead.toml`` to the generated configuration of a service."""

from collections.abc import Collection, Iterable
from difflib import get_close_matches
from typing import Any, Final

import msgspec

from keystead.errors import OperatorError, UsageError
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.schema import ServedRegionConfiguration
from keystead.host.config.service_table import SERVICES
from keystead.host.config.toml_io import read_fields, replace_fields

_SETTING_BY_PLACE: Final = {"destinations": "audit_archives", "object_store": "object_store"}
"""The fields that name where a host writes. Only their settings are checked, and held back in a rehearsal."""


def apply_overrides[Configuration: msgspec.Struct](
    name: str, configuration: Configuration, settings: HostSettings
) -> Configuration:
    """Return a configuration with the overrides for a process, such as ``module-1`` or ``eu-west-1/module-1``.

    The most specific name wins. A table, such as ``request_quotas``, changes entry by entry, and ``modules`` only
    adds to the host's own. Raises UsageError.
    """
    for key in _list_keys(name):
        if chosen := settings.overrides.get(key):
            current = read_fields(configuration)
            changes = {field: _merge(field, current.get(field), value) for field, value in chosen.items()}
            try:
                configuration = replace_fields(configuration, changes)
            except OperatorError as error:
                raise UsageError(f"in [overrides.{key}], {error.problem}", error.next_step) from None
    return configuration


def _list_keys(name: str) -> Iterable[str]:
    """Return the keys that name a process, with the most specific last."""
    process = name.rpartition("/")[2]
    return dict.fromkeys((process.partition("-")[0], process, name))


def _merge(field: str, generated: Any, chosen: Any) -> Any:  # noqa: ANN401 - of any field
    if field == "modules" and isinstance(generated, list) and isinstance(chosen, list):
        return [*generated, *(address for address in chosen if address not in generated)]
    return generated | chosen if isinstance(generated, dict) and isinstance(chosen, dict) else chosen


def check_overrides(settings: HostSettings) -> None:
    """Raise UsageError for an unknown service or field, also if that service is turned off."""
    for key, chosen in settings.overrides.items():
        kind = key.rpartition("/")[2].partition("-")[0]
        require_known_name(kind, SERVICES, f"[overrides.{key}] names no service")
        fields = SERVICES[kind].schema.__struct_fields__
        if "regions" in fields:  # the fields of the first region count as those of the service
            fields += ServedRegionConfiguration.__struct_fields__
        for field in chosen:
            require_known_name(field, fields, f"[overrides.{key}] has no field {field}")
            if field == "notify" and not _is_list_of_text(chosen[field]):
                raise UsageError(f"in [overrides.{key}], notify is not a list of URLs", 'write notify = ["URL"]')
            if setting := _SETTING_BY_PLACE.get(field):
                raise UsageError(f"[overrides.{key}] cannot set {field}", f"set {setting} above the first heading")


def _is_list_of_text(value: object) -> bool:
    return isinstance(value, list | tuple) and all(isinstance(item, str) for item in value)


def require_known_processes(chosen: HostSettings, applied: HostSettings, processes: Collection[str]) -> None:
    """Raise UsageError if a new or changed table names a process that the host does not have.

    An applied table may outlive its process, as after a restore or the removal of a module.
    """
    known = {*SERVICES, *(key for name in processes for key in _list_keys(name))}
    for key, table in chosen.overrides.items():
        if key not in known and table != applied.overrides.get(key):
            raise UsageError(
                f"[overrides.{key}] names no process of this host", f"use one of these: {', '.join(sorted(processes))}"
            )


def require_known_name(name: str, known: Collection[str], problem: str) -> None:
    """Raise UsageError with the most similar name unless a name is known."""
    if name not in known:
        similar = get_close_matches(name, known, n=1)
        raise UsageError(problem, f"did you mean {similar[0]}?" if similar else "see docs/reference/configuration.md")
