"""Carries out a plan: adds the successors, tests a backup that has them, and only then removes the predecessors.

The plan is stored until all of it is done. The domain and the host's files show where a repetition has to continue.
"""

import asyncio
import tarfile
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import chdir, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from keystead import errors
from keystead.admin.backup.common.advice import report_unopenable_backup
from keystead.admin.backup.common.result_builder import report_remarks
from keystead.admin.backup.common.ways import read_ways_of_entry
from keystead.admin.backup.settings.setup import require_policy, take_backup_now
from keystead.admin.domain import installation, signing
from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.provision import modules
from keystead.admin.provision.key_replacement import services
from keystead.admin.provision.key_replacement.plan import Plan, Region, list_additions, list_removals, make_plan
from keystead.admin.provision.module_retirement import request_destruction
from keystead.backup.state.continuous_files import read_catalog
from keystead.core.domain.change_request import DomainChange
from keystead.core.protocols.coordination import DomainStatus
from keystead.host import data_directory, safe_paths, service_names
from keystead.host.advice import format_command, format_repetition, get_layout
from keystead.host.exit_status import ExitStatus
from keystead.host.layout import LayoutName, format_compose_command
from keystead.host.output_file import create_output_file
from keystead.host.system import HostClock, HostDisk
from keystead.host.waiting import poll
from keystead.output.result import Dialog, Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives import presence
from keystead.transport.clients.coordinator_client import fetch_status
from keystead.transport.unix import UnixNetwork

AUDIT_TRAIL_PATTERNS: Final = ("*/audit", "authentication/trail-*", "domain")
"""The audit trails of a data directory, and the documents that verify them."""
_PLAN_DIRECTORY: Final = data_directory.RUN_DIRECTORY / "key-replacement"
"""No service of a production host can read it, and no backup has it."""
_PLAN_FILE: Final = "plan"
_DOMAIN_TIMEOUT_SECONDS: Final = 30.0


class Incident(NamedTuple):
    """What ``status --exposed-at`` says."""

    time: int
    list_exposed_ids: Callable[[], Collection[bytes]]
    """Raises OperatorError if an earlier step of the incident guide is left."""
    status_command: str


class ReplacementReport(msgspec.Struct, frozen=True):
    """The output of ``keystead host replace-keys --json``."""

    is_finished: bool
    plan: list[str]
    audit_trails: list[str] = []


def replace_keys(data: Path, incident: Incident, approval: Approval, dialog: Dialog) -> Result:
    """Replace the exposed modules and services' keys of all regions of a host; raises OperatorError."""
    read_domain(DomainDocumentLocation(data=data))  # explains a missing installation
    main = data_directory.find_shared_services_directory(data).resolve()
    safe_paths.require_own_directory(main)
    directories = {found.region: path for path, found in data_directory.read_region_installations(main).items()}
    host = _Host(main, directories, approval, dialog)
    next_step = Remark(f"next, see what is left: {incident.status_command}")
    with _lock_plan_directory(main) as disk:
        plan = _read_plan(disk)
        # An intruder who had access after the plan was made has its keys.
        if plan is None or plan.created <= incident.time:
            plan = host.make_plan(incident.list_exposed_ids())
            if not plan.describe():
                disk.remove(_PLAN_FILE)
                verdict = "nothing was changed, because no module or key that this command can replace is exposed"
                return Result(
                    report=ReplacementReport(is_finished=True, plan=[]),
                    changed=False,
                    lines=[verdict],
                    remarks=[next_step],
                )
            host.confirm(plan)
            disk.write(_PLAN_FILE, msgspec.msgpack.encode(plan))
        else:
            host.check_keys()
            dialog.report_progress("continuing the replacement that was begun earlier")
        if obstacle := host.carry_out(plan):
            report = ReplacementReport(is_finished=False, plan=plan.describe())
            verdict = "the replacement is not finished, so exposed keys may still work"
            return Result(report=report, changed=True, lines=[verdict], remarks=[obstacle], status=ExitStatus.WAITING)
        archives = [_save_audit_trails(region, directory) for region, directory in directories.items()]
        disk.remove(_PLAN_FILE)
    lines = ["the old keys have left the domain, and a backup has the new ones", *plan.describe()]
    lines += [f"audit trails saved in {archive}; keep that file off this host" for archive in archives]
    report = ReplacementReport(is_finished=True, plan=plan.describe(), audit_trails=archives)
    return Result(report=report, changed=True, lines=lines, remarks=[next_step])


