"""``keystead up`` runs all of Keystead on this host, and ``keystead env`` points AWS clients at it."""

import os
import re
import shlex
import socket
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.admin.common import clone_checks
from keystead.admin.database_options import check_database_url, refuse_ignored_address
from keystead.admin.provision import up_options
from keystead.admin.provision.up_options import StoredSettings, UpOptions
from keystead.admin.provision.upgrade import settings_migration
from keystead.bootstrap.supervisor.watchdog import Watchdog
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError, UsageError
from keystead.host import cores, directory_stamp, endpoint, service_names, terminal, traces
from keystead.host.advice import format_command
from keystead.host.commands.table import COMMANDS
from keystead.host.config import request_quotas, schema, service_table, supervised
from keystead.host.config.host_settings import IDENTITY_PORT, HostSettings, TlsServerSettings
from keystead.host.config.schema import HOST_AND_PORT_PATTERN
from keystead.host.config.service_table import TLS_CERTIFICATE_FILE, select_tls_servers
from keystead.host.config.settings_file import SETTINGS_FILE, list_changes
from keystead.host.data_directory import (
    DEFAULT_ACCOUNT,
    DEFAULT_REGION,
    REGIONS_DIRECTORY,
    DataDirectory,
    check_account_and_regions,
    list_region_directories,
)
from keystead.host.endpoint import warn_of_uncertain_name, warn_of_unreadable_ca_bundle
from keystead.host.listener import (
    bind_listener,
    check_certificate_period,
    choose_public_host_name,
    is_name_covered,
)
from keystead.host.plan import IdentityEndpoint, StartupPlan, StorageStartupSettings
from keystead.host.restore_marker import require_no_unfinished_restore
from keystead.host.small_files import read_certificate_file
from keystead.host.terminal import print_message
from keystead.output.preview import Preview, announce_preview
from keystead.persistence.engines import sqlite
from keystead.primitives import presence

SUPERVISE_COMMAND: Final = "supervise"
_PORT_RELEASE_TIMEOUT_SECONDS: Final = 10.0
"""How long to wait for the processes of a killed ``keystead up`` to exit and release its ports."""
_IDENTITY_PORT_OFFSET: Final = 90
"""The distance between the default ports of the front end and the identity service."""
_MAX_PORT: Final = 65_535


def run_all_services(options: UpOptions) -> int:
    """Run all services until a signal stops them."""
    sqlite.require_supported_version()
    directory = DataDirectory(options.data.resolve())
    endpoint.reject_production_data_directory(directory.path)
    for path in (directory.path, *(directory.path / REGIONS_DIRECTORY / region for region in options.regions)):
        require_no_unfinished_restore(path)
    clone_checks.check_command(COMMANDS["up"], directory.path)  # before the stamp accepts a copy
    _check_chosen_access_key(directory, options)
    if not presence.exists(directory.path):  # bad options create no directory
        up_options.apply_options(HostSettings(), options)
    directory.prepare()
    if problem := traces.check_tracing_packages_installed(os.environ):
        terminal.print_message(problem)
    lock = directory.lock()
    try:
        settings_migration.migrate_up_settings(directory.path)
        stored = up_options.read_stored_settings(directory.path)
        up_options.require_own_archive(directory.path, stored, options)
        directory_stamp.write_stamp(directory.path)
        return _run_with_file_or_last_settings(directory, options, stored)
    finally:
        os.close(lock)


def _run_with_file_or_last_settings(directory: DataDirectory, options: UpOptions, stored: StoredSettings) -> int:
    """Start with the settings file. If an edit of it does not work, start with the last settings that did."""
    file, last = directory.path / SETTINGS_FILE, stored.applied
    failure = stored.error
    if stored.file is not None:
        has_edit = last is not None and bool(list_changes(last, stored.file))
        try:
            with ExitStack() as listeners:
                plan = _prepare_start(directory, options, stored.file, last or stored.file, listeners)
                up_options.save_and_announce(plan, stored, options)
                status, has_failed = _run_watchdog(plan)
            if not has_failed or not has_edit:
                return status
            failure = OperatorError(f"Keystead did not start with {file}", "correct the file")
        except OperatorError as error:
            if not has_edit:
                if last is not None and isinstance(error, NotFoundError):
                    error.details += (f"settings that no option names come from {file}",)
                raise
            failure = error
    if last is None:
        raise failure
    with ExitStack() as listeners:
        plan = _prepare_start(directory, options, last, last, listeners)
        warning = f"warning: {file} is not applied, so the last settings that worked stay: {failure.problem}"
        terminal.try_print_message(warning, failure.next_step)
        up_options.announce_start(plan, last, last, options)
        return _run_watchdog(plan)[0]


