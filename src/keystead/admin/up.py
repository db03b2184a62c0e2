"""``keystead up`` runs all of Keystead on this host, and ``keystead env`` points AWS clients at it."""

import os
import re
from collections.abc import Sequence
from contextlib import ExitStack
from ipaddress import ip_address
from pathlib import Path
from typing import Final
from urllib.parse import parse_qs, urlsplit

from keystead.bootstrap.supervisor.watchdog import Watchdog
from keystead.errors import ForbiddenError, FormatError, NotFoundError, UsageError
from keystead.host import cores, endpoint, request_quotas, role_configuration, roles, terminal, traces
from keystead.host.configuring import Settings
from keystead.host.data_directory import DEFAULT_ACCOUNT, DEFAULT_REGION, DataDirectory, check_choices, places
from keystead.host.listener import bind, check_exposure
from keystead.host.plan import IdentityEndpoint, Plan, Storage
from keystead.host.role_configuration import AUTHORITY_PATTERN
from keystead.persistence.engine import display_name, is_url

SUPERVISE: Final = "supervise"
_HOST: Final = re.compile(r"[A-Za-z0-9.-]+(?::[0-9]{1,5})?")
_ENDING: Final = 10.0
"""How long to wait for the processes of a killed ``keystead up`` to exit and release its ports."""


class UpOptions(Settings, frozen=True, kw_only=True):
    """The options of ``keystead up``. None means the value from the first start, or else the default."""

    data: Path
    regions: tuple[str, ...]
    """The first one must be the region of the first start."""
    account_id: str | None
    databases: tuple[str, ...] = ()
    """URLs of PostgreSQL databases for the repositories of ``regions``, in the same order."""
    metrics_port: int | None = None
    storage_port: int | None = None
    """None if there is no storage service."""
    weed: Path | None = None
    """The operator's own build of SeaweedFS; None for the one in the storage extra."""
    identity_port: int | None = None
    """None if there is no identity service."""
    devices: tuple[Path, ...] = ()
    """Files that describe the hardware security modules for the first start."""


def run_service(options: UpOptions) -> int:
    """Run all services until a signal stops them."""
    check_exposure(options.host, tls=options.tls_cert is not None)
    directory = DataDirectory(options.data.resolve())
    endpoint.require_own_roles(directory.path)
    directory.prepare()
    if problem := traces.missing_packages(os.environ):
        terminal.print_message(problem)
    lock = directory.lock()
    try:
        with ExitStack() as listeners:
            patience = 0.0 if directory.installation() is None else _ENDING
            listener = listeners.enter_context(bind(options.host, options.port, patience=patience))
            storage = _storage(directory.path, options, listeners, patience)
            identity = _identity(options, listeners, patience)
            plan = make_plan(directory, options, listener.fileno(), listener.getsockname()[1], storage, identity)
            check_modules(plan)
            inherited = (listener.fileno(), *(one.listener for one in (storage, identity) if one is not None))
            return Watchdog((SUPERVISE, plan.written()), inherited, terminal.try_print_message).run()
    finally:
        os.close(lock)


def _storage(data: Path, options: UpOptions, listeners: ExitStack, patience: float) -> Storage | None:
    """Return the ports of the storage service, if it is enabled; raises OperatorError.

    Its listening socket is added to ``listeners``, so that it stays open as long as the others.
    """
    if options.storage_port is None:
        return None
    from keystead.host import object_store  # noqa: PLC0415  # slow to import, and often not needed

    weed = object_store.choose_build(data, options.weed)
    if weed.warning:
        terminal.print_message(weed.warning)
    next_step = "choose another port with --storage-port"
    listener = listeners.enter_context(bind(options.host, options.storage_port, next_step, patience))
    return Storage(listener.getsockname()[1], listener.fileno(), object_store.free_ports(data), weed)


def _identity(options: UpOptions, listeners: ExitStack, patience: float) -> IdentityEndpoint | None:
    """Return the port of the identity service, if it is enabled; like ``_bind_storage_ports``."""
    if options.identity_port is None:
        return None
    next_step = "choose another port with --identity-port"
    listener = listeners.enter_context(bind(options.host, options.identity_port, next_step, patience))
    return IdentityEndpoint(listener.getsockname()[1], listener.fileno())


def show_environment(data: Path, *, as_json: bool) -> int:
    """Print the environment variables that point AWS clients at the service."""
    found = endpoint.variables(data.resolve())
    if as_json:
        terminal.show_json(found)
    else:
        terminal.show(*endpoint.export_lines(found))
    if "AWS_ACCESS_KEY_ID" not in found:
        terminal.print_message(f"the root user's access key is not kept here: {endpoint.another_access_key(data)}")
    return terminal.Exit.DONE


