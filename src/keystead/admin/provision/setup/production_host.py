"""Builds a production host from a data directory in the format of ``keystead up``.

That directory is called ``incoming``, and each of its files is moved to its production location. Every step can
therefore be repeated, and a complete data directory, such as a restored one, only needs to be moved.
"""

import asyncio
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from types import MappingProxyType
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from keystead.admin.common import systemd_units
from keystead.admin.database_options import build_pgpass_content, check_database_url, require_verified_server
from keystead.admin.domain import files
from keystead.admin.provision import up
from keystead.admin.provision.changes import disk_encryption, settings_checks
from keystead.admin.provision.database import database_setup
from keystead.admin.provision.setup import certificate_checks, host_check, install_files, storage_setup
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions, ProvisionedHost
from keystead.admin.provision.upgrade import manual_install
from keystead.backup.settings.value import SETTINGS_FILE
from keystead.backup.state import copy_mark
from keystead.errors import ForbiddenError, OperatorError, RepositoryUnavailable, UnreachableError, UsageError
from keystead.host import data_directory, endpoint, listener, safe_paths, service_names, terminal
from keystead.host.config import pods, production, schema
from keystead.host.config.service_table import list_database_clients, select_tls_servers
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.endpoint import warn_of_uncertain_name
from keystead.host.plan import StartupPlan
from keystead.host.restore_marker import remove_restore_marker
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.host.startup_time import extend_startup_timeout
from keystead.host.system import HostDisk, fsync_directory
from keystead.identifiers import DomainId
from keystead.output.formatting import format_command
from keystead.persistence.engines import preflight, sqlite
from keystead.persistence.engines.engine import format_display_name
from keystead.primitives import presence

_STAGING_DIRECTORY_NAME_AFTER_INSTALL: Final = "incoming.finished"
"""The staging directory ``incoming`` is renamed to this once all its files are installed."""
_DESTINATION_DATABASE_URL_FILE: Final = "database"
"""File in the staging directory that records the database to which the repository is being moved."""
STARTUP_TIMEOUT_SECONDS: Final = 120.0
"""How long to wait for keys to become usable after a start."""
_CRASH_CHECK_INTERVAL_SECONDS: Final = 10.0
_HOST_OR_OPERATOR_NAME_PATTERN: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,47}")
_RESERVED_OPERATOR_NAMES: Final = {service_names.FIRST_HUMAN_OPERATOR_NAME, *OPERATOR_PERMISSION_BY_SERVICE} - {
    service_names.HOST_LINK_SERVICE
}
"""Operator names that a new domain already uses."""


@contextmanager
def lock_host(options: HostOptions, *, starts_later: bool = False) -> Iterator[DataDirectory]:
    """Take the lock that lets only one setup command run on a host at a time.

    Yields the staging directory, in which the caller prepares the files to install. Raises OperatorError for invalid
    options or an unsuitable host before anything is created.
    """
    _check_options(options)
    host_check.require_suitable_host(options, starts_later=starts_later)
    DEPLOYMENT_TARGETS[options.layout].install_prerequisites(options.root)
    accounts = DEPLOYMENT_TARGETS[options.layout].read_accounts(options.root)
    for directory in (
        production.describe_state_directory(service_names.DEFAULT_MODULE_NAMES[0]),
        *install_files.STATE_DIRECTORIES.values(),
    ):
        accounts.look_up_ids(directory.user, directory.group)
    with lock_state_directory(options.state_directory) as state:
        _delete_used_staging_directory(state / _STAGING_DIRECTORY_NAME_AFTER_INSTALL)
        incoming = DataDirectory(state / production.INSTALL_STAGING_DIRECTORY)
        install_files.take_ownership(incoming.path)
        yield incoming


def find_complete_installation(incoming: DataDirectory, options: HostOptions) -> Installation | None:
    """Return the installation record of a fully installed host; None if there is still work to do."""
    if (staged := incoming.read_installation()) is not None:
        _require_host_without_installation(incoming.path, staged, options)
        return None
    complete = manual_install.complete_manual_install(options.root)
    if complete is not None:
        up.resolve_immutable_setting("region", options.region, complete.region, "")
    return complete