def _prepare_start(
    directory: DataDirectory, options: UpOptions, kept: HostSettings, last: HostSettings, listeners: ExitStack
) -> StartupPlan:
    """Check the settings with the options on top, and bind their ports in ``listeners``; raises OperatorError."""
    chosen = up_options.apply_options(kept, options)
    check_names_of_generated_certificates(directory.path, chosen, last)
    options = up_options.complete_options(options, chosen)
    timeout_seconds = 0.0 if directory.read_installation() is None else _PORT_RELEASE_TIMEOUT_SECONDS
    listener = listeners.enter_context(bind_listener(options.host, options.port, timeout_seconds=timeout_seconds))
    storage = _bind_storage_ports(directory.path, options, listeners, timeout_seconds)
    identity = _bind_identity_port(directory, options, listeners, timeout_seconds)
    options = _bind_tls_server_ports(options, listeners, timeout_seconds)
    plan = build_plan(directory, options, listener.fileno(), listener.getsockname()[1], storage, identity)
    supervised.configure_all(plan, describe_regions(plan))  # an override may have a value that its service rejects
    directory_stamp.hide_from_git(directory.path)
    check_root_secrets_exist(plan)
    announce_new_previews(directory, plan)
    return replace(plan, chosen=replace(chosen, region=plan.regions[0], account_id=plan.account_id))


def describe_regions(plan: StartupPlan) -> list[supervised.RegionSpec]:
    """Return the regions and their modules, without what only a start knows, to test the settings with them."""
    data = Path(plan.data)
    modules = {place: service_names.read_module_list(data / place.directory) for place in plan.region_directories}
    return [supervised.RegionSpec(place, "", names) for place, names in modules.items()]


def _run_watchdog(plan: StartupPlan) -> tuple[int, bool]:
    """Return the exit status, and whether the start has failed."""
    servers = (plan, plan.storage_service, plan.identity_service, *select_tls_servers(plan).values())
    inherited = tuple(server.listener for server in servers if server is not None and server.listener is not None)
    watchdog = Watchdog((SUPERVISE_COMMAND,), inherited, terminal.try_print_message, plan.to_json())
    return watchdog.run(), watchdog.has_failed_to_start


def announce_new_previews(directory: DataDirectory, plan: StartupPlan) -> None:
    """Name each preview that this start sets up for the first time."""
    if plan.devices and directory.read_installation() is None:
        announce_preview(Preview.HSMS)
    if plan.key_stores and not presence.is_dir(directory.path / service_names.KEY_STORE_SERVICE):
        announce_preview(Preview.KEY_STORES)
    if len(plan.regions) > 1 and not directory.list_additional_regions():
        announce_preview(Preview.SEVERAL_REGIONS)


def _check_chosen_access_key(directory: DataDirectory, options: UpOptions) -> None:
    """Raise OperatorError if the environment has an access key that the root user would not have."""
    chosen, variable = endpoint.read_chosen_credentials(), endpoint.CHOSEN_ACCESS_KEY_VARIABLE
    if chosen and not options.is_development:
        raise ForbiddenError(f"{variable} is for development only", "unset it, or add --dev")
    if chosen and directory.read_installation() and endpoint.read_credentials(directory.path) != chosen:
        raise ForbiddenError(f"{directory.path} has another access key", f"unset {variable}, or use new data")