@contextmanager
def _lock_plan_directory(data: Path) -> Iterator[HostDisk]:
    disk = HostDisk(data / _PLAN_DIRECTORY)
    disk.lock()
    try:
        yield disk
    finally:
        disk.unlock()


def _read_plan(disk: HostDisk) -> Plan | None:
    try:
        return msgspec.msgpack.decode(disk.read(_PLAN_FILE) or b"", type=Plan)
    except msgspec.DecodeError:  # a new plan also completes what an earlier one has left
        return None


class _Host(NamedTuple):
    """The steps of a replacement. They raise OperatorError."""

    data: Path
    directories: Mapping[str, Path]
    """By region."""
    approval: Approval
    dialog: Dialog

    def make_plan(self, exposed: Collection[bytes]) -> Plan:
        regions = {name: _read_region(directory) for name, directory in self.directories.items()}
        return make_plan(regions, list(services.read_keys(self.directories)), exposed, HostClock().now())

    def check_keys(self) -> None:
        """Refuse a key that no region knows, as after the step before, and a region that knows none of the keys."""
        self.approval.check_files()
        signable = set()
        for key in self.approval.keys:
            regions = [name for name, data in self.directories.items() if not signing.is_key_obsolete(key, data)]
            if not regions:
                raise errors.ForbiddenError(
                    f"nothing was changed, because {key} is not the key of a current operator",
                    f"give --key the key of an operator that this lists: {format_command('domain', 'show')}",
                )
            signable.update(regions)
        if self.approval.agent_keys or self.approval.signatures:
            return
        for region, data in self.directories.items():
            if region not in signable:
                raise errors.ForbiddenError(
                    f"nothing was changed, because no --key is that of an operator of {region}",
                    f"add --key for an operator that this lists: {format_command('domain', 'show', data=data)}",
                )

    def confirm(self, plan: Plan) -> None:
        """Ask the operator, and find out before the first change whether backups work."""
        self.check_keys()
        for directory in self.directories.values():
            require_policy(directory)
        self.dialog.report_progress("the plan, which restarts the services:", *plan.describe())
        self.approval.confirm("Replace these? Their old keys can never be used in the domain again.")
        self._back_up()

    def carry_out(self, plan: Plan) -> Remark | None:
        """Return what the operator must do before a repetition; None when the plan is done."""
        try:
            for region in plan.regions:
                self._add_successors(plan, region)
            installed = [services.install_key(self.directories[file.region], file) for file in plan.key_files]
            if installed and (older := services.restart_older_services(self.directories, max(installed))):
                return _advise_restart(older)
            self._remove_predecessors(plan)
        except SignaturesMissingError as missing:
            return missing.describe_next_steps()
        self._back_up()
        return None

    def _add_successors(self, plan: Plan, region: str) -> None:
        directory = self.directories[region]
        state = _wait_for_domain(directory).state
        members = {member.name for member in state.members}
        joining = {
            old.id: modules.start_named_module(directory, state, old.successor, old.root_slot)
            for old in plan.regions[region].modules
            if old.successor and old.successor not in members
        }
        self._install(region, list_additions(state, plan.regions[region], joining))

    def _remove_predecessors(self, plan: Plan) -> None:
        removals = {
            region: list_removals(_wait_for_domain(self.directories[region]).state, changes)
            for region, changes in plan.regions.items()
        }
        if any(removals.values()):
            # A restore replays the removals, so it needs a full backup with the successors' secrets.
            self._back_up()
        for region, changes in removals.items():
            self._install(region, changes)
            directory = self.directories[region]
            members, listed = _wait_for_domain(directory).state.members_by_id, service_names.read_module_list(directory)
            for old in plan.regions[region].modules:
                if old.name in listed and old.id not in members:
                    self._retire_module(directory, old.name)

    def _retire_module(self, directory: Path, name: str) -> None:
        """The domain does not record the destruction: the intruder has a copy, so no receipt may rely on it."""
        try:
            request_destruction(LocalServicesClient(directory), service_names.format_socket_address(name))
        except errors.NoDomain:
            pass  # it has never received a domain key
        except (errors.PeerUnavailable, errors.Refusal) as error:
            self.dialog.report_progress(f"warning: {directory / name} may still decrypt the old domain keys: {error}")
        modules.stop_module(directory, name)

    def _install(self, region: str, changes: list[DomainChange]) -> None:
        directory = self.directories[region]
        for change in changes:
            approved = self.approval.approve(_wait_for_domain(directory), change, f"{region}-")
            submitter_file = directory / service_names.locate_operator_key(service_names.COORDINATOR_SERVICE)
            with chdir(directory):
                installation.apply_approved_request(directory, approved, signing.load_service_key(submitter_file))

    def _back_up(self) -> None:
        """Take a full backup of each region, and require that something is known to open its keys."""
        states = {directory: _wait_for_domain(directory).state for directory in self.directories.values()}
        result = take_backup_now(self.data, self.dialog)
        report_remarks(self.dialog, [*result.headlines, *(Remark(str(line)) for line in result.lines)])
        if result.status not in {ExitStatus.DONE, ExitStatus.WAITING}:
            report_remarks(self.dialog, result.remarks)
            raise _build_backup_error()
        for directory, state in states.items():
            catalog = read_catalog(directory)
            entry = catalog.entries[-1] if catalog and catalog.entries else None
            if entry is None or not entry.may_be_usable or entry.domain_version < state.version:
                raise _build_backup_error()
            if not entry.has_way_back:  # copies of the old modules' root secrets would open no later backup
                finding = report_unopenable_backup(read_ways_of_entry(directory, state, entry))
                raise errors.ForbiddenError(finding.what, f"{finding.next_step}, and repeat this command")