def _require_host_without_installation(incoming: Path, staged: Installation, options: HostOptions) -> None:
    """Raise ForbiddenError if the staged data would replace, or be mixed with, the files of a complete host."""
    installed = DataDirectory(options.state_directory).read_installation()
    if installed is None:
        return
    # A command that was interrupted after it completed the host has moved the domain's documents, except for pods.
    has_documents = any(
        presence.is_file(path) for path in presence.glob(incoming / data_directory.DOMAIN_DIRECTORY, "*")
    )
    was_interrupted = DEPLOYMENT_TARGETS[options.layout].has_pods or not has_documents
    if installed.domain != staged.domain or not was_interrupted:
        raise ForbiddenError(
            f"this host already has keys, so the data in {incoming} was not installed",
            f"move {incoming} to a new host. To take this host's keys out of service instead, "
            "follow docs/how-to/systemd.md#replace-the-data-of-a-host",
        )


def check_certificates_readable(options: HostOptions) -> None:
    """Raise ForbiddenError if a service could not read a certificate or key that the options name."""
    files = {
        service_names.FRONT_END_SERVICE: (options.tls_cert, options.tls_key),
        service_names.IDENTITY_SERVICE: (options.identity_tls_cert, options.identity_tls_key),
        **{name: (server.tls_cert, server.tls_key) for name, server in select_tls_servers(options).items()},
    }
    if options.object_store is not None:
        files[service_names.STORAGE_SERVICE] = (options.tls_cert, options.tls_key)
    for service, paths in files.items():
        certificate_checks.require_readable_by_service(service, paths, options.root)


def check_certificate_periods(options: HostOptions, *, is_restored: bool = False) -> None:
    """Raise ForbiddenError if an option names a certificate that is not current, unless the host is restored."""
    files = {
        "--tls-cert": options.tls_cert,
        "--identity-tls-cert": options.identity_tls_cert,
        **{f"--{name}-tls-cert": server.tls_cert for name, server in select_tls_servers(options).items()},
    }
    for option, file in files.items():
        if file is not None:
            path = install_files.prepend_root_directory(options.root, file)
            listener.check_certificate_period(path, is_new=option in options.given and not is_restored)


def warn_about_unencrypted_disks(options: HostOptions) -> None:
    """Warn if a copy of the disk would yield the host's secrets. The secrets of pods are in the cluster instead."""
    if DEPLOYMENT_TARGETS[options.layout].has_pods:
        return
    if exposure := disk_encryption.describe_exposure(options.state_directory):
        terminal.print_message(f"warning: {exposure}", disk_encryption.suggest_encryption(options.root))


def prepare_staging_directory(incoming: DataDirectory, options: HostOptions) -> None:
    """Create the empty staging directory in which a host's files are generated before they are installed.

    Raises ForbiddenError if another installation's files exist.
    """
    _require_no_other_installation(options.root)
    incoming.prepare()


def check_database(options: HostOptions, domain: str | None = None) -> None:
    """Raise OperatorError unless the services will be able to use the database.

    The database must hold the ``domain`` that the host joins, or no domain if a new one is created.
    """
    if options.database is None or DEPLOYMENT_TARGETS[options.layout].has_pods:  # only the pods may be able to reach it
        return
    if options.has_own_database:  # it does not exist yet, or admits this host only after a quorum approves it
        return
    if domain is None:
        require_verified_server(options.database)
    with _lend_password(options.database, options.database_password) as url:
        try:
            asyncio.run(
                preflight.require_usable_database(url, None if domain is None else DomainId(bytes.fromhex(domain)))
            )
        except RepositoryUnavailable as error:
            raise OperatorError(
                f"cannot use the database: {error}", "check its address, and run the command again"
            ) from None


@contextmanager
def reach_staged_database(incoming: DataDirectory, options: HostOptions) -> Iterator[str]:
    """Yield the URL of the PostgreSQL database that the staged data uses; empty if there is none within reach."""
    installation = incoming.read_installation()
    if installation is None or installation.repository is None or DEPLOYMENT_TARGETS[options.layout].has_pods:
        yield ""
        return
    with _lend_password(installation.repository, _use_adopted_database(incoming, options).database_password) as url:
        yield url


