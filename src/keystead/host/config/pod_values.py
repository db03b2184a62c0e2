"""Turns the chart's values into the settings of one pod, and generates its configuration from them.

The *initial* files, which ``keystead init`` wrote and nothing updates, become overrides below those of the values.
Fields that say where other services are come from the values at every start, so that an installation of any age
can change its pods and services.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.errors import NotFoundError, UsageError
from keystead.host import service_names
from keystead.host.config import pods, production, schema, toml_io
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.overrides import apply_overrides
from keystead.host.data_directory import INSTALLATION_FILE, Installation
from keystead.host.listener import ALL_ADDRESSES

MAIN_CONFIGURATION_NAME: Final = "role"
"""All pods of a workload have the same command line, so each finds its service's configuration under this name."""
_DERIVED_FIELDS: Final = frozenset(
    {
        *("directory", "listen", "pin", "keeper", "monitoring", "signing_key"),
        *("modules", "others", "authentication", "remote_authentication", "offers", "peers"),
        *("audit_listen", "archiver", "destinations", "events", "remote_events", "fetcher", "hosts"),
    }
)
_DATABASE_FIELDS: Final = frozenset({"repository", "register"})
_CONFIG_ADVICE: Final = "correct the value config of this service; docs/reference/configuration.md lists the fields"