def _build_backup_error() -> errors.OperatorError:
    return errors.OperatorError(
        "the replacement has stopped, because it got no tested backup",
        f"repeat this command when this one succeeds: {format_command('backup', 'now')}",
    )


def _read_region(directory: Path) -> Region:
    state, client = _wait_for_domain(directory).state, LocalServicesClient(directory)
    running = {}
    # Compose has a fixed set of containers.
    for name in () if get_layout().name is LayoutName.COMPOSE else service_names.read_module_list(directory):
        with suppress(errors.PeerUnavailable):  # all members respond, so this module is none
            running[name] = client.fetch_module_public_keys(service_names.format_socket_address(name), name).id
    return Region(state, running, int(service_names.choose_new_module_name(directory).rpartition("-")[2]))


def _wait_for_domain(directory: Path) -> DomainDirectory:
    """Return the domain once it can take another change, as after a restart or an interrupted installation."""
    address = service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
    for _ in poll(_DOMAIN_TIMEOUT_SECONDS, interval_seconds=0.1):
        status = None
        with suppress(errors.PeerUnavailable), chdir(directory):
            status = asyncio.run(fetch_status(UnixNetwork(), address))
        domain = read_domain(DomainDocumentLocation(data=directory))
        if (obstacle := _find_obstacle(status, domain, directory)) is None:
            return domain
        error = obstacle
    raise error  # type: ignore[possibly-undefined]  # there is always a first attempt


def _find_obstacle(status: DomainStatus | None, domain: DomainDirectory, data: Path) -> errors.OperatorError | None:
    repair = f"follow {format_command('status', data=data)}, and repeat this command"
    if status is None:
        return errors.UnreachableError("the coordinator does not respond", repair)
    missing = domain.state.active_member_ids - {module.module for module in status.modules if module.reachable}
    for member in (member for member in domain.state.members if member.id in missing):
        removal = format_command("domain", "request", "remove-module", member.name, "--lost", data=data)
        return errors.UnreachableError(
            f"{member.name} does not respond, and every member must take part in a change",
            f"{repair}; if that module is lost or is not yours, remove it: {removal}",
        )
    if status.in_flight is not None or status.version != domain.state.version:
        pending = format_command("domain", "status", data=data)
        return errors.UnreachableError("a change of the domain is pending", f"see {pending}, and repeat this command")
    return None


def _advise_restart(older: list[str]) -> Remark:
    restart = get_layout().advise_start(older[0])
    if get_layout().name is LayoutName.COMPOSE:
        restart = format_compose_command("restart", *older)
    return Remark(
        f"these services still run with their old keys: {', '.join(older)}",
        [f"next: {restart}", f"then: {format_repetition()}"],
    )


def _save_audit_trails(region: str, directory: Path) -> str:
    """Write a file into the working directory. No archiver copies the last records of the old trails any more."""
    version = read_domain(DomainDocumentLocation(data=directory)).state.version
    archive = Path(f"{region}-{version}-audit-trails.tar")
    with (
        create_output_file(archive, overwrite=True, advice="repeat this command in another directory") as file,
        tarfile.open(fileobj=file, mode="w") as tar,
    ):
        for path in sorted(path for pattern in AUDIT_TRAIL_PATTERNS for path in presence.glob(directory, pattern)):
            tar.add(path, path.relative_to(directory))
    return str(archive)
