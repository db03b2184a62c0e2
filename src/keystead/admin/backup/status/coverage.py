"""Messages about data that the backups do not cover, and about recovery keys on the host."""

import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path

from keystead.admin.backup.common.advice import format_setup_command
from keystead.admin.backup.status.automatic_status import AutomaticBackupReport
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state.known_keys import find_keys_on_host
from keystead.core.backup.drills import STORED_OBJECTS, DrillLog
from keystead.errors import OperatorError
from keystead.host import service_names
from keystead.host.config import production, schema
from keystead.host.config.toml_io import load
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY, REGIONS_DIRECTORY, DataDirectory
from keystead.host.endpoint import Endpoint
from keystead.output.formatting import format_command, format_time
from keystead.primitives import presence


def list_uncovered(
    data: Path,
    endpoint: Endpoint,
    first: AutomaticBackupReport | None,
    regions: Mapping[str, AutomaticBackupReport | None],
) -> list[str]:
    """Return what a restore would not bring back. ``regions`` has the backups of each additional region."""
    uncovered = [f"the region {name}" for name, report in regions.items() if not _is_restored_with(report, first)]
    if endpoint.storage or presence.is_dir(data / OBJECT_STORE_DIRECTORY):
        uncovered.append("stored objects")
    if presence.is_dir(data / service_names.KEY_STORE_SERVICE):
        uncovered.append("key material in custom key stores")
    uncovered.append("audit trails")
    if configuration := production.find_configuration_directory(data):
        uncovered.append(f"comments and host-specific settings in {configuration}")
    return uncovered


def _is_restored_with(region: AutomaticBackupReport | None, first: AutomaticBackupReport | None) -> bool:
    """Whether the first region's target and each of its recovery keys restore this region too."""
    if region is None or first is None:
        return False
    lacking = {key.fingerprint for key in first.recipients} - {key.fingerprint for key in region.recipients}
    return region.restorable and region.target == first.target and not lacking


def find_region_problems(
    data: Path, regions: Mapping[str, AutomaticBackupReport | None], *, has_automatic_backups: bool
) -> Iterator[Finding]:
    """Yield a problem for each additional region that is missing, or that has no working backups."""
    for missing in DataDirectory(data).list_missing_regions():
        yield Finding("region-missing", Severity.PROBLEM, missing.problem, missing.next_step)
    for name, report in regions.items():
        if report is None:
            if has_automatic_backups:
                what = f"the region {name} has no automatic backups"
                yield Finding("region-without-backups", Severity.PROBLEM, what, format_setup_command(data))
        elif report.failure or not report.restorable:
            status = format_command("status", data=data / REGIONS_DIRECTORY / name)
            what = f"the backups of the region {name} are failing or incomplete"
            yield Finding("region-backups-failing", Severity.PROBLEM, what, status)


def find_object_store_warnings(data: Path, log: DrillLog, now: int) -> Iterator[Finding]:
    """Yield a warning while the embedded object store has no copy that an operator has tested lately."""
    store, tried = data / OBJECT_STORE_DIRECTORY, log.objects_tried
    if presence.is_dir(store) and log.is_due(tried, now):
        since = "" if tried is None else f" since {format_time(tried)}"
        what = f"no backup has the stored objects in {store}, and no test of your own copy is recorded{since}"
        record = format_command("backup", "drill", "--record", STORED_OBJECTS, data=data)
        step = f"copy that directory off this host, test the copy (docs/how-to/store-objects.md), and run {record}"
        yield Finding("objects-not-backed-up", Severity.WARNING, what, step)


def find_key_store_problems(data: Path) -> Iterator[Finding]:
    """Yield a problem if the key store registry is not in PostgreSQL, although the continuous backup reads it there."""
    directory = production.find_configuration_directory(data)
    if directory is None:
        return
    file = directory / f"{service_names.KEY_STORE_SERVICE}.toml"
    try:
        key_stores = load(file, schema.KeyStoresConfiguration)
        authentication = load(file.with_stem(service_names.AUTHENTICATION_SERVICE), schema.AuthenticationConfiguration)
    except OperatorError:  # the host has no such service, or one that reports this error itself
        return
    if authentication.register and not key_stores.register:
        what = "the list of custom key stores is not in the database, so continuous backups miss its changes"
        step = "remove the override of register from keystead.toml; see docs/how-to/custom-key-stores.md"
        yield Finding("key-stores-not-backed-up", Severity.PROBLEM, what, step)


def find_recovery_key_warnings(data: Path, *, is_production: bool) -> Iterator[Finding]:
    """Yield a finding for each recovery key on this host. Call this in the operator's working directory."""
    for file in find_keys_on_host(data):
        what = f"the recovery key {file} is still on this host, where it can be stolen or lost with the host"
        # A deleted file stays in the free blocks, and the system disk is usually not encrypted.
        step = f"keep two copies elsewhere, test one in a drill, and run: shred --remove {shlex.quote(str(file))}"
        yield Finding("recovery-key-on-host", Severity.WARNING if is_production else Severity.NOTE, what, step)