def make_plan(
    directory: DataDirectory,
    options: UpOptions,
    listener: int,
    port: int,
    storage: Storage | None = None,
    identity: IdentityEndpoint | None = None,
) -> Plan:
    """Return the plan for this start.

    Raises OperatorError if an option contradicts the first start, an option is missing, or a file cannot be used.
    """
    if (options.tls_cert is None) != (options.tls_key is None):
        raise UsageError("TLS needs a certificate and its key", "give both --tls-cert and --tls-key")
    request_quotas.read(options.request_quotas)
    decided = directory.installation()
    first = options.regions[0] if options.regions else None
    region = choose("region", first, None if decided is None else decided.region, DEFAULT_REGION)
    account = choose("account", options.account_id, None if decided is None else decided.account_id, DEFAULT_ACCOUNT)
    regions = tuple(dict.fromkeys((region, *directory.further_regions(), *options.regions)))
    check_choices(account, regions)
    directory.check_new_regions(regions)
    _check_files(options)
    checked = {
        "port": port,
        "tls_cert": _absolute(options.tls_cert),
        "tls_key": _absolute(options.tls_key),
        "attestation_roots": tuple([_file(path) for path in options.attestation_roots]),
        "key_stores": _absolute(options.key_stores, "TOML"),
        "audit_archives": tuple(map(_destination, options.audit_archives)),
    }
    return Plan(
        **options.settings() | checked,
        data=str(directory.path),
        known_as=known_as(options.host, () if options.tls_cert is None else names_in(options.tls_cert)),
        listener=listener,
        regions=regions,
        account_id=account,
        repositories=_repositories(directory, regions, options),
        metrics_port=options.metrics_port,
        storage=storage,
        identity=identity,
        modules=len(options.devices) or cores.modules(cores.chosen(options.cores)),
        devices=_devices(directory, options.devices),
    )


def _devices(directory: DataDirectory, files: Sequence[Path]) -> tuple[role_configuration.HardwareSecurityModule, ...]:
    """Return the hardware security modules for a first start; raises OperatorError if existing modules have none."""
    if len(files) == 1:
        raise UsageError(
            "at least two security modules are needed, each with a hardware security module", "repeat --device for each"
        )
    if files and directory.installation() is not None:
        modules = [directory.path / name for name in roles.read_roster(directory.path)]
        if all(roles.root_slot_of(module) != "pkcs11" for module in modules):
            raise ForbiddenError(
                "this data directory was created without hardware security modules",
                "omit --device, and add modules that have one: keystead module add --device",
            )
    return tuple(map(roles.read_device, files))


def check_database(url: str) -> None:
    """Raise UsageError unless this is a PostgreSQL URL without a password."""
    if not is_url(url):
        raise UsageError(f"{display_name(url)} is not the URL of a database", "write postgresql://USER@HOST/DATABASE")
    parts = urlsplit(url)
    if parts.password is not None or "password" in parse_qs(parts.query):
        raise UsageError(
            "the URL has a password, which other users of this host could see",
            "put it into ~/.pgpass or the environment variable PGPASSWORD",
        )


def _repositories(directory: DataDirectory, regions: Sequence[str], options: UpOptions) -> dict[str, str]:
    """Return the database URL of each new region; raises OperatorError if an option contradicts a first start."""
    requested = _requested_databases(options, regions[0])
    decided = {
        place.region: DataDirectory(directory.path / place.directory).installation() for place in places(regions)
    }
    for region, installation in decided.items():
        if installation is not None and requested.get(region) not in (None, installation.repository):
            raise ForbiddenError(
                f"the keys of {region} are in another repository", "move them there with keystead repository move"
            )
    created = {region: requested.get(region) for region, installation in decided.items() if installation is None}
    existing = [installation.repository for installation in decided.values() if installation is not None]
    used = [url for url in (*created.values(), *existing) if url is not None]
    if used and (None in created.values() or len(set(used)) < len(used)):
        raise UsageError("each region needs its own database", "give one --database for each --region")
    return {region: url for region, url in created.items() if url is not None}


def _requested_databases(options: UpOptions, first: str) -> dict[str, str]:
    """Return the database URLs from the options, by region."""
    named = tuple(dict.fromkeys(options.regions)) or (first,)
    if len(options.databases) > len(named):
        raise UsageError("there are more databases than regions", "name a --region for each --database")
    for url in options.databases:
        check_database(url)
    return dict(zip(named, options.databases, strict=False))


def known_as(host: str, names: Sequence[str]) -> str:
    """Return the host name for client URLs, preferring one of the certificate's ``names``."""
    usable = [name for name in names if not name.startswith("*")]
    if usable:
        return host if host in usable else usable[0]
    try:
        everywhere = ip_address(host).is_unspecified
    except ValueError:
        everywhere = False
    return "localhost" if everywhere else host