@contextmanager
def _lend_password(database: str, password: Path | None) -> Iterator[str]:
    """Yield a URL of the database that logs in with the password in a file, if one is given."""
    with TemporaryDirectory() as directory:
        if password is not None:
            HostDisk(Path(directory)).write(production.PASSWORD_FILE, build_pgpass_content(password))
        yield production.add_credentials_to_url(database, Path(directory) if password else None)


def start_services(options: HostOptions, *, wait: bool = False) -> None:
    """Start the services of a fully installed host if ``--start`` was given; optionally wait until keys are usable."""
    if not options.start:
        return
    has_devices = any(presence.glob(production.CONFIGURATION_DIRECTORY, "device-*.toml"))
    systemd_units.enable_and_start(service_names.read_module_list(options.state_directory), devices=has_devices)
    if wait:
        asyncio.run(_wait_until_healthy(options.state_directory))
        terminal.print_message("the host has started, and keys can be used")


async def _wait_until_healthy(state: Path) -> None:
    endpoints = endpoint.read_endpoint_file(state)
    url = urlsplit(endpoints.url)
    modules = service_names.read_module_list(state)
    timeout_seconds = extend_startup_timeout(STARTUP_TIMEOUT_SECONDS, state)
    try:
        async with asyncio.timeout(timeout_seconds):
            while True:
                restarts = {module: systemd_units.count_restarts(module) for module in modules}
                with suppress(TimeoutError):
                    async with asyncio.timeout(_CRASH_CHECK_INTERVAL_SECONDS):
                        await endpoint.wait_until_healthy(endpoints.host, url.port or 0, tls=url.scheme == "https")
                        return
                _fail_if_all_modules_crash(restarts)
    except TimeoutError:
        raise UnreachableError(
            "the host has started, but its health check did not pass in time, so keys cannot be used",
            f"to find the cause, run {format_command('status', data=state)}",
        ) from None


def _fail_if_all_modules_crash(earlier_restarts: Mapping[str, int]) -> None:
    """Raise UnreachableError with the cause if every module has ended again since its restarts were counted."""
    if all(systemd_units.count_restarts(module) > count for module, count in earlier_restarts.items()):
        module = next(iter(earlier_restarts))
        error = systemd_units.read_last_error(module)
        raise UnreachableError(
            f"the security modules cannot start. The log of {module} says: {error}",
            f"fix that, and run the command again. Their settings are in {production.CONFIGURATION_DIRECTORY}",
        )


def build_first_start_plan(
    incoming: DataDirectory, options: HostOptions, operators: Mapping[str, Path] = MappingProxyType({})
) -> StartupPlan:
    """Return the startup settings for a run that only initializes a host's data, and serves no clients.

    ``operators`` maps operator names to key files.
    """
    region = options.region or data_directory.DEFAULT_REGION
    account = options.account_id or data_directory.DEFAULT_ACCOUNT
    data_directory.check_account_and_regions(account, [region])
    pod_services = pods.list_pod_services(service_names.list_initial_modules(options.modules), options)
    servers: dict[str, Any] = select_tls_servers(options)
    return StartupPlan(
        data=str(incoming.path),
        host=options.host,
        known_as=options.host,
        port=options.port,
        listener=-1,
        regions=(region,),
        account_id=account,
        modules=options.modules,
        devices=tuple(map(service_names.read_hsm_configuration, options.devices)),
        operators={name: str(file) for name, file in operators.items()},
        quorum=options.quorum,
        name=options.name,
        hosts=tuple(map(pods.format_host_name, pod_services)) if DEPLOYMENT_TARGETS[options.layout].has_pods else (),
        lists_storage=options.object_store is not None,
        lists_identity=options.identity,
        **servers,
    )


def remove_staging_directory(incoming: DataDirectory) -> None:
    """Remove the staging directory after all its files have been installed."""
    finished = incoming.path.with_name(_STAGING_DIRECTORY_NAME_AFTER_INSTALL)
    remove_restore_marker(incoming.path)
    incoming.path.rename(finished)
    _delete_used_staging_directory(finished)


