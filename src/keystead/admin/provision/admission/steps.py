"""The steps that a command with ``--via`` runs on a host. Each can be repeated.

``keystead host step`` reads one step as JSON, and prints its result. Both ends must have the same version, so these
messages are not a stable format.
"""

import asyncio
import os
import socket
import sys
from functools import partial
from pathlib import Path
from typing import ClassVar, Final, TypeAlias

import msgspec

from keystead import __version__
from keystead.admin.backup.settings.inheritance import wait_for_first_backup
from keystead.admin.backup.settings.setup import BACKUP_TIMEOUT_SECONDS, find_current_backup
from keystead.admin.common import systemd_units
from keystead.admin.common.health import query_health
from keystead.admin.domain import installation, rotation, signing
from keystead.admin.provision.admission import erasure_calls, host_keys, sealed_settings
from keystead.admin.provision.admission.ssh import COMMAND_TIMEOUT_SECONDS
from keystead.admin.provision.changes import service_restarts
from keystead.admin.provision.database import database_servers, handover
from keystead.admin.provision.healing import renewals
from keystead.admin.provision.setup import join_hosts
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.backup.state.plan import read_backup_plan
from keystead.bootstrap.runtime.service_config import parse_tcp_address
from keystead.core.domain.change_request import ApprovedRequest
from keystead.core.domain.installation import AcceptedDomainToken, TokenInstallationStage
from keystead.core.protocols.coordination import RotationStatus, SignedRotationCommand
from keystead.errors import ForbiddenError, PeerUnavailable, RepositoryError, UnreachableError, UsageError
from keystead.host import service_names
from keystead.host.advice import LOST_HOSTS_DOCS_PATH, format_command
from keystead.host.config import production
from keystead.host.data_directory import locate_repository
from keystead.host.small_files import read_small_stream
from keystead.host.startup_time import extend_startup_timeout
from keystead.host.terminal import ExitStatus, print_lines
from keystead.host.waiting import wait_until_solved
from keystead.output.printing import TerminalDialog, print_result
from keystead.persistence.domain.domain_tokens import SqlTokenRepository
from keystead.persistence.engines.engine import open_database_context
from keystead.primitives import presence
from keystead.transport.clients import coordinator_client
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork, parse_socket_path

CONNECT_TIMEOUT_SECONDS: Final = 30.0
FAILOVER_TIMEOUT_SECONDS: Final = 120.0
INSTALL_TIMEOUT_SECONDS: Final = 120.0
START_TIMEOUT_SECONDS: Final = 300.0
"""Includes the time to clone the database."""
_SYSTEM_ROOT: Final = Path("/")
_MAX_STEP_BYTES: Final = 256 * 1024 * 1024
"""Below any other root, systemd does not run the services."""


