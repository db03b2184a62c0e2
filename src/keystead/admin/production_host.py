"""Builds a production host from a data directory in the format of ``keystead up``.

That directory is called ``incoming``, and each of its files is moved to its production location. Every step can
therefore be repeated, and a complete data directory, such as a restored one, only needs to be moved.
"""

import asyncio
import re
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from types import MappingProxyType
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.admin import adopting, own_database, placing, production_storage, units, up
from keystead.admin.console import command
from keystead.admin.domain import files
from keystead.admin.host_options import HostOptions, MadeHost
from keystead.admin.runners import RUNNERS
from keystead.bootstrap import configured
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, OperatorError, RepositoryUnavailable, UnreachableError, UsageError
from keystead.host import (
    data_directory,
    endpoint,
    folders,
    listener,
    pods,
    production,
    role_configuration,
    roles,
    terminal,
)
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.operators import PERMISSIONS
from keystead.host.plan import Plan
from keystead.host.system import HostDisk, sync_names
from keystead.identifiers import DomainId
from keystead.persistence import new_user, sqlite
from keystead.persistence.engine import display_name

_FINISHED: Final = "incoming.finished"
"""The name that the incoming directory gets once all its files are installed."""
_TARGET: Final = "database"
"""File in the incoming directory that records the database to which the repository is being moved."""
PATIENCE: Final = 120.0
"""How long to wait for keys to become usable after a start."""
_NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,47}")
_TAKEN: Final = {roles.PERSON, *PERMISSIONS} - {roles.LINK}
"""Operator names that a new domain already uses."""


@contextmanager
def making(options: HostOptions) -> Iterator[DataDirectory]:
    """Lock a host against other commands, and yield its incoming data directory.

    Raises OperatorError for invalid options before anything is created.
    """
    _check(options)
    RUNNERS[options.layout].install(options.root)
    accounts = RUNNERS[options.layout].accounts(options.root)
    for folder in (production.folder_of(roles.MODULES[0]), *placing.PLACED.values()):
        accounts.owner(folder.user, folder.group)
    with _locked(options.state) as state:
        _discard(state / _FINISHED)
        incoming = DataDirectory(state / production.INCOMING)
        placing.take(incoming.path)
        yield incoming


def complete_host(incoming: DataDirectory, options: HostOptions) -> Installation | None:
    """Return the installation record of a fully installed host; None if there is still work to do."""
    if incoming.installation() is not None:
        return None
    complete = adopting.adopt(options.root)
    if complete is not None:
        up.choose("region", options.region, complete.region, "")
    return complete


def prepare(incoming: DataDirectory, options: HostOptions) -> None:
    """Create an empty incoming directory; raises ForbiddenError if another installation's files exist."""
    _require_unused(options.root)
    incoming.prepare()


def check_database(options: HostOptions, domain: str | None = None) -> None:
    """Raise OperatorError unless the services will be able to use the database.

    The database must hold the ``domain`` that the host joins, or no domain if a new one is created.
    """
    if options.database is None or RUNNERS[options.layout].has_pods:  # only the pods may be able to reach it
        return
    if options.has_own_database:  # it does not exist yet, or admits this host only after a quorum approves it
        return
    with TemporaryDirectory() as folder:
        if options.database_password is not None:
            HostDisk(Path(folder)).write(production.PASSWORD, password_file(options.database_password))
        url = production.with_password(options.database, Path(folder) if options.database_password else None)
        try:
            asyncio.run(new_user.require_usable(url, None if domain is None else DomainId(bytes.fromhex(domain))))
        except RepositoryUnavailable as error:
            raise OperatorError(
                f"cannot use the database: {error}", "check its address, and run the command again"
            ) from None


def start(options: HostOptions, *, waits: bool = False) -> None:
    """Start the services of a complete host if ``--start`` was given, and optionally wait until keys are usable."""
    if not options.start:
        return
    has_devices = any(production.CONFIGURATION.glob("device-*.toml"))
    units.start(roles.read_roster(options.state), devices=has_devices)
    if waits:
        asyncio.run(_until_healthy(options.state))
        terminal.print_message("the host has started, and keys can be used")