def _delete_used_staging_directory(finished: Path) -> None:
    if presence.is_dir(finished):
        HostDisk(finished).remove(str(data_directory.CREDENTIALS_FILE))
        HostDisk(finished).remove(SETTINGS_FILE)
        HostDisk(finished).remove(production.STAGED_PASSWORD_FILE)
        shutil.rmtree(finished)
        fsync_directory(finished.parent)


def _check_options(options: HostOptions) -> None:
    """Raise OperatorError for invalid options, before anything is created."""
    if options.has_own_database:
        database_setup.check_options(options)
    elif options.database is not None:
        check_database_url(options.database)
    elif options.database_password is not None:
        raise UsageError(
            "a database password is not used with SQLite", "omit --database-password-file, or give --database"
        )
    up.check_identity_names(options.identity_names, has_service=options.identity)
    DEPLOYMENT_TARGETS[options.layout].check_options(options)
    if options.start and not (DEPLOYMENT_TARGETS[options.layout].has_units and options.root == Path("/")):
        raise UsageError("--start requires the systemd layout, and cannot be combined with --root", "omit --start")
    _check_certificate(options)
    _check_identity_certificate(options)
    _check_services(options)
    if options.name and not is_valid_host_or_operator_name(options.name):
        raise UsageError(f"{options.name!r} is not a valid host name", "use a short lowercase name, such as host-a")


def is_valid_host_or_operator_name(name: str) -> bool:
    """Return whether a name is valid for a host or a human operator, and is not reserved."""
    return _HOST_OR_OPERATOR_NAME_PATTERN.fullmatch(name) is not None and name not in _RESERVED_OPERATOR_NAMES


def _check_certificate(options: HostOptions) -> None:
    """Raise OperatorError unless the front end's TLS options are valid for its listen address."""
    certificate_checks.check_tls_options(options.tls_cert, options.tls_key, options.tls_names, options.root)
    listener.require_tls_unless_loopback(options.host, tls=options.tls_cert is not None or bool(options.tls_names))
    names = options.tls_names
    if options.tls_cert is not None:
        names = up.read_certificate_names(install_files.prepend_root_directory(options.root, options.tls_cert))
    if "--public-name" in options.given:  # an inherited name only counts if it fits
        up.check_public_name(options.public_name, names)
    warn_of_uncertain_name(options.host, names, options.public_name)


def _check_identity_certificate(options: HostOptions) -> None:
    """Raise OperatorError if the identity service needs a TLS certificate of its own and does not have one."""
    certificate, key = options.identity_tls_cert, options.identity_tls_key
    if (certificate is None) != (key is None) or (certificate is not None and not options.identity):
        raise UsageError(
            "the identity service needs a certificate and its key",
            "give --identity with both --identity-tls-cert and --identity-tls-key",
        )
    if not options.identity or DEPLOYMENT_TARGETS[options.layout].has_pods:
        return
    if options.tls_cert is not None and key in (None, options.tls_key):
        raise UsageError(
            "the identity service needs its own TLS key, or else a compromised front end could impersonate it",
            "specify a separate certificate and key with --identity-tls-cert and --identity-tls-key",
        )
    if certificate is not None and key is not None:
        certificate_checks.check_certificate_files(certificate, key, options.root)


def _check_services(options: HostOptions) -> None:
    """Raise OperatorError if a service could not start with the configuration that it would get."""
    settings_checks.check_values(options)
    for server in select_tls_servers(options).values():
        if server.tls_cert is not None and server.tls_key is not None:
            certificate_checks.check_certificate_files(server.tls_cert, server.tls_key, options.root)
    modules = dict.fromkeys(service_names.list_initial_modules(options.modules), False)
    chosen = msgspec.structs.replace(options, region="").to_settings_dict()
    settings = production.ProductionSettings(**chosen, domain="", modules=modules)
    configurations = production.build_configurations(settings)
    settings_checks.check_services(configurations, list(configurations))


@contextmanager
def lock_state_directory(state: Path) -> Iterator[Path]:
    """Create the state directory if necessary, and lock it against other commands."""
    try:
        state.mkdir(mode=0o755, parents=True, exist_ok=True)
    except OSError as error:
        raise OperatorError(f"cannot create {state}: {error.strerror}", "run the command as root") from None
    safe_paths.require_own_directory(state)
    safe_paths.resolve_private_directory(state)
    disk = HostDisk(state)
    disk.lock()
    try:
        yield state
    finally:
        disk.unlock()