def _bind_storage_ports(
    data: Path, options: UpOptions, listeners: ExitStack, timeout_seconds: float
) -> StorageStartupSettings | None:
    """Bind the storage service's port, and return all storage ports; None if storage is disabled.

    The sockets stay open until the caller closes ``listeners``. Raises OperatorError.
    """
    if not options.storage:
        return None
    from keystead.host import object_store  # noqa: PLC0415  # slow to import, and often not needed

    weed = object_store.choose_seaweedfs_build(data, options.weed)
    if weed.warning:
        terminal.print_message(weed.warning)
    next_step = "choose another port with --storage-port"
    listener = listeners.enter_context(bind_listener(options.host, options.storage_port, next_step, timeout_seconds))
    object_store_ports = object_store.reserve_ports(data, listeners)
    return StorageStartupSettings(listener.getsockname()[1], listener.fileno(), object_store_ports, weed)


def _bind_identity_port(
    directory: DataDirectory, options: UpOptions, listeners: ExitStack, timeout_seconds: float
) -> IdentityEndpoint | None:
    """Return the identity service's port, if it is enabled. Its listening socket is added to ``listeners``."""
    if not options.identity and not options.is_development:
        return None
    installation = directory.read_installation()
    if not options.identity and installation is not None:
        from keystead.admin.provision.optional_identity import check_identity_service_listed  # noqa: PLC0415  # slow to import

        if not check_identity_service_listed(directory.path, installation.domain):
            return None
    next_step = "choose another port with --identity-port"
    is_port_chosen = "--identity-port" in options.given or options.identity_port != IDENTITY_PORT
    listener = listeners.enter_context(
        _bind_identity_service_port(options.host, options.port)
        if options.is_development and not is_port_chosen
        else bind_listener(options.host, options.identity_port, next_step, timeout_seconds)
    )
    return IdentityEndpoint(listener.getsockname()[1], listener.fileno())


def _bind_tls_server_ports(options: UpOptions, listeners: ExitStack, timeout_seconds: float) -> UpOptions:
    """Bind each TLS server's port, add the sockets to ``listeners``, and return the options with those sockets."""
    bound: dict[str, Any] = {}
    for name, server in select_tls_servers(options).items():
        next_step = f"choose another port with --{name}-port"
        listener = listeners.enter_context(bind_listener(options.host, server.port, next_step, timeout_seconds))
        bound[name] = replace(server, port=listener.getsockname()[1], listener=listener.fileno())
    return replace(options, **bound)


def _bind_identity_service_port(host: str, front_end_port: int) -> socket.socket:
    """Listen on the front end's port plus a fixed offset, or on any free port if that is not possible.

    The fixed offset keeps the URL the same across restarts.
    """
    if 0 < front_end_port <= _MAX_PORT - _IDENTITY_PORT_OFFSET:
        with suppress(OperatorError):
            return bind_listener(host, front_end_port + _IDENTITY_PORT_OFFSET)
    return bind_listener(host, 0)


def check_names_of_generated_certificates(data: Path, chosen: HostSettings, last: HostSettings) -> None:
    """Raise UsageError for a new name that an existing certificate lacks. A restart only gets a message."""
    accepted = service_table.select_generated_certificates(last, last.tls_names)
    for service, names in service_table.select_generated_certificates(chosen, chosen.tls_names).items():
        option = "--tls-name" if service == service_names.FRONT_END_SERVICE else f"--{service}-tls-name"
        certificate = data / service / TLS_CERTIFICATE_FILE
        if not names or not presence.exists(certificate):
            continue
        try:
            known = {name.lower() for name in read_certificate_names(certificate)}
        except NotFoundError:
            continue  # the service reports a damaged certificate
        for name in names:
            if name.lower() in known or name in up_options.list_default_tls_names():
                continue
            problem = f"{option} has no effect, because the existing certificate lacks {name}"
            step = (
                "clients pin that certificate, so each of them would need a new one; "
                f"omit the name, or have the next start replace it: rm {shlex.quote(str(certificate))}"
            )
            if name not in accepted.get(service, ()):
                raise UsageError(problem, step)
            print_message(problem, step)


def _require_bounded_history(directory: DataDirectory) -> None:
    from keystead.admin.domain import documents  # noqa: PLC0415  # slow to import

    domain = documents.read_domain(documents.DomainDocumentLocation(data=directory.path))
    if not domain.state.parameters.has_bounded_history:
        raise UsageError(
            "--bounded-history does not change an existing installation, and this one's history is not bounded",
            "omit the option; to change that, see docs/how-to/bound-the-history.md",
        )


