"""The supervisor's entry point: does a first start if necessary, then runs all services until a signal arrives."""

import asyncio
import os
import shlex
import shutil
import sys
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeAlias, TypeVar

from msgspec.structs import replace

from keystead.bootstrap.serving import run, until_stopped
from keystead.bootstrap.supervisor.children import Supervisor
from keystead.bootstrap.supervisor.watchdog import READY, REFUSED
from keystead.core.ports import Network, Randomness
from keystead.errors import OperatorError, PeerUnavailable, Refusal
from keystead.host import endpoint, roles, supervised
from keystead.host.configuring import SERVICES
from keystead.host.data_directory import LOGS, RUN, DataDirectory, Place
from keystead.host.plan import Plan
from keystead.host.system import HostClock
from keystead.host.terminal import EXIT_STATUSES, Exit, try_print_message, try_show, unusable_file
from keystead.primitives.process import harden_process
from keystead.primitives.randomness import SystemRandomness

T = TypeVar("T")
FirstStart: TypeAlias = Callable[[Plan, Place, Supervisor, Network, Randomness], Coroutine[Any, Any, T]]
"""A function that starts the services which a new data directory needs, and returns when they are done."""

LOOK: Final = 0.5
DISCONNECTING: Final = 3.0
"""Time for services to disconnect from a removed module. They reload their configuration every second."""
PROGRESS_AFTER: Final = 2.0
"""How often to check, and print, what a slow start is waiting for."""
PATIENCE: Final = 60.0
"""Applies to the first attempt only. A restarted supervisor has no timeout, because clients depend on it."""


def supervise(argument: str, watchdog: int, *, again: bool) -> int:
    """Run the plan until a signal stops it, and return the exit status. Problems are printed.

    ``watchdog`` is the pipe to which READY is written once keys are usable, or STARTUP_FAILED. ``is_restart`` is true
    if Keystead has been ready before.
    """
    try:
        _run(argument, partial(os.write, watchdog, READY), None if again else PATIENCE)
    except OperatorError as error:
        problem = error
    except TimeoutError:  # a subclass of OSError, but without a message
        problem = OperatorError("a service did not respond in time", "start again when this host is less busy")
    except OSError as error:
        problem = unusable_file(error)
    else:
        return Exit.DONE
    try_print_message(problem.problem, problem.next_step)
    os.write(watchdog, REFUSED)
    return EXIT_STATUSES[type(problem)]


def _run(argument: str, ready: Callable[[], object], patience: float | None) -> None:
    harden_process(strict=False)
    plan = Plan.read(argument)
    os.chdir(plan.data)
    os.umask(0o077)
    for place in plan.places:
        _prepare(plan, place)
    run(_supervise(plan, ready, patience))


def _prepare(plan: Plan, place: Place) -> None:
    directory = DataDirectory(Path(plan.data) / place.directory)
    directory.prepare()
    if directory.installation() is None:
        if (url := plan.repositories.get(place.region)) is not None:
            from keystead.bootstrap.supervisor.first_start import prepare_database  # noqa: PLC0415  # as below

            asyncio.run(prepare_database(url, place))
        directory.begin()
    for folder in (RUN, LOGS):
        (place.directory / folder).mkdir(exist_ok=True)
    trusted = {name: service.is_enabled(plan) for name, service in SERVICES.items() if service.publishes_key}
    if place.is_first:  # an existing domain may not list it; an operator then adds its key
        trusted[roles.IDENTITY] = plan.identity is not None
    for name, is_needed in trusted.items():  # modules read its public key when they start
        if is_needed:
            from keystead.bootstrap.supervisor.first_start import key_of_service  # noqa: PLC0415  # as below

            key_of_service(place.directory / roles.operator_key_file(name), name, SystemRandomness())


def start_once(plan: Plan, start: FirstStart[T]) -> T:
    """Do a first start in a new data directory, then stop its services again; raises OperatorError."""
    harden_process(strict=False)
    os.chdir(plan.data)
    os.umask(0o077)
    _prepare(plan, *plan.places)
    result = run(_start_once(plan, start))
    os.chdir("/")  # the data directory will be removed
    return result


async def _start_once(plan: Plan, start: FirstStart[T]) -> T:
    from keystead.transport.unix import UnixNetwork  # noqa: PLC0415  # as in _start_region

    randomness = SystemRandomness()
    supervisor, (place,) = Supervisor(try_print_message, randomness), plan.places
    starting = start(plan, place, supervisor, UnixNetwork(), randomness)
    try:
        return await _completed(starting, plan, supervisor, PATIENCE)
    finally:
        await supervisor.stop()