def _require_no_other_installation(root: Path) -> None:
    for location in (production.STATE_DIRECTORY, production.CONFIGURATION_DIRECTORY):
        directory = install_files.prepend_root_directory(root, location)
        for path in sorted(directory.iterdir()) if presence.is_dir(directory) else ():
            service = path.stem if path.suffix == ".toml" else path.name
            is_ours = service.startswith(("module-", "device-")) or service in install_files.STATE_DIRECTORIES
            if is_ours and (presence.is_file(path) or any(path.iterdir())):
                raise ForbiddenError(
                    f"{path} belongs to another installation, whose {data_directory.INSTALLATION_FILE} is missing",
                    f"restore the missing file from a backup, or move {path} and the other old files elsewhere",
                )


def install_host(incoming: DataDirectory, options: HostOptions) -> ProvisionedHost:
    """Move the staged files from ``incoming`` to each service's production directory, and write the configuration.

    Safe to repeat after an interruption.
    """
    if presence.exists(objects := incoming.path / data_directory.OBJECT_STORE_DIRECTORY):
        raise ForbiddenError(
            f"the objects in {objects} would be lost, because only 'keystead up' runs the embedded object store",
            f"copy the objects to another store (see docs/how-to/store-objects.md), then move {objects} elsewhere",
        )
    if options.object_store is not None:
        storage_setup.install_object_store_credentials(
            options.object_store_credentials, incoming.path, options.state_directory
        )
    options = _use_adopted_database(incoming, options)
    installation = _set_up_chosen_database(incoming, options)
    choices = _build_production_settings(
        installation, service_names.read_module_list(incoming.path), incoming.path, options
    )
    copy_mark.prepare_move(incoming.path)
    return DEPLOYMENT_TARGETS[options.layout].install_host_files(incoming.path, installation, choices, options)


def _use_adopted_database(incoming: DataDirectory, options: HostOptions) -> HostOptions:
    """Complete the options with the database that the staged data already uses; raises OperatorError."""
    installation = incoming.read_installation()
    if installation is None or installation.repository is None:
        return options
    password = incoming.path / production.STAGED_PASSWORD_FILE
    if options.database_password is None and presence.exists(password):
        options = msgspec.structs.replace(options, database_password=password)
    if options.database is None:
        options = msgspec.structs.replace(options, database=installation.repository)
        DEPLOYMENT_TARGETS[options.layout].check_options(options)
    return options


def _set_up_chosen_database(incoming: DataDirectory, options: HostOptions) -> Installation:
    """Set up the chosen database with the keys from ``incoming``, and return the installation's settings."""
    installation = incoming.read_installation()
    if installation is None:
        raise OperatorError(f"{incoming.path} is incomplete", "run the command again")
    up.resolve_immutable_setting("region", options.region, installation.region, "")
    up.resolve_immutable_setting("account", options.account_id, installation.account_id, "")
    if incoming.list_additional_regions():
        raise ForbiddenError(
            f"the data in {incoming.path} covers several regions, but a production host serves only one",
            "run 'keystead up' on this data directory instead",
        )
    if options.has_own_database and installation.repository in {None, options.database}:  # the latter if the host joins
        database_setup.set_up_server(
            incoming.path, installation.domain, options, is_first=installation.repository is None
        )
    return _move_keys_to_chosen_database(incoming, installation, options)


def _build_production_settings(
    installation: Installation, modules: tuple[str, ...], incoming: Path, options: HostOptions
) -> production.ProductionSettings:
    names = options.tls_names
    if options.tls_cert is not None:
        names = up.read_certificate_names(install_files.prepend_root_directory(options.root, options.tls_cert))
    fixed: dict[str, Any] = {
        "region": installation.region,
        "account_id": installation.account_id,
        "database": installation.repository,
    }
    if options.database_password == incoming / production.STAGED_PASSWORD_FILE:
        fixed["database_password"] = None
    return production.ProductionSettings(
        **options.to_settings_dict() | fixed,
        domain=installation.domain,
        modules={name: service_names.detect_root_slot(incoming / name) == "memory" for name in modules},
        devices=_prepare_hsm_devices(installation, modules, incoming, options),
        has_database_credentials=options.has_database_credentials,
        known_as=listener.choose_public_host_name(options.host, names, options.public_name),
        metrics_host=DEPLOYMENT_TARGETS[options.layout].metrics_host,
        has_units=DEPLOYMENT_TARGETS[options.layout].has_units,
    )