def build_plan(
    directory: DataDirectory,
    options: UpOptions,
    listener: int,
    port: int,
    storage: StorageStartupSettings | None = None,
    identity: IdentityEndpoint | None = None,
) -> StartupPlan:
    """Return the startup plan for ``keystead up``, from its options and the settings in the data directory.

    Raises OperatorError if an option conflicts with the existing installation, an option is missing, or a file cannot
    be used.
    """
    if (options.tls_cert is None) != (options.tls_key is None):
        raise UsageError("TLS needs a certificate and its key", "give both --tls-cert and --tls-key")
    request_quotas.parse_options(options.request_quotas)
    installation = directory.read_installation()
    first = options.regions[0] if options.regions else options.region
    region = resolve_immutable_setting(
        "region", first, None if installation is None else installation.region, DEFAULT_REGION
    )
    account = resolve_immutable_setting(
        "account", options.account_id, None if installation is None else installation.account_id, DEFAULT_ACCOUNT
    )
    regions = tuple(dict.fromkeys((region, *directory.list_additional_regions(), *options.regions)))
    check_account_and_regions(account, regions)
    directory.check_regions(regions)
    if installation is not None and "--bounded-history" in options.given:
        _require_bounded_history(directory)
    if installation is not None and (warning := clone_checks.find_machine_warning(directory.path)):
        print_message(f"warning: {warning.what}", warning.next_step)
    check_files(options)
    names = options.tls_names if options.tls_cert is None else read_certificate_names(options.tls_cert)
    warn_of_unreadable_ca_bundle(options.tls_cert)
    for certificate in (options.tls_cert, *(server.tls_cert for server in select_tls_servers(options).values())):
        if certificate is not None:
            check_certificate_period(certificate, is_new=installation is None)
    check_public_name(options.public_name, names)
    warn_of_uncertain_name(options.host, names, options.public_name)
    checked: dict[str, Any] = {
        **{
            name: _resolve_tls_paths_and_names(server, options, names)
            for name, server in select_tls_servers(options).items()
        },
        "port": port,
        "tls_cert": _resolve_optional_file(options.tls_cert),
        "tls_key": _resolve_optional_file(options.tls_key),
    }
    if options.tls_names:
        from keystead.admin.provision.setup.certificate_checks import check_tls_options  # noqa: PLC0415  # slow to import

        check_tls_options(options.tls_cert, options.tls_key, options.tls_names, Path("/"))
        front_end = directory.path / service_names.FRONT_END_SERVICE
        checked |= {"tls_cert": front_end / TLS_CERTIFICATE_FILE, "tls_key": front_end / service_table.TLS_KEY_FILE}
    checked |= {"account_id": account, "storage": bool(storage), "identity": bool(identity)}
    checked |= {"storage_port": storage.port if storage else 0, "identity_port": identity.port if identity else 0}
    checked["object_store"] = None if storage is None else f"http://127.0.0.1:{storage.object_store_ports[0]}"
    return StartupPlan(
        **options.to_settings_dict() | checked,
        data=str(directory.path),
        known_as=choose_public_host_name(options.host, names, options.public_name),
        listener=listener,
        regions=regions,
        repositories=_choose_databases(directory, regions, options),
        is_development=options.is_development,
        storage_service=storage,
        identity_service=identity,
        modules=len(options.devices) or cores.compute_module_count(cores.resolve_core_count(options.cores)),
        devices=_read_hsm_configurations(directory, options.devices),
    )


def _resolve_tls_paths_and_names(
    server: TlsServerSettings, settings: HostSettings, front_end_names: Sequence[str]
) -> TlsServerSettings:
    return replace(
        server,
        tls_cert=_resolve_optional_file(server.tls_cert),
        tls_key=_resolve_optional_file(server.tls_key),
        tls_names=choose_certificate_names(server, settings, front_end_names),
    )


def check_public_name(name: str, names: Sequence[str]) -> None:
    """Raise UsageError if clients that use this name would reject a certificate for ``names``."""
    if name and not (re.fullmatch(r"[\w.-]+|[0-9A-Fa-f:.]+", name, re.ASCII) and is_name_covered(name, names)):
        raise UsageError(
            f"the front end has no certificate that is valid for {name!r}",
            f"give a --public-name that matches {' or '.join(names)}"
            if names
            else "give it one, or omit --public-name",
        )