async def _until_healthy(state: Path) -> None:
    found = endpoint.read_endpoint(state)
    url = urlsplit(found.url)
    try:
        async with asyncio.timeout(PATIENCE):
            await endpoint.until_healthy(found.host, url.port or 0, tls=url.scheme == "https")
    except TimeoutError:
        raise UnreachableError("the host has started, but keys cannot be used", command("status", data=state)) from None


def first_plan(
    incoming: DataDirectory, options: HostOptions, operators: Mapping[str, Path] = MappingProxyType({})
) -> Plan:
    """Return the plan for a first start that serves no clients. ``operators`` maps people's names to key files."""
    region = options.region or data_directory.DEFAULT_REGION
    account = options.account_id or data_directory.DEFAULT_ACCOUNT
    data_directory.check_choices(account, [region])
    pod_roles = pods.running(roles.first_modules(options.modules), identity=options.identity)
    return Plan(
        data=str(incoming.path),
        host=options.host,
        known_as=options.host,
        port=options.port,
        listener=-1,
        regions=(region,),
        account_id=account,
        modules=options.modules,
        devices=tuple(map(roles.read_device, options.devices)),
        operators={name: str(file) for name, file in operators.items()},
        quorum=options.quorum,
        name=options.name,
        hosts=tuple(map(pods.host_of, pod_roles)) if RUNNERS[options.layout].has_pods else (),
        lists_storage=options.object_store is not None,
        lists_identity=options.identity,
    )


def finish(incoming: DataDirectory) -> None:
    """Remove the incoming directory after all its files have been installed."""
    finished = incoming.path.with_name(_FINISHED)
    incoming.path.rename(finished)
    _discard(finished)


def _discard(finished: Path) -> None:
    if finished.is_dir():
        HostDisk(finished).remove(str(data_directory.CREDENTIALS))
        shutil.rmtree(finished)
        sync_names(finished.parent)


def _check(options: HostOptions) -> None:
    """Raise OperatorError for invalid options, before anything is created."""
    if options.has_own_database:
        own_database.check(options)
    elif options.database is not None:
        up.check_database(options.database)
    elif options.database_password is not None:
        raise UsageError("a SQLite file has no password", "omit --database-password-file, or give --database")
    up.check_issuer_hosts(options.issuer_hosts)
    up.check_identity_names(options.identity_names, has_service=options.identity)
    RUNNERS[options.layout].check(options)
    if options.start and not (RUNNERS[options.layout].has_units and options.root == Path("/")):
        raise UsageError("--start works only for the systemd units of this host", "omit --start")
    _check_certificate(options)
    _check_identity_certificate(options)
    if options.address:
        configured.tcp_address(options.address)
        if not options.name:
            raise UsageError("only a host with a name can be joined with others", "give --name, or omit --address")
    if options.name and not is_free_name(options.name):
        raise UsageError(f"{options.name!r} is not a valid host name", "use a short lowercase name, such as host-a")


def is_free_name(name: str) -> bool:
    """Return whether a host or a person can have this name in a new domain."""
    return _NAME.fullmatch(name) is not None and name not in _TAKEN


def _check_certificate(options: HostOptions) -> None:
    """Raise OperatorError unless the front end's TLS options are valid for its listen address."""
    if (options.tls_cert is None) != (options.tls_key is None):
        raise UsageError("TLS needs a certificate and its key", "give both --tls-cert and --tls-key")
    if options.tls_cert is not None and options.tls_names:
        raise UsageError("there can be only one certificate", "give either --tls-cert or --tls-name")
    listener.check_exposure(options.host, tls=options.tls_cert is not None or bool(options.tls_names))
    if options.tls_cert is not None and options.tls_key is not None:
        _check_files(options.tls_cert, options.tls_key, options.root)


def _check_identity_certificate(options: HostOptions) -> None:
    """Raise OperatorError unless the identity service has its own certificate, if it needs one."""
    certificate, key = options.identity_tls_cert, options.identity_tls_key
    if (certificate is None) != (key is None) or (certificate is not None and not options.identity):
        raise UsageError(
            "the identity service needs a certificate and its key",
            "give --identity with both --identity-tls-cert and --identity-tls-key",
        )
    if not options.identity or RUNNERS[options.layout].has_pods:
        return
    if options.tls_cert is not None and key in (None, options.tls_key):
        raise UsageError(
            "with the front end's TLS key, a compromised front end could impersonate the identity service",
            "give a certificate with another key: --identity-tls-cert and --identity-tls-key",
        )
    if certificate is not None and key is not None:
        _check_files(certificate, key, options.root)


