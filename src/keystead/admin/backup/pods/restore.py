"""``keystead --namespace NAME restore``: fills the database, and returns the objects of the restored installation."""

import asyncio
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.pods import objects, surviving_volumes
from keystead.admin.backup.settings.continuous import read_s3_settings
from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.common import kubernetes
from keystead.admin.database_options import build_pgpass_content, check_database_url, refuse_ignored_address
from keystead.backup.full.create import require_installation
from keystead.backup.full.recovery_keys import read_recovery_key
from keystead.backup.full.scratch import create_scratch
from keystead.backup.state import copy_mark
from keystead.backup.state.earlier_backups import EARLIER_BACKUPS_FILE, read_earlier_backups
from keystead.bootstrap.pod.volumes import read_files, write_files
from keystead.core.backup.earlier_backups import EarlierBackup
from keystead.errors import ForbiddenError, OperatorError, RepositoryUnavailable, UsageError
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.config import pods, production, toml_io
from keystead.host.data_directory import INSTALLATION_FILE, SQLITE_FILE
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Dialog, Remark, Result
from keystead.persistence.engines import copying, engine, sqlite
from keystead.primitives import presence

_GUIDE: Final = "docs/how-to/disaster-recovery.md#restore-on-kubernetes"
_MAX_EARLIER_BACKUPS: Final = 1000
"""As many as safely fit into a Secret. Any others stay in the target."""
_DATABASE_FIELD_PATTERN: Final = re.compile(r"^(repository|register) *=.*\n?", re.MULTILINE)
_DATABASE_CLIENTS: Final = (
    service_names.COORDINATOR_SERVICE,
    service_names.FRONT_END_SERVICE,
    service_names.KMIP_SERVICE,
)


class Destination(msgspec.Struct, frozen=True):
    """Where the installation continues, and for whom it is backed up from then on."""

    cluster: Cluster
    database: str
    password_file: Path | None
    recovery_key: Path
    s3_settings: Path | None
    is_output_a_terminal: bool


def restore_into_namespace(destination: Destination, source: Path | Callable[[Path], Result], dialog: Dialog) -> Result:
    """Return the objects for ``kubectl apply`` as the report, unless the restore fails; raises OperatorError.

    ``source`` is a restored data directory, or a function that creates one. If the volumes of a stopped installation
    survive, only the database is filled, and there is no report.
    """
    claim = _check_destination(destination, is_restored=isinstance(source, Path))
    identity = read_recovery_key(destination.recovery_key)
    password = {}
    if destination.password_file is not None:
        password[production.PASSWORD_FILE] = build_pgpass_content(destination.password_file)
    with ResultBuilder(dialog) as builder, create_scratch() as scratch:
        if isinstance(source, Path):
            data = source
        else:
            data = scratch.directory / "restored"
            restored = source(data)
            # Standard output is for kubectl.
            summary = [Remark(str(line)) for line in restored.lines]
            builder.add(replace(restored, report=None, lines=(), remarks=[*summary, *restored.remarks]))
            if restored.status is not ExitStatus.DONE:
                return builder.result
        if claim is not None:
            write_files(data / service_names.COORDINATOR_SERVICE, password)
            builder.add_remarks([_refill_database(destination, data, claim, dialog)])
            return builder.result
        stored = _require_backup_of_pods(data)
        modules = _renumber_modules(data)
        for service in (service_names.COORDINATOR_SERVICE, service_names.AUTHENTICATION_SERVICE):
            write_files(data / service, password)
        url = production.strip_files_from_url(destination.database)
        items = [
            objects.prepare_backups(data, [identity]),
            *kubernetes.build_config_maps(data, _use_database(stored.configuration, url)),
            *_build_secrets(stored, password, read_earlier_backups(data)),
            *_build_first_files(data, modules, builder),
        ]
        commands = list(_list_next_commands(destination, data, modules, kubernetes.list_mount_options(items)))
        if isinstance(source, Path) or destination.s3_settings is not None:  # the backups may be in a bucket
            commands.insert(0, _format_bucket_command(destination))
        _fill_database(data, destination.database, dialog)  # last, because it is the only change
        builder.add(_describe_objects(destination, items, stored, commands))
    return builder.result