def choose_certificate_names(
    server: TlsServerSettings, settings: HostSettings, front_end_names: Sequence[str]
) -> tuple[str, ...]:
    """Return the names for a TLS server's generated certificate. The first one becomes its subject."""
    known_as = choose_public_host_name(settings.host, front_end_names, settings.public_name)
    return server.tls_names or tuple(dict.fromkeys((known_as, *(front_end_names or ("localhost", "127.0.0.1")))))


def _read_hsm_configurations(
    directory: DataDirectory, files: Sequence[Path]
) -> tuple[schema.HardwareSecurityModule, ...]:
    """Read the HSM settings for a first start from the ``--device`` files.

    Raises OperatorError if the data directory was already set up without HSMs.
    """
    if len(files) == 1:
        raise UsageError(
            "at least two security modules are needed, and each needs an HSM", "specify --device once per module"
        )
    if files and directory.read_installation() is not None:
        modules = [directory.path / name for name in service_names.read_module_list(directory.path)]
        if all(service_names.detect_root_slot(module) != "pkcs11" for module in modules):
            raise ForbiddenError(
                "this data directory was created without hardware security modules",
                f"omit --device, then add HSM-backed modules with {format_command('module', 'add', '--device')}",
            )
        terminal.try_print_message(
            "--device applies only to the first start, so each module keeps its hardware security module",
            f"to use another one, run {format_command('module', 'add', '--device', 'FILE')}",
        )
    return tuple(map(service_names.read_hsm_configuration, files))


def _choose_databases(directory: DataDirectory, regions: Sequence[str], options: UpOptions) -> dict[str, str]:
    """Return the database URL of each new region; raises OperatorError if it conflicts with a stored one."""
    requested = _parse_database_options(options, regions[0])
    installations = {
        location.region: DataDirectory(directory.path / location.directory).read_installation()
        for location in list_region_directories(regions)
    }
    for region, installation in installations.items():
        if installation is not None and requested.get(region) not in (None, installation.repository):
            raise ForbiddenError(
                f"the keys of {region} are not stored under the database URL that you specified",
                "omit --database; to move keys from SQLite, or to change the URL's parameters, first run "
                + format_command("repository", "move", "URL"),
            )
    created = {region: requested.get(region) for region, installation in installations.items() if installation is None}
    existing = [installation.repository for installation in installations.values() if installation is not None]
    used = [url for url in (*created.values(), *existing) if url is not None]
    if used and (None in created.values() or len(set(used)) < len(used)):
        raise UsageError("each region needs its own database", "give one --database for each --region")
    for url in filter(None, created.values()):
        refuse_ignored_address(url)
    return {region: url for region, url in created.items() if url is not None}


def _parse_database_options(options: UpOptions, first: str) -> dict[str, str]:
    """Return the database URLs from the options, by region."""
    named = tuple(dict.fromkeys(options.regions)) or (first,)
    if len(options.databases) > len(named):
        raise UsageError("there are more databases than regions", "name a --region for each --database")
    for url in options.databases:
        check_database_url(url)
    return dict(zip(named, options.databases, strict=False))


def read_certificate_names(certificate: Path) -> tuple[str, ...]:
    """Return the host names in a certificate file; raises NotFoundError."""
    from keystead.primitives.certificates import read_subject_names  # noqa: PLC0415  # slow to import, and often not needed

    path = _resolve_file(certificate)
    try:
        return read_subject_names(read_certificate_file(path))
    except OSError, FormatError:
        raise NotFoundError(f"cannot read a certificate in {path}", "name a PEM file with --tls-cert") from None