class FetcherValues(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The chart's values for the fetcher."""

    hosts: tuple[str, ...] = ()
    authority: str = ""
    authority_files: tuple[str, ...] = ()
    token_files: dict[str, str] = {}


class PodValues(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The chart's values that concern a pod, as ``templates/_values.tpl`` passes them."""

    modules: int = 2
    authentication_replicas: int = 2
    database_url: str = ""
    """Empty for the initial one."""
    archives: tuple[str, ...] | None = None
    """None without an archiver, and empty for the initial destinations."""
    events: bool = False
    fetcher: FetcherValues | None = None
    metrics: bool = False
    backups: bool = False
    trusted_proxies: tuple[str, ...] = ()
    config: dict[str, dict[str, Any]] = {}
    """Fields that the operator sets, by the name of the configuration file."""


def configure_pod(service: str, values: PodValues, initial: Mapping[str, bytes]) -> dict[str, msgspec.Struct]:
    """Return the files of the pod of ``service``, by their names without ``.toml``; raises OperatorError."""
    settings = _choose_settings(service, values, initial)
    derived = pods.build_configurations(settings, pods.AUTHENTICATION_SERVICES[: values.authentication_replicas])
    sources = {MAIN_CONFIGURATION_NAME: service, service_names.HOST_LINK_SERVICE: f"{service}.link"}
    sources |= {name: name for name in _list_sidecars(service) if name in derived}
    files: dict[str, Any] = {}
    for name, source in sources.items():
        fields = _choose_overrides(source, type(derived[source]), values, values.config.get(name, {}), initial)
        try:
            files[name] = apply_overrides(source, derived[source], replace(settings, overrides={source: fields}))
        except UsageError as error:
            problem = error.problem.removeprefix(f"in [overrides.{source}], ")
            raise UsageError(f"in the configuration of {source}, {problem}", _CONFIG_ADVICE) from None

    monitored = {name: configuration.monitoring for name, configuration in files.items()}
    if values.metrics:
        address = production.format_monitoring_address(service_names.METRICS_SERVICE)
        files[service_names.METRICS_SERVICE] = schema.MetricsConfiguration(
            host=ALL_ADDRESSES,
            port=production.METRICS_PORT,
            processes={service if name == MAIN_CONFIGURATION_NAME else name: monitored[name] for name in monitored},
            monitoring=address,
            group_may_connect=True,
        )
        monitored[service_names.METRICS_SERVICE] = address
    files[service_names.HOST_LINK_SERVICE] = replace(
        files[service_names.HOST_LINK_SERVICE],
        probe_port=pods.PROBE_PORT,
        probed=monitored,
        contacts=str(pods.CONTACTS_DIRECTORY) if service == service_names.COORDINATOR_SERVICE else "",
    )

    # Operators' commands take the database from here, and can use only the credentials of their own pod.
    installation = _decode(initial, INSTALLATION_FILE.stem, Installation)
    files[INSTALLATION_FILE.stem] = replace(installation, repository=find_database_url(files[MAIN_CONFIGURATION_NAME]))
    files[Path(service_names.MODULE_LIST_FILE).stem] = service_names.SecurityModuleNames([*settings.modules])
    return files


def find_database_url(configuration: msgspec.Struct) -> str | None:
    """Return the URL with which a service opens the database; None if it uses none."""
    match configuration:
        case schema.CoordinatorConfiguration():
            return configuration.repository
        case schema.AuthenticationConfiguration():
            return configuration.register
        case schema.CryptographyConfiguration() | schema.KmipConfiguration():
            return configuration.regions[0].repository
        case _:
            return None


def _list_sidecars(service: str) -> tuple[str, ...]:
    if service_names.is_security_module_name(service):
        return (service_names.AUDIT_ARCHIVER_SERVICE, service_names.EVENT_READER_SERVICE)
    if service in pods.AUTHENTICATION_SERVICES:
        return (service_names.AUDIT_ARCHIVER_SERVICE, service_names.JWKS_FETCHER_SERVICE)
    return ()


def _choose_settings(service: str, values: PodValues, initial: Mapping[str, bytes]) -> production.ProductionSettings:
    front_end = _decode(initial, service_names.FRONT_END_SERVICE, schema.CryptographyConfiguration)
    region = front_end.regions[0]
    initial_url = region.repository.replace(
        f"={production.STATE_DIRECTORY / service_names.FRONT_END_SERVICE}/",
        f"={production.STATE_DIRECTORY / pods.get_canonical_service_name(service)}/",
    )
    added_quotas = {} if _find_initial_file(service, initial) else front_end.request_quotas
    return production.ProductionSettings(
        domain=region.domain,
        region=region.region,
        modules=dict.fromkeys(service_names.list_initial_modules(values.modules), False),
        database=values.database_url or initial_url,
        has_database_credentials=bool(values.database_url),  # the initial URL names its password file already
        most_keys=front_end.most_keys,
        request_quotas=tuple(f"{name}={rate}" for name, rate in added_quotas.items()),
        trusted_proxies=values.trusted_proxies,
        audit_archives=_choose_archives(values.archives, initial),
        events=values.events,
        issuer_hosts=_choose_issuer_hosts(values.fetcher, initial),
        # No other pod depends on these two.
        identity=True,
        kmip=TlsServerSettings(port=schema.KMIP_PORT),
    )


def _choose_archives(archives: tuple[str, ...] | None, initial: Mapping[str, bytes]) -> tuple[str, ...]:
    if archives is None:
        return ()
    if archives:
        return archives
    if f"{service_names.AUDIT_ARCHIVER_SERVICE}.toml" not in initial:
        raise UsageError("the archiver has no destination", "set archiver.destinations, or archiver.enabled=false")
    return tuple(_decode(initial, service_names.AUDIT_ARCHIVER_SERVICE, schema.AuditConfiguration).destinations)


def _choose_issuer_hosts(fetcher: FetcherValues | None, initial: Mapping[str, bytes]) -> tuple[str, ...]:
    if fetcher is None:
        return ()
    hosts = fetcher.hosts
    if not hosts and f"{service_names.JWKS_FETCHER_SERVICE}.toml" in initial:
        hosts = tuple(_decode(initial, service_names.JWKS_FETCHER_SERVICE, schema.IssuerKeyFetcherConfiguration).hosts)
    if not hosts and not fetcher.token_files:
        raise UsageError("the fetcher has no host to contact", "set fetcher.hosts, or fetcher.enabled=false")
    return tuple(dict.fromkeys((*hosts, *fetcher.token_files)))


def _find_initial_file(name: str, initial: Mapping[str, bytes]) -> str | None:
    """Return the name of a configuration's initial file. An added pod takes that of its workload's first pod."""
    first = pods.get_canonical_service_name(name)
    if service_names.is_security_module_name(name):
        first = service_names.DEFAULT_MODULE_NAMES[0]
    return next((source for source in (name, first) if f"{source}.toml" in initial), None)


def _choose_overrides(
    source: str, kind: type[msgspec.Struct], values: PodValues, chosen: Mapping[str, Any], initial: Mapping[str, bytes]
) -> dict[str, Any]:
    """Return the fields of the initial file that no value replaces, and on top those that the operator has chosen."""
    if reserved := chosen.keys() & {*_DERIVED_FIELDS, *_DATABASE_FIELDS, "regions", "domain"}:
        raise UsageError(f"the chart itself sets {', '.join(sorted(reserved))} for {source}", _CONFIG_ADVICE)
    replaced = _DERIVED_FIELDS | (_DATABASE_FIELDS if values.database_url else set())
    replaced |= {"trusted_proxies"} if values.trusted_proxies else set()
    replaced |= {"name"} if kind is ModuleConfiguration else set()
    file = _find_initial_file(source, initial)
    fields = {} if file is None else toml_io.read_fields(_decode(initial, file, kind))
    fields = {name: value for name, value in fields.items() if name not in replaced}
    if kind is schema.AuditConfiguration:
        fields |= {"signing_key": str(pods.ARCHIVER_KEY_FILE), "group_may_connect": True}
    if kind is schema.IssuerKeyFetcherConfiguration and values.fetcher:
        fields["bearer_token_files"] = fields.get("bearer_token_files", {}) | values.fetcher.token_files
    if isinstance(quotas := chosen.get("request_quotas"), dict):  # raising one quota must not reset the others
        return {**fields, **chosen, "request_quotas": fields.get("request_quotas", {}) | quotas}
    return {**fields, **chosen}


def _decode[Configuration: msgspec.Struct](
    initial: Mapping[str, bytes], name: str, kind: type[Configuration]
) -> Configuration:
    file = f"{name}.toml"
    if file not in initial:
        raise NotFoundError(
            f"the ConfigMap keystead-configuration has no {file}", "apply all objects that the installation began with"
        )
    return toml_io.decode(initial[file], Path(file), kind)
