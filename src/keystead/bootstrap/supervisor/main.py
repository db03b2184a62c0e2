"""The supervisor's entry point: creates the domain if there is none, then runs all services until a signal."""

import asyncio
import os
import shlex
import shutil
import sys
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.bootstrap.runtime.process import run_event_loop, wait_for_stop_signal
from keystead.bootstrap.supervisor import settings_changes
from keystead.bootstrap.supervisor.backup_writer import watch_backup_requests
from keystead.bootstrap.supervisor.children import Supervisor
from keystead.bootstrap.supervisor.watchdog import READY_STATUS_BYTE
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from keystead.core.identities.newer_users import FORGOTTEN_USERS_PROBLEM, read_notice_record
from keystead.core.metrics import LOST_DATABASE_WRITES_METRIC
from keystead.core.ports import Network, Randomness
from keystead.errors import ForbiddenError, KeysteadError, OperatorError, PeerUnavailable, Refusal
from keystead.host import endpoint, service_names, volumes
from keystead.host.advice import format_command
from keystead.host.config import supervised
from keystead.host.config.service_table import SERVICES, select_generated_certificates, select_tls_servers
from keystead.host.data_directory import (
    DOMAIN_DIRECTORY,
    LOG_DIRECTORY,
    OBJECT_STORE_DIRECTORY,
    RUN_DIRECTORY,
    DataDirectory,
    RegionDirectory,
    locate_repository,
)
from keystead.host.exit_status import EXIT_STATUSES
from keystead.host.os_errors import convert_os_error
from keystead.host.plan import StartupPlan
from keystead.host.startup_time import extend_startup_timeout
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, try_print_lines, try_print_message
from keystead.primitives import presence
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.monitoring import read_report

type FirstStart[T] = Callable[[StartupPlan, RegionDirectory, Supervisor, Network, Randomness], Coroutine[Any, Any, T]]
"""A function that starts the services needed to initialize a new data directory, and returns when it is set up."""

MODULE_LIST_POLL_INTERVAL_SECONDS: Final = 0.5
DISCONNECT_GRACE_SECONDS: Final = 3.0
"""Time for services to disconnect from a removed module. They reload their configuration every second."""
PROGRESS_INTERVAL_SECONDS: Final = 2.0
"""How often to check, and print, what a slow start is waiting for."""
STARTUP_TIMEOUT_SECONDS: Final = 60.0
"""For the first attempt, with a short history. A restarted supervisor has no timeout, because clients depend on it."""
OPTIONAL_SERVICES_TIMEOUT_SECONDS: Final = 10.0
"""How long to wait for the remaining services once keys can be used. The key store service may wait for a lease."""


def supervise(argument: str, watchdog: int, *, is_restart: bool) -> int:
    """Run the services of the encoded StartupPlan until a signal arrives, and return the exit status.

    Errors are printed. ``watchdog`` is a pipe to the parent process. It receives READY_STATUS_BYTE once Keystead can
    serve requests. ``is_restart`` is true if Keystead has been ready before.
    """
    try:
        _run_startup_plan(
            argument, partial(os.write, watchdog, READY_STATUS_BYTE), None if is_restart else STARTUP_TIMEOUT_SECONDS
        )
    except OperatorError as error:
        problem = error
    except KeysteadError as error:
        problem = OperatorError(f"Keystead did not start: {error}", "correct that, and start again")
    except TimeoutError:  # a subclass of OSError, but without a message
        problem = OperatorError("a service did not respond in time", "start again when this host is less busy")
    except OSError as error:
        problem = convert_os_error(error)
    else:
        return ExitStatus.DONE
    try_print_message(problem.problem, problem.next_step)
    return EXIT_STATUSES.get(type(problem), ExitStatus.FAILED)


def _run_startup_plan(argument: str, ready: Callable[[], object], timeout_seconds: float | None) -> None:
    harden_process(strict=False)
    plan = StartupPlan.from_json(argument)
    os.chdir(plan.data)
    os.umask(0o077)
    if timeout_seconds is None:  # a restart, since whose plan the settings may have changed
        plan = settings_changes.follow_applied_settings(plan)
    for location in plan.region_directories:
        _prepare_region(plan, location)
    if timeout_seconds is not None:
        directories = [location.directory for location in plan.region_directories]
        timeout_seconds = extend_startup_timeout(timeout_seconds, *directories)
        _forget_earlier_runs(directories)
        settings_changes.remove_request()
    run_event_loop(_supervise_until_stopped(plan, ready, timeout_seconds))