def _prepare_hsm_devices(
    installation: Installation, modules: tuple[str, ...], incoming: Path, options: HostOptions
) -> dict[str, schema.HardwareSecurityModule]:
    """Return the HSM settings of each security module.

    Also writes the HSM's PIN and the domain ID into the directory of the service that accesses that HSM.
    """
    devices = {}
    for name in modules:
        # An interrupted command may have moved the module's directory already.
        directories = (
            incoming / name,
            options.state_directory / name,
        )
        for file in (
            directory / service_names.HSM_CONFIG_FILE
            for directory in directories
            if presence.exists(directory / service_names.HSM_CONFIG_FILE)
        ):
            devices[name] = service_names.read_hsm_configuration(file)
            disk = HostDisk(incoming / service_names.format_device_service_name(name))
            disk.write(production.HSM_PIN_FILE, files.read_document(Path(devices[name].pin_file)))
            disk.write(production.DOMAIN_ID_FILE_OF_HSM_SERVICE, installation.domain.encode())
    if devices and not DEPLOYMENT_TARGETS[options.layout].allows_host_libraries:
        raise ForbiddenError(
            f"the container images do not include the HSM library needed by {', '.join(devices)}",
            "choose --layout systemd",
        )
    return devices


def _move_keys_to_chosen_database(
    incoming: DataDirectory, installation: Installation, options: HostOptions
) -> Installation:
    """Move the keys from SQLite to the database in ``options``, and give its password to the services that need it."""
    if options.database is None:
        return installation
    if options.database_password is not None:
        write_database_password(incoming.path, options.database_password, list_database_clients(options))
    if installation.repository == options.database:
        return installation
    if installation.repository is not None:
        raise ForbiddenError(
            f"the keys are already in {format_display_name(installation.repository)}", "omit --database"
        )
    source, directory = incoming.path / data_directory.SQLITE_FILE, incoming.path / service_names.COORDINATOR_SERVICE
    url = production.add_credentials_to_url(options.database, directory if options.has_database_credentials else None)
    try:
        if not _was_repository_moved(
            incoming, installation, options.database, url, is_reachable=not DEPLOYMENT_TARGETS[options.layout].has_pods
        ):
            sqlite.upgrade(source)
            DEPLOYMENT_TARGETS[options.layout].move_database(source, url)
    except RepositoryUnavailable as error:
        raise OperatorError(
            f"cannot use the database: {error}", "check the database's URL and credentials, and run the command again"
        ) from None
    updated = msgspec.structs.replace(installation, repository=options.database)
    incoming.replace_installation_record(updated)
    for path in presence.glob(incoming.path, f"{data_directory.SQLITE_FILE}*"):
        path.unlink()
    return updated


def _was_repository_moved(
    incoming: DataDirectory, installation: Installation, database: str, url: str, *, is_reachable: bool
) -> bool:
    """Return whether an interrupted command has already moved the repository, which happens atomically.

    Before the move, the URL of the still empty target database is written to a file. If that file exists and the
    database now contains this domain, the earlier command must have put it there.
    """
    if not is_reachable:
        return False
    disk, domain = HostDisk(incoming.path), DomainId(bytes.fromhex(installation.domain))
    if disk.read(_DESTINATION_DATABASE_URL_FILE) == database.encode():
        with suppress(ForbiddenError):
            asyncio.run(preflight.require_usable_database(url, domain))
            return True
    asyncio.run(preflight.require_usable_database(url, None))
    disk.write(_DESTINATION_DATABASE_URL_FILE, database.encode())
    return False


def write_database_password(incoming: Path, source: Path, services: Iterable[str]) -> None:
    """Write a PostgreSQL password file into the directory of each service in ``services``."""
    content = build_pgpass_content(source)
    for service in services:
        HostDisk(incoming / service).write(production.PASSWORD_FILE, content)
