"""The configuration fields that a host takes from another (ADR 0110). Every field that is not listed here is local."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.core.common_metrics import Sample
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.host import service_names as names
from keystead.host.config.applied import read_record
from keystead.host.config.confidential import hide_url
from keystead.host.config.production import ProductionSettings, build_configurations
from keystead.host.config.toml_io import read_fields

_RETENTION: Final = ("audit_keep", "audit_share")
_LISTENER: Final = ("port", "trusted_proxies")
_KEY_SERVER: Final = (*_LISTENER, "request_quotas", "standby_seconds")
SHARED_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    names.SECURITY_MODULE: _RETENTION,
    names.COORDINATOR_SERVICE: ("notify", "notify_after", "rotation_age", "rotation_operations", "rotation_settle"),
    names.AUTHENTICATION_SERVICE: (*_RETENTION, "longest_presigned_url", "request_quotas"),
    names.FRONT_END_SERVICE: (*_KEY_SERVER, "most_keys", "front_ends"),
    names.STORAGE_SERVICE: (*_KEY_SERVER, "object_store", "object_store_region", "domain_name"),
    names.IDENTITY_SERVICE: (*_LISTENER, "names"),
    names.KMIP_SERVICE: (*_KEY_SERVER, "most_keys", "max_objects_per_client", "max_connections_per_client"),
    names.JWKS_FETCHER_SERVICE: ("hosts",),
    names.AUDIT_ARCHIVER_SERVICE: ("destinations", "compress"),
    names.EVENT_READER_SERVICE: ("keep", "share"),
}
"""Restored and added hosts inherit these, and ``keystead status`` compares them."""
RESTORED_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {names.METRICS_SERVICE: ("host", "port")}
"""Only a restored host inherits edits of these."""
_TRUST_FILES: Final = ("trust.pem", "kmip-trust.pem")
_DIGEST_BYTES: Final = 6
"""A sample holds this many exactly. The digests reveal mistakes, and authenticate nothing."""


def select_configurations(current: Mapping[str, Any]) -> dict[str, Any]:
    """Return the configurations that have shared fields. The first module stands for all."""
    by_service = {name.partition("-")[0]: current[name] for name in sorted(current, reverse=True)}
    return {service: by_service[service] for service in SHARED_FIELDS if service in by_service}


def select_shared_fields(service: str, configuration: msgspec.Struct) -> dict[str, Any]:
    """Return the shared fields of a configuration."""
    return {field: value for field, value in encode_fields(configuration).items() if field in SHARED_FIELDS[service]}


def encode_fields(configuration: msgspec.Struct) -> dict[str, Any]:
    """Return the fields of a configuration, as values that JSON can hold."""
    fields = read_fields(configuration)
    if "request_quotas" in fields:  # JSON has no number for inf
        fields["request_quotas"] = {name: str(rate) for name, rate in fields["request_quotas"].items()}
    return fields


def summarize_settings(directory: Path) -> MonitoringReport:
    """Return a digest of each applied setting that hosts share, which needs no privileges."""
    try:
        settings = read_record(directory, ProductionSettings)
        configurations = select_configurations({} if settings is None else build_configurations(settings))
    except OperatorError, OSError:
        configurations = {}
    if not configurations:
        return MonitoringReport("its applied settings cannot be read", ())
    values: dict[tuple[str, str], object] = {}
    for service, configuration in configurations.items():
        for field, value in select_shared_fields(service, configuration).items():
            if field == "notify":  # the link knows only digests, and 0.12 compares the URLs under the field's name
                values[f"{service}.toml", "webhooks"] = [*map(hide_url, value)]
            elif field != "port":  # hosts that share a machine need different ones
                values[f"{service}.toml", field] = value
    for name in _TRUST_FILES:
        with suppress(OSError):
            values[name, "certificates"] = (directory / name).read_bytes().split()
    return MonitoringReport("", tuple(Sample("setting", labels, _hash(value)) for labels, value in values.items()))


def _hash(value: object) -> float:
    from keystead.primitives.digest import sha256  # noqa: PLC0415 - the supervisor must not load the library

    if isinstance(value, list):
        value = sorted(set(value))
    digest = sha256(msgspec.json.encode(value, order="sorted"))
    return float(int.from_bytes(digest[:_DIGEST_BYTES]))


def list_differences(own: MonitoringReport, other: MonitoringReport) -> list[str]:
    """Describe how the summary of another host differs. Only names that this version knows are quoted."""
    here, there = ({sample.labels: sample.value for sample in report.samples} for report in (own, other))
    differences = []
    for service in SHARED_FIELDS:
        is_here, is_there = (any(labels[:1] == (f"{service}.toml",) for labels in side) for side in (here, there))
        if is_here != is_there:
            differences.append(f"the {service} service runs only {'here' if is_here else 'there'}")
    for (file, field), digest in here.items():
        if there.get((file, field), digest) != digest:
            service = file.removesuffix(".toml")
            differences.append(
                f"{field} of the {service} service" if service in SHARED_FIELDS else f"{field} in {file}"
            )
    return differences