def _forget_earlier_runs(directories: Sequence[Path]) -> None:
    """Remove the run records of an earlier ``keystead up``, which may have had other services."""
    for directory in directories:
        for file in service_names.list_run_records(directory).values():
            file.unlink()


def _prepare_region(plan: StartupPlan, location: RegionDirectory) -> None:
    directory = DataDirectory(Path(plan.data) / location.directory)
    directory.prepare()
    if directory.read_installation() is None:
        if (url := plan.repositories.get(location.region)) is not None:
            from keystead.bootstrap.supervisor.first_start import prepare_database  # noqa: PLC0415  # as below

            asyncio.run(prepare_database(url, location))
        directory.begin_initialization()
    for subdirectory in (RUN_DIRECTORY, LOG_DIRECTORY):
        (location.directory / subdirectory).mkdir(exist_ok=True)
    _create_service_keys(plan, location)


def _create_service_keys(plan: StartupPlan, location: RegionDirectory) -> None:
    trusted = {name: service.is_enabled(plan) for name, service in SERVICES.items() if service.publishes_key}
    if location.is_initial_region:  # an existing domain may not list it; an operator then adds its key
        trusted[service_names.IDENTITY_SERVICE] = plan.identity_service is not None
        trusted |= dict.fromkeys(select_tls_servers(plan), True)
    for name, is_needed in trusted.items():  # modules read its public key when they start
        if is_needed:
            from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key  # noqa: PLC0415  # as below

            load_or_create_operator_key(
                location.directory / service_names.locate_operator_key(name), name, SystemRandomness()
            )


def initialize_data_directory[T](plan: StartupPlan, start: FirstStart[T]) -> T:
    """Initialize a new data directory with the callback ``start``, then stop any services that it started.

    Raises OperatorError.
    """
    harden_process(strict=False)
    os.chdir(plan.data)
    os.umask(0o077)
    _prepare_region(plan, *plan.region_directories)
    result = run_event_loop(_initialize_and_shut_down(plan, start))
    os.chdir("/")  # the data directory will be removed
    return result


async def _initialize_and_shut_down[T](plan: StartupPlan, start: FirstStart[T]) -> T:
    from keystead.transport.unix import UnixNetwork  # noqa: PLC0415  # as in _start_region

    randomness = SystemRandomness()
    supervisor, (location,) = Supervisor(try_print_message, randomness), plan.region_directories
    starting = start(plan, location, supervisor, UnixNetwork(), randomness)
    try:
        return await _await_startup(starting, plan, supervisor, STARTUP_TIMEOUT_SECONDS)
    finally:
        await supervisor.stop()


async def _supervise_until_stopped(
    plan: StartupPlan, ready: Callable[[], object], timeout_seconds: float | None
) -> None:
    supervisor = Supervisor(try_print_message, SystemRandomness())
    stopped = asyncio.create_task(wait_for_stop_signal())
    running = asyncio.create_task(_start_and_watch_services(plan, supervisor, ready, timeout_seconds))
    try:
        await asyncio.wait((stopped, running), return_when=asyncio.FIRST_COMPLETED)
        if running.done():
            running.result()
    finally:
        running.cancel()
        stopped.cancel()
        await asyncio.gather(running, stopped, return_exceptions=True)
        await supervisor.stop()


async def _start_and_watch_services(
    plan: StartupPlan, supervisor: Supervisor, ready: Callable[[], object], timeout_seconds: float | None
) -> None:
    """Start all services, then watch the module list, the object store and requests for backups until cancelled."""
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    regions = await _await_startup(_start_all_services(plan, supervisor), plan, supervisor, timeout_seconds)
    settings_changes.record_settings(plan)
    await _warn_of_lost_changes(plan)
    banner = format_ready_banner(plan, endpoint.read_credentials(Path()), loop.time() - started_at)
    # Before the banner: once it is shown, the watchdog must keep restarting the supervisor.
    ready()
    try_print_lines(*banner.split("\n"))
    writers = [watch_backup_requests(location.directory) for location in plan.region_directories]
    await asyncio.gather(
        _watch_modules_and_settings(plan, supervisor, regions), _watch_object_store(plan, supervisor), *writers
    )


async def _warn_of_lost_changes(plan: StartupPlan) -> None:
    """Say if a coordinator has found that its database went back in time. The other keys work, so the start goes on."""
    from keystead.transport.unix import UnixNetwork  # noqa: PLC0415  # as in _start_region

    socket_name = f"{service_names.COORDINATOR_SERVICE}.monitoring"
    for location in plan.region_directories:
        with suppress(PeerUnavailable):  # keystead status reports a coordinator that does not respond
            report = await read_report(UnixNetwork(), service_names.format_regional_address(location, socket_name))
            if any(sample.value for sample in report.samples if sample.metric == LOST_DATABASE_WRITES_METRIC.name):
                try_print_message(
                    "warning: the database has lost changes, so their keys do not work, and most changes are refused",
                    f"run {format_command('repository', 'losses', data=Path(plan.data) / location.directory)}",
                )