def names_in(certificate: Path) -> tuple[str, ...]:
    """Return the host names in a certificate file; raises NotFoundError."""
    from keystead.primitives.certificates import names  # noqa: PLC0415  # slow to import, and often not needed

    path = _file(certificate)
    try:
        return names(path.read_bytes())
    except (OSError, FormatError):
        raise NotFoundError(
            f"cannot read a certificate in {path}", "name a PEM file with --tls-cert, saved as ASCII or UTF-8"
        ) from None


def _check_files(options: UpOptions) -> None:
    """Check the files that services read later, where errors would only reach logs; raises OperatorError.

    The Python modules that read these files are imported only when needed.
    """
    if options.tls_cert is not None and options.tls_key is not None:
        from keystead.host.listener import Certificate  # noqa: PLC0415

        Certificate(str(_file(options.tls_cert)), str(_file(options.tls_key)))
    if options.attestation_roots:
        from keystead.bootstrap.security_module import attestation  # noqa: PLC0415
        from keystead.primitives.randomness import SystemRandomness  # noqa: PLC0415

        attestation([str(_file(path)) for path in options.attestation_roots], SystemRandomness())
    if options.key_stores is not None:
        from keystead.bootstrap.key_stores import read_backing  # noqa: PLC0415
        from keystead.host.system import HostClock  # noqa: PLC0415

        read_backing(_file(options.key_stores, "TOML"), HostClock())
    check_archives(options.audit_archives)
    check_issuer_hosts(options.issuer_hosts)
    check_identity_names(options.identity_names, has_service=options.identity_port is not None)


def check_identity_names(names: Sequence[str], *, has_service: bool) -> None:
    """Raise UsageError for a name that no client could sign a request for, or names without an identity service."""
    if names and not has_service:
        raise UsageError("--identity-name needs an identity service", "add --identity")
    for name in names:
        if re.match(AUTHORITY_PATTERN, name) is None:
            raise UsageError(f"{name!r} is not HOST or HOST:PORT", "write it without https:// and a path")


def check_issuer_hosts(hosts: Sequence[str]) -> None:
    """Raise UsageError for an issuer host that is not a valid host name."""
    for host in hosts:
        if _HOST.fullmatch(host) is None:
            raise UsageError(f"{host!r} is not a valid host name", "write it without https:// and a path")


def check_archives(archives: Sequence[str]) -> None:
    """Raise OperatorError for an unusable archive destination, and warn about a missing directory."""
    if not archives:
        return
    from keystead.bootstrap.archiver import destinations  # noqa: PLC0415

    destinations(role_configuration.AuditConfiguration("", "", "", list(archives)))
    for place in archives:
        if "://" not in place and not Path(place).is_dir():  # keys must be usable even if its disk is missing
            terminal.try_print_message(f"the audit trails stay on this disk until there is a directory {place}")


def check_modules(plan: Plan) -> None:
    """Raise NotFoundError if no module of a region has the root slot that it needs to open its own file.

    This happens after a restore, because root secrets that were only in memory are lost.
    """
    for place in plan.places:
        directory = DataDirectory(Path(plan.data) / place.directory)
        if directory.installation() is None:
            continue
        modules = [directory.path / name for name in roles.read_roster(directory.path)]
        if not any(
            (module / roles.DEVICE_FILE).exists() or [*module.glob(roles.ROOT_SLOT_FILES)] for module in modules
        ):
            raise NotFoundError(
                f"no module of {place.region} has a root slot, so its keys cannot be decrypted",
                f"copy a module's {roles.ROOT_SLOT_FILES} files beside its module.sealed in {directory.path}; "
                "if they are lost, see docs/how-to/disaster-recovery.md",
            )


def choose(name: str, requested: str | None, decided: str | None, default: str) -> str:
    """Return the value from the first start, or else the option or default; raises ForbiddenError on a conflict."""
    if decided is None:
        return requested or default
    if requested not in (None, decided):
        raise ForbiddenError(
            f"this data directory was created for {name} {decided}",
            f"omit the option, name {decided} first, or choose another directory with --data",
        )
    return decided


def _destination(place: str) -> str:
    """Return a URL unchanged, or the absolute path of a directory."""
    return place if "://" in place else str(Path(place).absolute())


def _absolute(path: Path | None, kind: str = "PEM") -> Path | None:
    return None if path is None else _file(path, kind)


def _file(path: Path, kind: str = "PEM") -> Path:
    if not path.is_file():
        raise NotFoundError(f"there is no file {path}", f"name a {kind} file")
    return path.absolute()  # not resolved: a renewed certificate may be behind the same link