def check_files(options: HostSettings) -> None:
    """Validate the files that the services will read; raises OperatorError.

    A service would report a bad file only in its log, so the files are checked here first. The code that parses each
    file is imported only when needed.
    """
    if options.tls_cert is not None and options.tls_key is not None:
        from keystead.host.listener import ReloadableCertificate  # noqa: PLC0415

        ReloadableCertificate(str(_resolve_file(options.tls_cert)), str(_resolve_file(options.tls_key)))
    if options.attestation_roots:
        from keystead.bootstrap.security_module import load_attestation_verifier  # noqa: PLC0415
        from keystead.primitives.randomness import SystemRandomness  # noqa: PLC0415

        load_attestation_verifier([str(_resolve_file(path)) for path in options.attestation_roots], SystemRandomness())
    if options.key_stores is not None:
        from keystead.bootstrap.key_stores import load_backends  # noqa: PLC0415
        from keystead.host.system import HostClock  # noqa: PLC0415

        load_backends(_resolve_file(options.key_stores, "TOML"), HostClock())
    check_archives(options.audit_archives)
    check_issuer_hosts(options.issuer_hosts)
    check_identity_names(options.identity_names, has_service=True)


def check_identity_names(names: Sequence[str], *, has_service: bool) -> None:
    """Raise UsageError unless each ``--identity-name`` is HOST or HOST:PORT and the identity service is enabled."""
    if names and not has_service:
        raise UsageError("--identity-name needs an identity service", "add --identity")
    for name in names:
        if re.match(HOST_AND_PORT_PATTERN, name) is None:
            raise UsageError(f"{name!r} is not HOST or HOST:PORT", "do not include https:// or a path")


def check_issuer_hosts(hosts: Sequence[str]) -> None:
    """Raise UsageError for an issuer host that is not a valid host name."""
    for host in hosts:
        if re.match(HOST_AND_PORT_PATTERN, host) is None:
            raise UsageError(f"{host!r} is not a valid host name", "do not include https:// or a path")


def check_archives(archives: Sequence[str], *, warns: bool = True) -> None:
    """Raise OperatorError for an unusable archive destination, and warn about a missing directory."""
    if not archives:
        return
    from keystead.bootstrap.archiver import open_destinations  # noqa: PLC0415

    open_destinations(schema.AuditConfiguration("", "", "", list(archives)))
    for destination in archives:
        # No error, because keys must be usable even if the archive's disk is missing.
        if warns and "://" not in destination and not presence.is_dir(Path(destination)):
            terminal.try_print_message(f"the audit trails stay on this disk until there is a directory {destination}")


def check_root_secrets_exist(plan: StartupPlan) -> None:
    """Raise NotFoundError if no module of a region has the root secret that decrypts its state file.

    This happens after a restore, because root secrets that were only in memory are lost.
    """
    for region in plan.region_directories:
        directory = DataDirectory(Path(plan.data) / region.directory)
        if directory.read_installation() is None:
            continue
        modules = [directory.path / name for name in service_names.read_module_list(directory.path)]
        if not any(
            presence.exists(module / service_names.HSM_CONFIG_FILE)
            or [*presence.glob(module, service_names.ROOT_SECRET_FILE_PATTERN)]
            for module in modules
        ):
            raise NotFoundError(
                f"the keys of {region.region} cannot be decrypted, because every module's root secret is missing",
                f"copy a module's {service_names.ROOT_SECRET_FILE_PATTERN} files beside its module.sealed in "
                f"{directory.path}; if they are lost, use a recovery member (docs/how-to/disaster-recovery.md): "
                f"{format_command('recovery', 'begin', data=directory.path)}",
            )


def resolve_immutable_setting(name: str, requested: str | None, recorded: str | None, default: str) -> str:
    """Return the value of a setting that cannot change once the data directory has been created.

    For a new directory, that is ``requested`` or else ``default``. For an existing one, it is ``recorded``, and
    requesting another value raises ForbiddenError.
    """
    if recorded is None:
        return requested or default
    if requested not in (None, recorded):
        raise ForbiddenError(
            f"this data directory was created for {name} {recorded}",
            f"omit the {name}, or specify {recorded} first. Another {name} needs a new data directory or host",
        )
    return recorded


def _resolve_optional_file(path: Path | None, kind: str = "PEM") -> Path | None:
    return None if path is None else _resolve_file(path, kind)


def _resolve_file(path: Path, kind: str = "PEM") -> Path:
    if not presence.is_file(path):
        raise NotFoundError(f"there is no file {path}", f"specify the path of a {kind} file")
    return path.absolute()  # not resolved: a renewed certificate may be behind the same link