async def _watch_object_store(plan: StartupPlan, supervisor: Supervisor) -> None:
    """Restart the embedded object store whenever a full disk has left it unable to write."""
    if plan.storage_service is None:
        return
    from keystead.host import seaweedfs_recovery  # noqa: PLC0415  # see _start_remaining_services

    while True:
        await seaweedfs_recovery.wait_until_restart_is_needed()
        try_print_message("the object store's disk has space again; restarting the store so that it accepts writes")
        await supervisor.restart(OBJECT_STORE_DIRECTORY.name)


async def _watch_modules_and_settings(
    plan: StartupPlan, supervisor: Supervisor, regions: tuple[supervised.RegionSpec, ...]
) -> None:
    """Start and stop modules as the module list changes, and apply the settings that an operator requests."""
    roster_errors: dict[RegionDirectory, str] = {}
    while True:
        await asyncio.sleep(MODULE_LIST_POLL_INTERVAL_SECONDS)
        for number, served in enumerate(regions):
            desired = _read_desired_modules(served, roster_errors)
            if desired != served:
                regions = (*regions[:number], desired, *regions[number + 1 :])
                await _apply_module_list_change(plan, supervisor, regions, desired, served)
        plan = await settings_changes.serve_request(plan, supervisor, regions, _create_service_keys)


def _read_desired_modules(
    served: supervised.RegionSpec, roster_errors: dict[RegionDirectory, str]
) -> supervised.RegionSpec:
    """Re-read a region's list of modules from disk, and return a copy of ``served`` with that list.

    If the list cannot be read, the running modules are kept.
    """
    try:
        names, problem = service_names.read_module_list(served.location.directory), ""
    except OperatorError as error:
        names, problem = served.modules, error.problem
    if problem not in ("", roster_errors.get(served.location, "")):
        try_print_message(f"modules cannot be added or removed: {problem}")
    roster_errors[served.location] = problem
    return replace(served, modules=names)


async def _apply_module_list_change(
    plan: StartupPlan,
    supervisor: Supervisor,
    regions: Sequence[supervised.RegionSpec],
    desired: supervised.RegionSpec,
    running: supervised.RegionSpec,
) -> None:
    """Start added modules, and stop removed ones after the other services have disconnected."""
    location = desired.location
    for name in desired.modules:
        if name not in running.modules:
            for spec in supervised.write_processes(supervised.configure_module(name, plan, location)):
                supervisor.add(spec)
    supervised.write_processes(supervised.configure_all(plan, regions))  # the running services reload these files
    if gone := set(running.modules) - set(desired.modules):
        await asyncio.sleep(DISCONNECT_GRACE_SECONDS)
        for name in sorted(gone):
            await supervisor.remove(supervised.format_process_name(name, location))
            await supervisor.remove(
                supervised.format_process_name(service_names.format_device_service_name(name), location)
            )


async def _await_startup[T](
    start: Coroutine[Any, Any, T], plan: StartupPlan, supervisor: Supervisor, timeout_seconds: float | None
) -> T:
    """Await a coroutine that starts services, and return its result.

    With a timeout, raises OperatorError when the time is up, or as soon as a service reports an error that only an
    operator can fix. Without one, failing services are restarted indefinitely.
    """
    if timeout_seconds is None:
        supervisor.startup_error.cancel()
    starting = asyncio.create_task(start)
    progress = asyncio.create_task(_print_progress(supervisor))
    ends: set[asyncio.Future[Any]] = {starting} if timeout_seconds is None else {starting, supervisor.startup_error}
    try:
        done, _ = await asyncio.wait(ends, timeout=timeout_seconds, return_when=asyncio.FIRST_COMPLETED)
        if not done:
            raise OperatorError(
                f"Keystead did not start within {timeout_seconds:.0f} seconds: "
                f"still waiting for {_describe_what_startup_awaits(supervisor)}",
                f"read the logs in {Path(plan.data) / LOG_DIRECTORY}",
            )
        if starting not in done:
            raise supervisor.startup_error.result()
        return starting.result()
    except (PeerUnavailable, Refusal) as error:
        raise OperatorError(
            f"Keystead did not start: {error}", f"read the logs in {Path(plan.data) / LOG_DIRECTORY}"
        ) from None
    finally:
        supervisor.startup_error.cancel()
        starting.cancel()
        progress.cancel()
        await asyncio.gather(starting, progress, return_exceptions=True)