class _Step(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    timeout_seconds: ClassVar[float | None] = COMMAND_TIMEOUT_SECONDS
    """How long the operator's computer waits for the result."""


class Describe(_Step, frozen=True):
    """Return the host's public keys; None if it is not set up."""

    def run(self, root: Path) -> host_keys.HostKeys | None:
        """Run the step."""
        return host_keys.read_host_keys(root) if host_keys.is_set_up(root) else None


class IdentifyDomain(_Step, frozen=True):
    """Return the domain's ID. Unlike ``Describe``, this works on a host that has no link."""

    def run(self, root: Path) -> str:
        """Run the step."""
        return host_keys.read_domain_state(prepend_root_directory(root, production.STATE_DIRECTORY)).domain.hex()


class ReadDocuments(_Step, frozen=True):
    """Return the domain's public documents, once no change is being installed."""

    needs_members: bool
    """Whether all modules must be reachable. A change that waits for a lost module would block its removal."""
    accepts_blocked_change: bool = False
    """Whether a change may be pending while a module is unreachable, so that the command can start or remove it."""

    def run(self, root: Path) -> dict[str, bytes]:
        """Run the step."""
        state = prepend_root_directory(root, production.STATE_DIRECTORY)
        advice = (
            f"run {format_command('domain', 'status')}. Start what is missing, or first remove lost hosts with --lost"
        )
        wait_until_solved(partial(self._find_obstacle, state, needs_members=False), FAILOVER_TIMEOUT_SECONDS, advice)
        if self.needs_members:
            wait_until_solved(partial(self._find_obstacle, state, needs_members=True), CONNECT_TIMEOUT_SECONDS, advice)
        return join_hosts.read_public_documents(state)

    def _find_obstacle(self, state: Path, *, needs_members: bool) -> str:
        path = state / parse_socket_path(service_names.format_socket_address(service_names.COORDINATOR_SERVICE))
        try:
            status = asyncio.run(coordinator_client.fetch_status(UnixNetwork(), f"unix:{path}"))
        except PeerUnavailable as error:
            return f"the coordinator does not respond: {error}"
        is_blocked = not all(module.reachable for module in status.modules)
        if status.in_flight is not None and not (is_blocked and self.accepts_blocked_change):
            return f"version {status.in_flight} of the domain is still being installed"
        domain = host_keys.read_domain_state(state)
        if domain.version < status.version:
            return f"this host has not received version {status.version} of the domain"
        missing = domain.active_member_ids - {module.module for module in status.modules if module.reachable}
        if missing and needs_members:
            names = sorted(member.name for member in domain.members if member.id in missing)
            return f"these modules are unreachable: {', '.join(names)}"
        return ""


class ReadPendingToken(_Step, frozen=True):
    """Return the token that is being installed, if any. Only the database has it for every host."""

    def run(self, root: Path) -> AcceptedDomainToken | None:
        """Run the step."""
        try:
            tokens = asyncio.run(self._read_tokens(prepend_root_directory(root, production.STATE_DIRECTORY)))
        except RepositoryError as error:
            advice = f"run {format_command('status')}; if most hosts are permanently lost, see {LOST_HOSTS_DOCS_PATH}"
            raise UnreachableError(f"cannot read the database: {error}", advice) from None
        return next((token for token in tokens if token.stage is not TokenInstallationStage.INSTALLED), None)

    async def _read_tokens(self, state: Path) -> list[AcceptedDomainToken]:
        async with open_database_context(locate_repository(state)) as database:
            return await SqlTokenRepository(database).list_accepted_domain_tokens()


class ControlRotation(_Step, frozen=True):
    """Pass on an operator's command, if there is one, and return the status of the rotation."""

    order: SignedRotationCommand | None

    def run(self, root: Path) -> RotationStatus:
        """Run the step."""
        return rotation.exchange_with_coordinator(prepend_root_directory(root, production.STATE_DIRECTORY), self.order)


class FinishErasures(_Step, frozen=True):
    """Continue ``keystead shred finish`` up to the next drop that is not approved."""

    timeout_seconds: ClassVar[float | None] = None  # a quorum chooses the retirement period
    call: erasure_calls.RemoteCall

    def run(self, root: Path) -> erasure_calls.RemoteResult:
        """Run the step."""
        state = prepend_root_directory(root, production.STATE_DIRECTORY)
        return erasure_calls.continue_for_remote_operator(state, self.call)


class RenewModules(_Step, frozen=True):
    """Continue ``keystead rotation begin`` up to the next renewal that is not approved."""

    timeout_seconds: ClassVar[float | None] = BACKUP_TIMEOUT_SECONDS + COMMAND_TIMEOUT_SECONDS
    call: renewals.Call

    def run(self, root: Path) -> renewals.Progress:
        """Run the step."""
        return renewals.advance(prepend_root_directory(root, production.STATE_DIRECTORY), self.call)


class Install(_Step, frozen=True):
    """Install a change that a quorum has signed."""

    approved: ApprovedRequest

    def run(self, root: Path) -> None:
        """Run the step."""
        state = prepend_root_directory(root, production.STATE_DIRECTORY)
        submitter = signing.load_submitter_key(state, None)
        try:
            print_result(
                installation.install_approved_request(state, self.approved, submitter, None, INSTALL_TIMEOUT_SECONDS)
            )
        except TimeoutError:
            raise UnreachableError(
                "the change is still waiting for a module",
                f"{format_command('domain', 'status')} shows which. Once its host is up, repeat your command",
            ) from None


class HandOverDatabase(_Step, frozen=True):
    """Return whether another host has taken over the database's primary; None if none of these hosts had it."""

    leaving: tuple[str, ...]

    def run(self, root: Path) -> bool | None:
        """Run the step."""
        return handover.hand_over_from(self.leaving) if root == _SYSTEM_ROOT else None


class Invite(_Step, frozen=True):
    """Return an invitation."""

    def run(self, root: Path) -> bytes:
        """Run the step."""
        return join_hosts.encode_invitation(join_hosts.create_invitation(root, None))


class StartModules(_Step, frozen=True):
    """Start only what an admission needs, so that no client sees the host before it has the right certificate."""

    def run(self, root: Path) -> None:
        """Run the step."""
        if root != _SYSTEM_ROOT:
            return
        modules = service_names.read_module_list(production.STATE_DIRECTORY)
        services = (*_list_devices(), *modules, service_names.HOST_LINK_SERVICE)
        systemd_units.run_command("systemctl", "start", *map(systemd_units.format_unit_name, services))
        for module in modules:
            advice = f"read journalctl -u {systemd_units.format_unit_name(module)}"
            wait_until_solved(
                partial(_find_service_problem, module, must_be_ready=False), CONNECT_TIMEOUT_SECONDS, advice
            )


class Connect(_Step, frozen=True):
    """Check that another host's link is reachable. A change that waits for that host would block all others."""

    address: str
    is_listening: bool = True
    """False before the host is set up, when a refusal shows that the address leads somewhere."""

    def run(self, _: Path) -> None:
        """Run the step."""
        wait_until_solved(
            self._try_to_connect, CONNECT_TIMEOUT_SECONDS, "check the address, and the firewalls of both hosts"
        )

    def _try_to_connect(self) -> str:
        try:
            socket.create_connection(parse_tcp_address(self.address), CONNECT_TIMEOUT_SECONDS).close()
        except OSError as error:
            if self.is_listening or not isinstance(error, ConnectionRefusedError):
                return f"cannot connect to {self.address}: {error}"
        return ""


class RequestSettings(_Step, frozen=True):
    """Return the host's request for the installation's settings."""

    def run(self, root: Path) -> bytes:
        """Run the step."""
        return sealed_settings.create_request(root)


class FingerprintSettings(_Step, frozen=True):
    """Return the fingerprint of the settings that the host would send."""

    def run(self, root: Path) -> str:
        """Run the step."""
        return sealed_settings.compute_settings_fingerprint(root)


class SendSettings(_Step, frozen=True):
    """Return the settings, encrypted for the host that made the request."""

    request: bytes
    fingerprint: str

    def run(self, root: Path) -> bytes:
        """Run the step."""
        return sealed_settings.seal_settings(root, self.request, self.fingerprint)


class ReceiveSettings(_Step, frozen=True):
    """Decrypt and apply the settings, and return whether that has changed the host."""

    sealed: bytes
    fingerprint: str

    def run(self, root: Path) -> bool:
        """Run the step."""
        return sealed_settings.receive_settings(root, self.sealed, self.fingerprint)


class Start(_Step, frozen=True):
    """Start all services, now and at every boot. Return whether the host was not running."""

    def run(self, root: Path) -> bool:
        """Run the step."""
        if root != _SYSTEM_ROOT:
            return False
        modules = service_names.read_module_list(production.STATE_DIRECTORY)
        was_stopped = not service_restarts.is_host_running()
        if was_stopped:  # its modules were started before the settings arrived
            for module in modules:
                if service_names.detect_root_slot(production.STATE_DIRECTORY / module) != "memory":
                    systemd_units.run_command("systemctl", "stop", systemd_units.format_unit_name(module))
        systemd_units.enable_and_start(modules, devices=bool(_list_devices()))
        return was_stopped


class WaitUntilServing(_Step, frozen=True):
    """Wait until the host could serve clients without the host that admitted it."""

    name: str

    def run(self, root: Path) -> None:
        """Run the step."""
        if root == _SYSTEM_ROOT:
            timeout_seconds = extend_startup_timeout(START_TIMEOUT_SECONDS, production.STATE_DIRECTORY)
            wait_until_solved(self._find_problem, timeout_seconds, f"run {format_command('status')}")

    def _find_problem(self) -> str:
        if (
            presence.exists(_locate_configuration(service_names.DATABASE_AGENT_SERVICE))
            and not self._has_database_copy()
        ):
            return "this host has no current copy of the database yet; it needs ports 7602 to 7604 of the other hosts"
        services = (service_names.AUTHENTICATION_SERVICE, service_names.FRONT_END_SERVICE, service_names.KMIP_SERVICE)
        problems = (_find_service_problem(name) for name in services if presence.exists(_locate_configuration(name)))
        return next(filter(None, problems), "")

    def _has_database_copy(self) -> bool:
        address = production.format_monitoring_address(service_names.DATABASE_AGENT_SERVICE)
        try:
            report = asyncio.run(read_report(UnixNetwork(), address))
        except PeerUnavailable:
            return False
        standings = {server.host: server.standing for server in database_servers.list_servers(report)}
        is_current = standings.get(self.name) in {"primary", "synchronous", "standby"}
        return is_current and "synchronous" in standings.values()


class BackUp(_Step, frozen=True):
    """Take a full backup if the host lacks a current one, without which no change is restored. Return whether."""

    timeout_seconds: ClassVar[float | None] = BACKUP_TIMEOUT_SECONDS + COMMAND_TIMEOUT_SECONDS

    def run(self, root: Path) -> bool:
        """Run the step."""
        state = production.STATE_DIRECTORY
        if root != _SYSTEM_ROOT or read_backup_plan(state) is None or find_current_backup(state) is not None:
            return False
        wait_for_first_backup(state, TerminalDialog())
        return True


Step: TypeAlias = (
    Describe
    | IdentifyDomain
    | ReadDocuments
    | ReadPendingToken
    | ControlRotation
    | FinishErasures
    | RenewModules
    | Install
    | HandOverDatabase
    | Invite
    | StartModules
    | Connect
    | RequestSettings
    | FingerprintSettings
    | SendSettings
    | ReceiveSettings
    | Start
    | WaitUntilServing
    | BackUp
)


def run_step(root: Path, version: str) -> int:
    """Run the step on standard input, and print its result; raises OperatorError."""
    if version != __version__:
        raise ForbiddenError(
            f"this host has Keystead {__version__}, but the operator's computer has {version}",
            "install the same version as there",
        )
    if root == _SYSTEM_ROOT and os.geteuid():
        raise ForbiddenError("this step needs root", 'log in as root, or give --remote-command "sudo keystead"')
    try:
        step: Step = msgspec.json.decode(read_small_stream(sys.stdin.buffer, "the input", _MAX_STEP_BYTES), type=Step)
    except msgspec.DecodeError as error:
        raise UsageError(f"the input is not a step: {error}", "leave this command to keystead host add") from None
    result = step.run(root)
    print_lines("", msgspec.json.encode(result).decode())  # the last line, whatever the step or a login script printed
    return ExitStatus.DONE


def _find_service_problem(service: str, *, must_be_ready: bool = True) -> str:
    health = query_health(_locate_configuration(service))
    works = health.ready if must_be_ready else health.live
    return "" if works else f"{systemd_units.format_unit_name(service)} is not ready: {health.problem}"


def _locate_configuration(service: str) -> Path:
    return production.CONFIGURATION_DIRECTORY / f"{service}.toml"


def _list_devices() -> list[str]:
    return [file.stem for file in presence.glob(production.CONFIGURATION_DIRECTORY, "device-*.toml")]
