"""Decides what a change of a production host's settings means: whether it may happen, and what it interrupts."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from keystead.errors import ForbiddenError
from keystead.host import service_names as names
from keystead.host.advice import format_command
from keystead.host.config.production import ProductionSettings, build_configurations
from keystead.host.config.settings_file import Change, list_changes
from keystead.host.config.toml_io import read_fields

SERVERS: Final = (names.FRONT_END_SERVICE, names.STORAGE_SERVICE, names.IDENTITY_SERVICE, names.KMIP_SERVICE)
"""The services that clients connect to."""
_RELOADED_FIELDS: Final = frozenset(
    {
        *("modules", "remote_modules", "events", "remote_events", "remote_authentication", "front_ends", "clocks"),
        *("offers", "peers", "address", "processes"),
    }
)
"""A running service follows these by itself."""
_FIXED_FIELDS: Final = ("region", "domain", "root_slot", "domain_keys")
_USED_BY_CLIENTS: Final = (*SERVERS, names.KEY_STORE_SERVICE, names.EVENT_READER_SERVICE, names.JWKS_FETCHER_SERVICE)
_ALL_ADDRESSES: Final = frozenset({"0.0.0.0", "::"})  # noqa: S104 - only compared


class SettingsPlan(msgspec.Struct, frozen=True):
    """The settings of a host before and after a change, each with the configurations of its services."""

    applied: ProductionSettings
    desired: ProductionSettings
    before: Mapping[str, Any]
    after: Mapping[str, Any]
    touched: frozenset[str]
    """The settings that change, and those that an option repeats. The files that they name are read again."""
    outdated: frozenset[str]
    """The services that run with other files than they should."""

    @property
    def changes(self) -> list[Change]:
        """The settings that differ."""
        return list_changes(self.applied, self.desired)

    @property
    def added(self) -> list[str]:
        """The services that are turned on."""
        return [name for name in self.after if name not in self.before]

    @property
    def removed(self) -> list[str]:
        """The services that are turned off."""
        return [name for name in self.before if name not in self.after]

    @property
    def restarted(self) -> list[str]:
        """The services to restart, in order. Modules come last, so that another failure spares them."""
        return sorted(self.outdated, key=lambda name: (names.is_security_module_name(name), name))

    def names_certificate_anew(self, service: str) -> bool:
        """Return whether a server's certificate file changes, or an option has named it again."""
        setting = {names.FRONT_END_SERVICE: "tls_cert", names.IDENTITY_SERVICE: "identity_tls_cert"}.get(service)
        return setting in self.touched or self.is_field_changed(service, "tls_cert", "tls_key")

    def is_field_changed(self, service: str, *fields: str) -> bool:
        """Return whether a service is new, or gets another value in one of these fields."""
        old, new = self.before.get(service), self.after[service]
        return old is None or any(getattr(old, field, None) != getattr(new, field, None) for field in fields)


def plan_change(
    applied: ProductionSettings, desired: ProductionSettings, written: Mapping[str, Any], repeated: frozenset[str]
) -> SettingsPlan:
    """Return the plan; raises OperatorError for what cannot change.

    ``written`` has the configurations on the disk, which an interrupted change has left ahead of ``applied``.
    """
    _require_same_identity(applied, desired)
    before, after = dict(written) | build_configurations(applied), build_configurations(desired)
    outdated = set()
    for name in after.keys() & before.keys():
        new = read_fields(after[name])
        for old in map(read_fields, (before[name], written.get(name, before[name]))):
            differing = {field for field in new if old[field] != new[field]}
            if fixed := ", ".join(field for field in _FIXED_FIELDS if field in differing):
                raise ForbiddenError(f"{fixed} of the {name} service cannot change", "take that edit back")
            if differing - _RELOADED_FIELDS:
                outdated.add(name)
    touched = repeated | {change.path[0] for change in list_changes(applied, desired)}
    return SettingsPlan(applied, desired, before, after, touched, frozenset(outdated))


def _require_same_identity(applied: ProductionSettings, desired: ProductionSettings) -> None:
    for change in list_changes(applied, desired):
        is_move = change.name == "database" and (
            None in (change.old, change.new) or applied.has_own_database or desired.has_own_database
        )
        if change.name in {"region", "account_id", "name"} or is_move:
            advice = "take that edit back"
            if change.name in {"name", "database"} and applied.database is None:
                advice += f"; to move the keys to PostgreSQL, see: {format_command('host', 'grow', '--help')}"
            raise ForbiddenError(f"nothing was changed, because this cannot change: {change.describe()}", advice)


def list_cut_offs(plan: SettingsPlan) -> Iterator[str]:
    """Describe each part of a change after which clients may fail."""
    yield from (f"the {name} service stops" for name in plan.removed if name in _USED_BY_CLIENTS)
    for name in SERVERS:
        if name in plan.before and name in plan.after:
            yield from (f"the {name} service {what}" for what in _compare_server(plan.before[name], plan.after[name]))


def _compare_server(old: Any, new: Any) -> Iterator[str]:  # noqa: ANN401 - of any server
    if old.port != new.port:
        yield f"leaves port {old.port}"
    if old.host != new.host and new.host not in _ALL_ADDRESSES:
        yield f"no longer listens on {old.host}"
    if (old.tls_cert is None) != (new.tls_cert is None):
        yield "requires TLS" if new.tls_cert else "no longer speaks TLS"
    if set(old.trusted_proxies) != set(new.trusted_proxies):
        yield "expects the PROXY protocol from other addresses"
    old_names, new_names = set(getattr(old, "names", ())), set(getattr(new, "names", ()))
    if new_names and not (old_names and old_names <= new_names):
        yield f"accepts only the names {', '.join(sorted(new_names))}"