async def _print_progress(supervisor: Supervisor) -> None:
    """During startup, print what the supervisor is waiting for, whenever that changes."""
    reported = ""
    while True:
        await asyncio.sleep(PROGRESS_INTERVAL_SECONDS)
        missing = _describe_what_startup_awaits(supervisor)
        if missing != reported:
            try_print_message(f"waiting for {missing}")
        reported = missing


def _describe_what_startup_awaits(supervisor: Supervisor) -> str:
    not_listening = supervisor.list_processes_not_listening()
    return f"{', '.join(not_listening)} to start" if not_listening else "keys to be usable"


async def _start_all_services(plan: StartupPlan, supervisor: Supervisor) -> tuple[supervised.RegionSpec, ...]:
    first, *further = plan.region_directories
    # The first region creates the keys of the services and the root user that all regions share.
    served = await _start_region(plan, first, supervisor)
    regions = (served, *await asyncio.gather(*(_start_region(plan, location, supervisor) for location in further)))
    _start_remaining_services(plan, supervisor, regions)
    await _wait_for_front_end(plan)
    if plan.storage_service is not None:
        from keystead.host.object_store import wait_until_usable  # noqa: PLC0415  # see _start_remaining_services

        await wait_until_usable(plan.storage_service.object_store_ports)
    if plan.identity_service is not None and not await endpoint.wait_for_identity_service(
        plan.host, plan.identity_service.port, tls=plan.tls_cert is not None
    ):
        try_print_message(
            "the domain does not list the identity service",
            endpoint.format_hint_to_add_identity_service(Path(plan.data)),
        )
    for name in select_tls_servers(plan):
        from keystead.bootstrap.supervisor.tls_servers import wait_for_tls_server  # noqa: PLC0415  # see _start_remaining_services

        await wait_for_tls_server(name, Path(plan.data), served.domain)
    if late := await supervisor.wait_until_listening(OPTIONAL_SERVICES_TIMEOUT_SECONDS):
        try_print_message(f"still starting: {', '.join(late)}", f"read the logs in {Path(plan.data) / LOG_DIRECTORY}")
    for location in plan.region_directories:
        endpoints = endpoint.Endpoint(
            plan.endpoint,
            location.region,
            plan.host,
            storage=plan.storage_endpoint,
            identity=plan.identity_service_url,
            ca_bundle=endpoint.choose_ca_bundle(plan.tls_cert),
        )
        endpoint.write_endpoint_file(location.directory, endpoints)
    return regions


async def _wait_for_front_end(plan: StartupPlan) -> None:
    """Wait until keys can be used; raises ForbiddenError if the host waits for an operator's decision instead."""
    from keystead.host.system import HostDisk  # noqa: PLC0415  # as in _start_region

    disk = HostDisk(Path(service_names.AUTHENTICATION_SERVICE))
    healthy = asyncio.create_task(endpoint.wait_until_healthy(plan.host, plan.port, tls=plan.tls_cert is not None))
    try:
        while not (await asyncio.wait([healthy], timeout=1))[0]:
            if read_notice_record(disk).is_missing:
                from keystead.backup.state.rollback_advice import advise_on_forgotten_users  # noqa: PLC0415  # rarely needed

                raise ForbiddenError(FORGOTTEN_USERS_PROBLEM, advise_on_forgotten_users(Path(plan.data)))
        healthy.result()
    finally:
        healthy.cancel()


def _start_remaining_services(
    plan: StartupPlan, supervisor: Supervisor, regions: Sequence[supervised.RegionSpec]
) -> None:
    """Start all services except the modules and coordinators, which are already running."""
    if plan.storage_service is not None:
        from keystead.host import object_store  # noqa: PLC0415  # slow to import, and often not needed

        ports = plan.storage_service.object_store_ports
        supervisor.add(
            object_store.prepare_object_store(plan.storage_service.weed, ports, HostClock().now(), SystemRandomness())
        )
        if warning := object_store.check_durability():
            try_print_message(warning)
    for name, names in select_generated_certificates(plan, plan.tls_names).items():
        from keystead.bootstrap.supervisor.tls_servers import ensure_server_certificate  # noqa: PLC0415  # likewise

        ensure_server_certificate(Path(name), names)
    DataDirectory(Path()).remember_regions()
    supervised.write_trusted_regions_file(regions)
    supervised.remove_unused_files(plan)
    for process in supervised.write_processes(supervised.configure_services(plan, regions)):
        supervisor.add(process)