def _check_files(certificate: Path, key: Path, root: Path) -> None:
    if not (certificate.is_absolute() and key.is_absolute()):
        raise UsageError("the services run in another directory", "give absolute paths for the certificate and key")
    listener.Certificate(str(placing.inside(root, certificate)), str(placing.inside(root, key)))


@contextmanager
def _locked(state: Path) -> Iterator[Path]:
    """Create the state directory if necessary, and lock it against other commands."""
    try:
        state.mkdir(mode=0o755, parents=True, exist_ok=True)
    except OSError as error:
        raise OperatorError(f"cannot create {state}: {error.strerror}", "run the command as root") from None
    folders.require_own(state)
    folders.private(state)
    disk = HostDisk(state)
    disk.hold()
    try:
        yield state
    finally:
        disk.release()


def _require_unused(root: Path) -> None:
    for place in (production.STATE, production.CONFIGURATION):
        folder = placing.inside(root, place)
        for path in sorted(folder.iterdir()) if folder.is_dir() else ():
            role = path.stem if path.suffix == ".toml" else path.name
            is_ours = role.startswith(("module-", "device-")) or role in placing.PLACED
            if is_ours and (path.is_file() or any(path.iterdir())):
                raise ForbiddenError(
                    f"{path} belongs to another installation, whose {data_directory.INSTALLATION} is missing",
                    "restore that file from a backup, or move the others away",
                )


def settle(incoming: DataDirectory, options: HostOptions) -> MadeHost:
    """Move all files to their locations and write the configuration. Can be repeated after an interruption."""
    if (objects := incoming.path / data_directory.OBJECT_STORE).exists():
        raise ForbiddenError(
            f"the objects in {objects} would be lost, since their object store runs only under keystead up",
            "copy them as docs/how-to/store-objects.md says, and move that directory away",
        )
    if options.object_store is not None:
        production_storage.prepare(options.object_store, incoming.path, options.state)
    decided = _decided(incoming, options)
    choices = _choices(decided, roles.read_roster(incoming.path), incoming.path, options)
    return RUNNERS[options.layout].place(incoming.path, decided, choices, options)


def _decided(incoming: DataDirectory, options: HostOptions) -> Installation:
    """Return the installation record of the first start, after moving the keys to the chosen database."""
    decided = incoming.installation()
    if decided is None:
        raise OperatorError(f"{incoming.path} is incomplete", "run the command again")
    up.choose("region", options.region, decided.region, "")
    up.choose("account", options.account_id, decided.account_id, "")
    if incoming.further_regions():
        raise ForbiddenError(
            f"{incoming.path} has several regions, but a host in production has one", "use it with keystead up"
        )
    if options.has_own_database and decided.repository in {None, options.database}:  # the latter if the host joins
        own_database.set_up(incoming.path, decided.domain, options, is_first=decided.repository is None)
    return _use_database(incoming, decided, options)


def _choices(
    decided: Installation, modules: tuple[str, ...], incoming: Path, options: HostOptions
) -> production.Choices:
    certificate, key = options.tls_cert, options.tls_key
    devices = _devices(decided, modules, incoming, options)
    names = options.tls_names
    if names:
        certificate, key = production.CERTIFICATE, production.CERTIFICATE_KEY
    elif certificate is not None:
        names = up.names_in(placing.inside(options.root, certificate))
    return production.Choices(
        **options.settings() | {"tls_cert": certificate, "tls_key": key},
        domain=decided.domain,
        region=decided.region,
        modules={name: roles.root_slot_of(incoming / name) == "memory" for name in modules},
        devices=devices,
        database=decided.repository,
        password=options.has_credentials,
        known_as=up.known_as(options.host, names),
        object_store=None if options.object_store is None else options.object_store.url,
        identity=choose_identity_certificate(options) if options.identity else None,
        metrics_host=RUNNERS[options.layout].metrics_host,
    )


