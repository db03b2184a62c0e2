"""Computes how the configuration of a single host changes when it gets a shared database and a link.

The result equals that of ``keystead init`` with the same database, name and address, plus the operator's edits.
"""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from keystead.errors import ForbiddenError
from keystead.host import service_names
from keystead.host.config import production


def configure_grown_host(current: Mapping[str, Any], settings: production.ProductionSettings) -> dict[str, Any]:
    """Return the configurations that change or are new, by service name.

    Raises ForbiddenError if a service uses another database than the host's SQLite file.
    """
    grown = {name: _share_database(name, configuration, settings) for name, configuration in current.items()}
    grown[service_names.COORDINATOR_SERVICE] = replace(grown[service_names.COORDINATOR_SERVICE], name=settings.name)

    generated: dict[str, Any] = production.build_configurations(settings)
    new_link = generated[service_names.HOST_LINK_SERVICE]
    link = grown.get(service_names.HOST_LINK_SERVICE, new_link)
    offers = new_link.offers | link.offers
    grown[service_names.HOST_LINK_SERVICE] = replace(link, address=settings.address, offers=offers)
    if metrics := grown.get(service_names.METRICS_SERVICE):
        processes = generated[service_names.METRICS_SERVICE].processes | metrics.processes
        grown[service_names.METRICS_SERVICE] = replace(metrics, processes=processes)
    return {name: configuration for name, configuration in grown.items() if configuration != current.get(name)}


def _share_database(service: str, configuration: Any, settings: production.ProductionSettings) -> Any:  # noqa: ANN401 - of any service
    """Return a configuration, or one of its regions, with the new database and the list of other hosts."""
    changes: dict[str, Any] = {}
    for field, expected in (("repository", str(production.SQLITE_FILE)), ("register", "")):
        if not hasattr(configuration, field):
            continue
        if getattr(configuration, field) != expected:
            raise ForbiddenError(
                f"{field} in {service}.toml names another database than {production.SQLITE_FILE}",
                f'only that file can be converted; move the data there, and set {field} = "{expected}"',
            )
        changes[field] = settings.locate_repository(service)
    if getattr(configuration, "hosts", None) == "":
        changes["hosts"] = str(production.HOSTS_FILE)
    if hasattr(configuration, "regions"):
        changes["regions"] = [
            _share_database(service, region, settings) if region.domain == settings.domain else region
            for region in configuration.regions
        ]
    return replace(configuration, **changes)