async def _supervise(plan: Plan, ready: Callable[[], object], patience: float | None) -> None:
    supervisor = Supervisor(try_print_message, SystemRandomness())
    stopped = asyncio.create_task(until_stopped())
    keeping = asyncio.create_task(_keep(plan, supervisor, ready, patience))
    try:
        await asyncio.wait((stopped, keeping), return_when=asyncio.FIRST_COMPLETED)
        if keeping.done():
            keeping.result()
    finally:
        keeping.cancel()
        stopped.cancel()
        await asyncio.gather(keeping, stopped, return_exceptions=True)
        await supervisor.stop()


async def _keep(plan: Plan, supervisor: Supervisor, ready: Callable[[], object], patience: float | None) -> None:
    """Start all services, then start and stop modules to match the roster, until cancelled."""
    regions = await _completed(_start(plan, supervisor), plan, supervisor, patience)
    ready()
    trouble: dict[Place, str] = {}
    while True:
        await asyncio.sleep(LOOK)
        for number, served in enumerate(regions):
            wanted = _wanted(served, trouble)
            if wanted != served:
                regions = (*regions[:number], wanted, *regions[number + 1 :])
                await _follow(plan, supervisor, regions, wanted, served)


def _wanted(served: supervised.Served, trouble: dict[Place, str]) -> supervised.Served:
    """Return the region with the modules in its roster, or with the running ones if the roster is unreadable."""
    try:
        names, found = roles.read_roster(served.place.directory), ""
    except OperatorError as error:
        names, found = served.modules, error.problem
    if found not in ("", trouble.get(served.place, "")):
        try_print_message(f"modules cannot be added or removed: {found}")
    trouble[served.place] = found
    return replace(served, modules=names)


async def _follow(
    plan: Plan,
    supervisor: Supervisor,
    regions: Sequence[supervised.Served],
    wanted: supervised.Served,
    running: supervised.Served,
) -> None:
    """Start added modules, and stop removed ones after the other services have disconnected."""
    place = wanted.place
    for name in wanted.modules:
        if name not in running.modules:
            for role in supervised.module_roles(name, plan, place):
                supervisor.add(role)
    # Only their configuration files matter here: these services are running, and reload them.
    supervised.coordinator_role(wanted)
    supervised.prepare_services(plan, regions)
    if gone := set(running.modules) - set(wanted.modules):
        await asyncio.sleep(DISCONNECTING)
        for name in sorted(gone):
            await supervisor.remove(supervised.role_name(name, place))
            await supervisor.remove(supervised.role_name(roles.device_of(name), place))


async def _completed(start: Coroutine[Any, Any, T], plan: Plan, supervisor: Supervisor, patience: float | None) -> T:
    """Await a start, which in turn waits for its services, and return its result.

    With a timeout, a service that needs an operator's help fails the start. Without one, every service is restarted
    until it succeeds.
    """
    if patience is None:
        supervisor.refusal.cancel()
    starting = asyncio.create_task(start)
    telling = asyncio.create_task(_print_progress(supervisor))
    ends: set[asyncio.Future[Any]] = {starting} if patience is None else {starting, supervisor.refusal}
    try:
        done, _ = await asyncio.wait(ends, timeout=patience, return_when=asyncio.FIRST_COMPLETED)
        if not done:
            raise OperatorError(
                f"the service did not come up within {PATIENCE:.0f} seconds: still waiting for {_missing(supervisor)}",
                f"read the logs in {Path(plan.data) / LOGS}",
            )
        if starting not in done:
            raise supervisor.refusal.result()
        return starting.result()
    except (PeerUnavailable, Refusal) as error:
        raise OperatorError(
            f"the service did not come up: {error}", f"read the logs in {Path(plan.data) / LOGS}"
        ) from None
    finally:
        supervisor.refusal.cancel()
        starting.cancel()
        telling.cancel()
        await asyncio.gather(starting, telling, return_exceptions=True)


async def _print_progress(supervisor: Supervisor) -> None:
    """Print what the start is waiting for, whenever that changes."""
    reported = ""
    while True:
        await asyncio.sleep(PROGRESS_AFTER)
        missing = _missing(supervisor)
        if missing != reported:
            try_print_message(f"waiting for {missing}")
        reported = missing


def _missing(supervisor: Supervisor) -> str:
    not_listening = supervisor.not_listening()
    return f"{', '.join(not_listening)} to start" if not_listening else "keys to be usable"