def choose_identity_certificate(options: HostOptions) -> production.IdentityService:
    """Return the identity service's certificate: the operator's, a self-signed one for ``tls_names``, or none."""
    certificate, key, names = options.identity_tls_cert, options.identity_tls_key, options.tls_names
    if certificate is not None:
        names = up.names_in(placing.inside(options.root, certificate))
    elif names:
        certificate, key = production.IDENTITY_CERTIFICATE, production.IDENTITY_CERTIFICATE_KEY
    return production.IdentityService(up.known_as(options.host, names), certificate, key)


def _devices(
    decided: Installation, modules: tuple[str, ...], incoming: Path, options: HostOptions
) -> dict[str, role_configuration.HardwareSecurityModule]:
    """Return each module's hardware security module, and give each device service its PIN and the domain ID."""
    found = {}
    for name in modules:
        folders = incoming / name, options.state / name  # an interrupted command may have moved it already
        for file in (folder / roles.DEVICE_FILE for folder in folders if (folder / roles.DEVICE_FILE).exists()):
            found[name] = roles.read_device(file)
            disk = HostDisk(incoming / roles.device_of(name))
            disk.write(production.DEVICE_PIN, files.read(Path(found[name].pin_file)))
            disk.write(production.DEVICE_DOMAIN, decided.domain.encode())
    if found and not RUNNERS[options.layout].has_libraries:
        raise ForbiddenError(
            f"{', '.join(found)} has a hardware security module, whose library is not in the container images",
            "choose --layout systemd",
        )
    return found


def _use_database(incoming: DataDirectory, decided: Installation, options: HostOptions) -> Installation:
    """Move the repository to the chosen database, and give the password to the services that use it."""
    if options.database is None:
        return decided
    if options.database_password is not None:
        write_password(incoming.path, options.database_password, has_storage=options.object_store is not None)
    if decided.repository == options.database:
        return decided
    if decided.repository is not None:
        raise ForbiddenError(f"the keys are in {display_name(decided.repository)} already", "omit --database")
    source, directory = incoming.path / data_directory.REPOSITORY, incoming.path / roles.COORDINATOR
    url = production.with_password(options.database, directory if options.has_credentials else None)
    try:
        if not _was_moved(incoming, decided, options.database, url, is_reachable=not RUNNERS[options.layout].has_pods):
            sqlite.upgrade(source)
            RUNNERS[options.layout].move_database(source, url)
    except RepositoryUnavailable as error:
        raise OperatorError(f"cannot use the database: {error}", "check it, and run the command again") from None
    chosen = msgspec.structs.replace(decided, repository=options.database)
    incoming.replace_installation(chosen)
    for path in incoming.path.glob(f"{data_directory.REPOSITORY}*"):
        path.unlink()
    return chosen


def _was_moved(incoming: DataDirectory, decided: Installation, database: str, url: str, *, is_reachable: bool) -> bool:
    """Return whether an interrupted command has already moved the repository, which happens atomically.

    The database is recorded while it is still empty, so any data of this domain found there later must come from that
    command.
    """
    if not is_reachable:
        return False
    disk, domain = HostDisk(incoming.path), DomainId(bytes.fromhex(decided.domain))
    if disk.read(_TARGET) == database.encode():
        with suppress(ForbiddenError):
            asyncio.run(new_user.require_usable(url, domain))
            return True
    asyncio.run(new_user.require_usable(url, None))
    disk.write(_TARGET, database.encode())
    return False


def write_password(incoming: Path, source: Path, *, has_storage: bool = False) -> None:
    """Give each service that uses the database a PostgreSQL password file."""
    content = password_file(source)
    for role in (
        roles.COORDINATOR,
        roles.AUTHENTICATION,
        roles.CRYPTOGRAPHY,
        *([roles.STORAGE] if has_storage else []),
    ):
        HostDisk(incoming / role).write(production.PASSWORD, content)


def password_file(source: Path) -> bytes:
    """Return the content of a PostgreSQL password file for the password in ``source``."""
    password = decode_text(files.read(source)).rstrip("\r\n")
    return f"*:*:*:*:{password}\n".encode()  # not escaped: asyncpg takes the rest of the line as it is