def _describe_objects(
    destination: Destination, items: list[dict[str, Any]], stored: objects.Objects, commands: list[str]
) -> Result:
    namespace = destination.cluster.namespace
    for item in items:
        item["metadata"]["namespace"] = namespace
    items.insert(0, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    database = engine.format_display_name(production.strip_files_from_url(destination.database))
    details = [
        f"new backups open only with {destination.recovery_key}",
        "for a rehearsal, set another backup.target, archiver.destinations and database.url than the original has",
    ]
    remarks = [Remark(f"the pods use {database}, unless you set database.url", details)]
    # A service is restored even if it had been switched off.
    optional = [name for name in pods.OPTIONAL_POD_SERVICES if pods.format_host_name(name) in stored.secrets]
    remarks += [Remark(f"the {name} service is restored, but runs only with {name}.enabled=true") for name in optional]
    step = "next: put your values into values.yaml, at least image, backup.target and any database.authority, and run:"
    remarks.append(Remark(step, commands))
    return Result(report={"apiVersion": "v1", "kind": "List", "items": items}, remarks=remarks)


def _format_bucket_command(destination: Destination) -> str:
    settings = destination.s3_settings or Path("s3.toml")
    files = ["--from-file", f"s3.toml={settings}"]
    with suppress(OperatorError):  # the operator may write the file later
        if (s3 := read_s3_settings(settings)) and s3.ca_bundle:
            files += ["--from-file", s3.ca_bundle]
    return destination.cluster.format_command("create", "secret", "generic", "keystead-bucket", *files)


def _list_next_commands(
    destination: Destination, data: Path, modules: tuple[str, ...], mount_options: list[str]
) -> Iterator[str]:
    """Yield the rest of the restore."""
    cluster = destination.cluster
    options = shlex.join("--kube-context" if word == "--context" else word for word in cluster.options)
    values = shlex.join(["--values", "values.yaml", "--set", f"modules.count={len(modules)}", *mount_options])
    install = f"helm install keystead deploy/helm/keystead {options} {values}"
    if all(read_files(data / module) for module in modules):
        yield f"{install} --wait --timeout 10m"
    else:
        yield install
        yield format_command("host", "admit", "--key", "FILE")
    yield format_command("restore", "--finish", "--recovery-key", destination.recovery_key)
    yield format_command("status", "--check")


def _check_destination(destination: Destination, *, is_restored: bool) -> str | None:
    """Return a surviving claim if only the database is to be filled."""
    check_database_url(destination.database)
    refuse_ignored_address(destination.database)
    claim = surviving_volumes.find_surviving_claim(destination.cluster)
    if claim is not None and is_restored:  # as after a recovery, whose modules are not those on the volumes
        raise surviving_volumes.build_volume_error(destination.cluster, claim)
    if claim is None and destination.is_output_a_terminal:
        raise UsageError("the output has every secret", "append: | kubectl apply --server-side --filename -")
    return claim


def _refill_database(destination: Destination, data: Path, claim: str, dialog: Dialog) -> Remark:
    if require_installation(data).repository is not None:  # adopted, so there is nothing to fill
        raise surviving_volumes.build_volume_error(destination.cluster, claim)
    asyncio.run(surviving_volumes.resume_journal_epoch(data / SQLITE_FILE))
    _fill_database(data, destination.database, dialog)
    step = f"next: install the chart again, and put back any later changes: {format_command('repository', 'recover')}"
    what = (
        f"only the database was restored, because the namespace {destination.cluster.namespace} still has its volumes"
    )
    return Remark(what, [step, f"see {surviving_volumes.DATABASE_GUIDE}"])


def _require_backup_of_pods(data: Path) -> objects.Objects:
    stored = objects.read_stored_objects(data)
    if stored is None:
        raise ForbiddenError(
            "this backup has no Kubernetes objects, because it was not taken for the value backup.target",
            f"restore it without --namespace, and continue with keystead init; see {_GUIDE}",
        )
    if not any(presence.glob(data, f"module-*/{service_names.ROOT_SECRET_FILE_PATTERN}")):
        raise ForbiddenError("this backup has no root secrets", f"first use the recovery member; see {_GUIDE}")
    return stored


def _renumber_modules(data: Path) -> tuple[str, ...]:
    names = kubernetes.renumber_modules(data, service_names.read_module_list(data))
    service_names.write_module_list(data, names)
    return names


def _use_database(configuration: Mapping[str, bytes], url: str) -> dict[str, str]:
    """Return the configuration with another database. A rehearsal must not write to that of the original."""
    texts = {name: content.decode() for name, content in configuration.items()}
    for name, text in texts.items():
        service = service_names.COORDINATOR_SERVICE if name == INSTALLATION_FILE.name else name.removesuffix(".toml")
        directory = production.STATE_DIRECTORY / pods.get_canonical_service_name(service)
        for match in _DATABASE_FIELD_PATTERN.finditer(text):
            line = toml_io.format_fields({match[1]: production.add_credentials_to_url(url, directory)})
            texts[name] = texts[name].replace(match[0], line)
    return texts


def _build_secrets(
    stored: objects.Objects, password: dict[str, bytes], earlier: list[EarlierBackup]
) -> Iterator[dict[str, Any]]:
    for name, files in stored.secrets.items():
        service = pods.parse_pod_name(name)
        added = dict(password) if service in _DATABASE_CLIENTS else {}
        if service == service_names.COORDINATOR_SERVICE:
            added[copy_mark.PLACE_FILE] = copy_mark.RESTORED_PLACE
            added[EARLIER_BACKUPS_FILE] = msgspec.json.encode(earlier[-_MAX_EARLIER_BACKUPS:])
        yield kubernetes.build_secret_from_files(name, files | added)


def _build_first_files(data: Path, modules: tuple[str, ...], builder: ResultBuilder) -> Iterator[dict[str, Any]]:
    for service in (*modules, *pods.AUTHENTICATION_SERVICES):
        # Only the first authentication service's store has the changes since the full backup.
        files = read_files(data / pods.get_canonical_service_name(service))
        files |= {
            path.name: path.read_bytes()
            for path in presence.glob(data, f"{service}/{service_names.OPERATOR_KEY_FILE}*")
        }
        if files:
            yield from kubernetes.build_first_files(service, files)
        else:
            builder.add_remarks([Remark(f"the backup lacks {service}, whose pod is ready only after an admission")])


def _fill_database(data: Path, url: str, dialog: Dialog) -> None:
    if require_installation(data).repository is not None:  # adopted
        return
    directory = data.absolute() / service_names.COORDINATOR_SERVICE
    url = production.add_credentials_to_url(
        url, directory if presence.exists(directory / production.PASSWORD_FILE) else None
    )
    try:
        sqlite.upgrade(data / SQLITE_FILE)
        count = asyncio.run(copying.move_to_postgresql(data / SQLITE_FILE, url))
    except RepositoryUnavailable as error:
        raise OperatorError(
            f"nothing was restored, because this computer cannot use the database: {error}",
            f"check its address, its password and PGSSLROOTCERT; see {_GUIDE}",
        ) from None
    dialog.report_progress(f"copied {count} keys to the database")