async def _start_region(plan: StartupPlan, location: RegionDirectory, supervisor: Supervisor) -> supervised.RegionSpec:
    """Start a region's modules and coordinator, first creating the region's domain if it has none."""
    directory = DataDirectory(Path(plan.data) / location.directory)
    installation = directory.read_installation()
    if installation is None:
        # Imported only when a domain must be created, because the import would double the time of a restart.
        from keystead.bootstrap.supervisor.first_start import run_first_start  # noqa: PLC0415
        from keystead.transport.unix import UnixNetwork  # noqa: PLC0415

        installation = await run_first_start(plan, location, supervisor, UnixNetwork(), SystemRandomness())
        return supervised.RegionSpec(
            location, installation.domain, service_names.list_initial_modules(plan.modules), installation.repository
        )
    served = supervised.RegionSpec(
        location, installation.domain, service_names.read_module_list(location.directory), installation.repository
    )
    if installation.format_level < MIN_WRITTEN_FORMAT_LEVEL:
        await _migrate(served)
    for name in served.modules:
        # The modules form a group, so that one that cannot open its state file (which happens after some restores) does
        # not stop the others.
        for spec in supervised.write_processes(supervised.configure_module(name, plan, location)):
            supervisor.add(replace(spec, group=location.region))
    supervisor.add(*supervised.write_processes([supervised.configure_coordinator(served, plan)]))
    return served


async def _migrate(served: supervised.RegionSpec) -> None:
    """Migrate a region before any of its services starts. Its coordinator would do that while the others fail."""
    from keystead.bootstrap.migration import migrate_region  # noqa: PLC0415  # as in _start_region

    directory = served.location.directory
    names = (service_names.COORDINATOR_SERVICE, *served.modules)
    coordinator, *modules = (service_names.format_regional_address(served.location, name) for name in names)
    own = directory / service_names.COORDINATOR_SERVICE
    was_old = await migrate_region(
        directory / DOMAIN_DIRECTORY, own, locate_repository(directory), coordinator, modules
    )
    DataDirectory(directory).record_format_level(MIN_WRITTEN_FORMAT_LEVEL)
    if was_old:
        try_print_message(
            f"migrated the data of {served.location.region}, on which the older version no longer starts. "
            "To go back, see docs/reference/breaking-changes.md#go-back-after-a-migration"
        )


def format_ready_banner(plan: StartupPlan, credentials: endpoint.RootCredentials | None, seconds: float) -> str:
    """Return the message that is printed once Keystead is ready. It has no secret, because it often goes to a log."""
    access_key = (
        f"not kept here: {endpoint.suggest_new_access_key(Path(plan.data))}"
        if credentials is None
        else f"{credentials.access_key_id}, whose secret {format_command('env', data=Path(plan.data))} prints"
    )
    further = f"\n  storage      {plan.storage_endpoint}" if plan.storage_endpoint else ""
    further += f"\n  identity     {plan.identity_service_url}" if plan.identity_service_url else ""
    for name, server in select_tls_servers(plan).items():
        further += f"\n  {name:13}{plan.known_as}, port {server.port}"
    if ca_bundle := endpoint.choose_ca_bundle(plan.tls_cert):
        further += f"\n  certificate  self-signed, so clients need AWS_CA_BUNDLE={shlex.quote(ca_bundle)}"
    warning = ""
    if volumes.is_in_memory(Path(plan.data)):
        warning = "\n  warning      that directory is in memory, so every key is lost when this host restarts"
    program = find_keystead_executable()
    next_steps = f"""\
try it in another shell:
  eval "$({program} env --data {shlex.quote(plan.data)})"
  {program} key create hello
  echo it works | {program} encrypt --key hello | {program} decrypt"""
    if not presence.exists(Path("/bin/sh")):  # the container image
        next_steps = "copy the certificate out of this container; see docs/how-to/trial-container.md"
    return f"""\
keystead is ready ({seconds:.1f} s)
  endpoint     {plan.endpoint}{further}
  region       {", ".join(plan.regions)}
  account      {plan.account_id}
  access key   {access_key}
  data         {plan.data}{warning}
  services:    run with {endpoint.SHARED_USER_ISOLATION}

{next_steps}
"""


def find_keystead_executable() -> str:
    """Return the command that runs this program: its name if the shell finds it, otherwise its path."""
    beside_python = Path(sys.executable).with_name("keystead")
    on_path = shutil.which("keystead")
    is_same_program = on_path and Path(on_path).resolve() == beside_python.resolve()  # pipx and uv install a link
    return "keystead" if is_same_program else shlex.quote(str(beside_python))
