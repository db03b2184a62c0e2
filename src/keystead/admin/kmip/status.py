"""The warnings of ``keystead status`` about the KMIP service, its clients and their objects."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core import metrics
from keystead.core.certificate_expiry import find_expiring_certificates
from keystead.core.domain.state import Permission
from keystead.core.kmip.constants import State
from keystead.core.kmip.objects import ManagedObject, ObjectMetadata
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import FormatError, OperatorError
from keystead.host import service_names
from keystead.host.advice import format_command, get_layout
from keystead.host.config import production
from keystead.host.layout import LayoutName
from keystead.persistence.keys.kmip_index import PendingObject
from keystead.primitives import presence

_SECONDS_PER_DAY: Final = 86_400
_EXPIRY_WARNING_SECONDS: Final = 30 * _SECONDS_PER_DAY
"""Longer than for other certificates, because somebody has to install the new one on each appliance."""
_MAX_KEYS_PER_WARNING: Final = 5


def find_client_warnings(authentication: MonitoringReport, now: float) -> Iterator[Finding]:
    """Yield a warning for each client with a certificate that expires soon, or has expired.

    A newer certificate does not end the warning, because the client may not have been given it yet.
    """
    metric = metrics.KMIP_CERTIFICATE_EXPIRY_METRIC
    for client, seconds_left in find_expiring_certificates(authentication, metric, now, _EXPIRY_WARNING_SECONDS):
        what = f"a certificate of the KMIP client {client} {_describe_expiry(seconds_left)}"
        step = "renew it, and revoke it once it is replaced (docs/how-to/kmip.md)"
        yield Finding("kmip-client-certificate-expiring", Severity.WARNING, what, step)


def find_permission_warnings(authentication: MonitoringReport) -> Iterator[Finding]:
    """Yield a warning for each client whose policies let it get no object."""
    for sample in authentication.samples:
        if sample.metric == metrics.KMIP_CLIENT_PERMITTED_METRIC.name and not sample.value:
            name = sample.labels[0]
            what = f"the KMIP client {name} may not get its keys, because its policies or its boundary lack kms:Decrypt"
            step = f"If its policy was deleted, run {format_command('kmip', 'restore-policy', name)}"
            yield Finding("kmip-client-denied", Severity.WARNING, what, step, separator=". ")


def find_missing_service_warnings(
    authentication: MonitoringReport | None, kmip: MonitoringReport | None, data: Path, *, has_other_hosts: bool
) -> list[Finding]:
    """Return a warning if clients are registered but no KMIP service is enabled, given this host's reports."""
    samples = () if authentication is None else authentication.samples
    if kmip is not None or all(sample.metric != metrics.KMIP_CLIENT_PERMITTED_METRIC.name for sample in samples):
        return []
    directory = production.find_configuration_directory(data)
    # A configured service that fails is reported with the other services.
    is_configured = directory is not None and presence.exists(directory / f"{service_names.KMIP_SERVICE}.toml")
    if is_configured or (has_other_hosts and _has_kmip_operator(data)):
        return []
    adding = format_command("host", "add-service", "kmip")
    steps = {
        LayoutName.UP: "start keystead up with --kmip",
        LayoutName.SYSTEMD: f"add it, under systemd with {adding} (docs/how-to/kmip.md)",
        LayoutName.COMPOSE: "add it (docs/how-to/kmip.md#in-containers)",
        LayoutName.KUBERNETES: "set kmip.enabled, and admit its pods (docs/how-to/kmip.md#on-kubernetes)",
    }
    what = "KMIP clients are registered, but cannot get their keys without the KMIP service"
    return [Finding("kmip-service-missing", Severity.WARNING, what, steps[get_layout().name])]


def _has_kmip_operator(data: Path) -> bool:
    try:
        state = read_domain(DomainDocumentLocation(data=data)).state
    except OperatorError:  # reported elsewhere
        return True
    return bool(state.get_operators_with_permission(Permission.KMIP))


def find_service_warnings(kmip: MonitoringReport, now: float) -> Iterator[Finding]:
    """Yield a warning if the KMIP service's own certificate expires soon, or has expired."""
    metric = metrics.CERTIFICATE_EXPIRY_METRIC
    for _, seconds_left in find_expiring_certificates(kmip, metric, now, _EXPIRY_WARNING_SECONDS):
        what = f"the certificate of the KMIP service {_describe_expiry(seconds_left)}"
        yield Finding("kmip-certificate-expiring", Severity.WARNING, what, "replace it (docs/how-to/kmip.md)")


def find_deletion_warnings(pending: Iterable[PendingObject], now: float) -> Iterator[Finding]:
    """Yield a warning for each client with objects that are pending deletion although it has not revoked them."""
    key_ids_by_client = defaultdict(list)
    for stored in pending:
        if _may_be_in_use(stored, now):
            key_ids_by_client[stored.owner].append(stored.key_id)
    for client, key_ids in key_ids_by_client.items():
        what = f"objects that the KMIP client {client} may still need are pending deletion: {_abbreviate(key_ids)}"
        commands = f"aws kms cancel-key-deletion --key-id {key_ids[0]} && {format_command('key', 'enable', key_ids[0])}"
        step = f"Its client can use one again only after both of these steps: {commands}"
        yield Finding("kmip-objects-pending-deletion", Severity.NOTE, what, step, separator=". ")


def _may_be_in_use(stored: PendingObject, now: float) -> bool:
    try:
        description = ObjectMetadata.decode(stored.attributes)
    except FormatError:
        return True
    # Pre-Active counts too, because MongoDB, Rook and pg_tde use keys that they never activate.
    return ManagedObject(stored.key_id, description, 0, None, int(now)).state <= State.ACTIVE


def _abbreviate(key_ids: list[str]) -> str:
    listed = ", ".join(key_ids[:_MAX_KEYS_PER_WARNING])
    if len(key_ids) <= _MAX_KEYS_PER_WARNING:
        return listed
    return f"{listed} and {len(key_ids) - _MAX_KEYS_PER_WARNING} more, which {format_command('key', 'list')} shows"


def _describe_expiry(seconds_left: float) -> str:
    return f"expires in {seconds_left / _SECONDS_PER_DAY:.0f} days" if seconds_left > 0 else "has expired"