async def _start(plan: Plan, supervisor: Supervisor) -> tuple[supervised.Served, ...]:
    loop = asyncio.get_running_loop()
    begun = loop.time()
    first, *further = plan.places
    # The first region creates the keys of the services and the root user that all regions share.
    served = await _region(plan, first, supervisor)
    regions = (served, *await asyncio.gather(*(_region(plan, place, supervisor) for place in further)))
    _add_services(plan, supervisor, regions)
    await endpoint.until_healthy(plan.host, plan.port, tls=plan.tls_cert is not None)
    if plan.storage is not None:
        from keystead.host.object_store import until_usable  # noqa: PLC0415  # see _add_services

        await until_usable(plan.storage.object_store_ports)
    if plan.identity is not None and not await endpoint.until_identified(
        plan.host, plan.identity.port, tls=plan.tls_cert is not None
    ):
        try_print_message("the domain does not list the identity service", endpoint.list_identity(Path(plan.data)))
    for place in plan.places:
        reached = endpoint.Endpoint(
            plan.endpoint, place.region, plan.host, storage=plan.storage_endpoint, identity=plan.identity_endpoint
        )
        endpoint.write_endpoint(place.directory, reached)
    try_show(*banner(plan, endpoint.read_credentials(Path()), loop.time() - begun).split("\n"))
    return regions


def _add_services(plan: Plan, supervisor: Supervisor, regions: Sequence[supervised.Served]) -> None:
    """Start all services except the modules and coordinators, which are already running."""
    if plan.storage is not None:
        from keystead.host import object_store  # noqa: PLC0415  # slow to import, and often not needed

        ports = plan.storage.object_store_ports
        supervisor.add(object_store.prepare(plan.storage.weed, ports, HostClock().now(), SystemRandomness()))
        if warning := object_store.check_durability():
            try_print_message(warning)
    supervised.write_partners(regions)
    for process in supervised.prepare_services(plan, regions):
        supervisor.add(process)


async def _region(plan: Plan, place: Place, supervisor: Supervisor) -> supervised.Served:
    """Start a region's modules and coordinator, after a first start if necessary."""
    directory = DataDirectory(Path(plan.data) / place.directory)
    installation = directory.installation()
    if installation is None:
        # Loaded only for a first start: it would double the time of a restart.
        from keystead.bootstrap.supervisor.first_start import first_start  # noqa: PLC0415
        from keystead.transport.unix import UnixNetwork  # noqa: PLC0415

        installation = await first_start(plan, place, supervisor, UnixNetwork(), SystemRandomness())
        return supervised.Served(place, installation.domain, roles.first_modules(plan.modules), installation.repository)
    served = supervised.Served(place, installation.domain, roles.read_roster(place.directory), installation.repository)
    for name in served.modules:
        # In a group: a module that cannot open its file, as after some restores, does not stop the others.
        for role in supervised.module_roles(name, plan, place):
            supervisor.add(replace(role, group=place.region))
    supervisor.add(supervised.coordinator_role(served))
    return served


def banner(plan: Plan, credentials: endpoint.RootCredentials | None, seconds: float) -> str:
    """Return the text that is printed once keys are usable."""
    access_key = (
        f"  access key   not kept here: {endpoint.another_access_key(Path(plan.data))}"
        if credentials is None
        else f"  access key   {credentials.access_key_id}\n  secret key   {credentials.secret_access_key}"
    )
    further = f"\n  storage      {plan.storage_endpoint}" if plan.storage_endpoint else ""
    further += f"\n  identity     {plan.identity_endpoint}" if plan.identity_endpoint else ""
    return f"""\
keystead is ready ({seconds:.1f} s)
  endpoint     {plan.endpoint}{further}
  region       {", ".join(plan.regions)}
  account      {plan.account_id}
{access_key}
  data         {plan.data}
  isolation:   {endpoint.ISOLATION}

try it in another shell:
  eval "$({_program()} env --data {shlex.quote(plan.data)})"
  KEY=$(aws kms create-key --query KeyMetadata.KeyId --output text)
  aws kms encrypt --key-id "$KEY" --plaintext fileb:///etc/hostname --query CiphertextBlob --output text
"""


def _program() -> str:
    """Return the command that runs this program: its name if the shell finds it, otherwise its path."""
    beside_python = Path(sys.executable).with_name("keystead")
    return "keystead" if shutil.which("keystead") == str(beside_python) else shlex.quote(str(beside_python))
