"""``keystead module`` and ``keystead identify``: add, remove and identify security modules while Keystead runs.

A module is started before the domain adds it and stopped after the domain removes it, so no member is ever missing.
"""

import asyncio
from contextlib import chdir
from pathlib import Path
from typing import Final

from msgspec import structs

from keystead import errors
from keystead.admin.domain import documents, goals, peers
from keystead.admin.domain.requests import (
    RequestOptions,
    create_request_to_add_module,
    report_no_change,
    request_module_removal,
)
from keystead.admin.provision.changes.add_module import start_module, take_module_down
from keystead.admin.provision.existing_host import find_operator_name
from keystead.admin.provision.module_retirement import destroy_sealing_key
from keystead.admin.provision.setup.production_host import lock_state_directory
from keystead.core.domain.state import DomainState, Member, MemberRole, compute_module_fingerprint
from keystead.core.protocols.module_session.messages import (
    Identify,
    ModulePublicKeysResponse,
    Response,
    expect_response,
)
from keystead.host import data_directory, endpoint, safe_paths, service_names, system
from keystead.host.advice import get_layout
from keystead.host.config import applied, production, schema, supervised
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.module_schema import ROOT_SECRET_ID_BYTES, ROOT_SECRET_ID_FILE
from keystead.host.service_names import (
    choose_new_module_name,
    detect_root_slot,
    format_socket_address,
    locate_domain_id_file_of_module,
    read_module_list,
    write_module_list,
)
from keystead.host.terminal import ExitStatus, choose_error_type, confirm, print_message
from keystead.host.waiting import poll_async
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.signatures import IdentityPublicKey
from keystead.services.security_module.state import module_file

MODULE_START_TIMEOUT_SECONDS: Final = 20.0
_RETRY_ADVICE: Final = "then run the same command again"
_STARTUP_ERROR_PREFIX: Final = "keystead: "
"""Prefix of the log line in which a service reports why it cannot start."""


def add_module(
    data: Path, root_slot: str | None, fingerprint: str | None, options: RequestOptions, device: Path | None = None
) -> Result:
    """Start another module, and request its addition to the domain. Reuses a module that is already started.

    ``device`` is a file that describes the hardware security module in which to store the root secret.
    """
    if device is not None and root_slot is not None:
        raise errors.UsageError(
            "a module can store its root secret in only one place", "pass either --root-slot or --device"
        )
    root_slot, hardware = (
        (root_slot, None) if device is None else ("pkcs11", service_names.read_hsm_configuration(device))
    )
    source, options = _make_paths_absolute(data, options)
    state = documents.read_domain(source).state
    name, member, address, log = _start_module(source.data, state, root_slot, hardware)
    actual_fingerprint = asyncio.run(_wait_for_fingerprint(name, address, log))
    print_message(f"{name} is running; its fingerprint is {actual_fingerprint}")
    _confirm_fingerprint(name, actual_fingerprint, fingerprint, log)
    confirmed_options = structs.replace(options, fingerprints=(actual_fingerprint,))
    return create_request_to_add_module(source, member, address, MemberRole.ACTIVE, confirmed_options)


def start_named_module(data: Path, state: DomainState, name: str, root_slot: str) -> Member:
    """Start a module unless it runs, and return the entry that adds it to the domain; raises OperatorError."""
    with chdir(data):
        name, member, address, log = _start_module(data, state, root_slot, None, name)
        asyncio.run(_wait_for_fingerprint(name, address, log))
    return peers.LocalServicesClient(data).fetch_module_public_keys(address, member)


def stop_module(data: Path, name: str) -> None:
    """Stop a module that is not a member and has no HSM, for good; raises OperatorError."""
    if root := _find_production_root(data):
        with lock_state_directory(data):
            take_module_down(root, name)
    else:
        write_module_list(data, [other for other in read_module_list(data) if other != name])


def _find_production_root(data: Path) -> Path | None:
    directory = production.find_configuration_directory(data)
    return directory.parents[1] if directory is not None and endpoint.is_production_directory(data) else None


def _start_module(
    data: Path,
    state: DomainState,
    root_slot: str | None,
    hardware: schema.HardwareSecurityModule | None,
    name: str = "",
) -> tuple[str, str, str, str]:
    """Return the module's names on this host and in the domain, its address, and where its log is."""
    if root := _find_production_root(data):
        with lock_state_directory(data):
            name, member = start_module(root, state, root_slot, hardware, name)
        return name, member, production.format_socket_address(name), get_layout().locate_log(name)
    name = _start_supervised_module(data, state, root_slot, hardware, name)
    return name, name, format_socket_address(name), str(_get_log_path(name))


def _start_supervised_module(
    data: Path, state: DomainState, root_slot: str | None, hardware: schema.HardwareSecurityModule | None, name: str
) -> str:
    _chdir_to_data_directory(data)
    name = name or _choose_module_name(state)
    system.HostDisk(locate_domain_id_file_of_module(name).parent).write(
        locate_domain_id_file_of_module(name).name, state.domain.hex().encode()
    )
    if name not in read_module_list(Path()):
        _configure_root_slot(name, root_slot, hardware)
        write_module_list(Path(), (*read_module_list(Path()), name))
    elif hardware is not None and not presence.exists(
        Path(name, module_file.FILE_NAME)
    ):  # its device could not be used
        _configure_root_slot(name, root_slot, hardware)
        settings = applied.read_applied_settings(Path.cwd()) or HostSettings()
        location = data_directory.RegionDirectory(settings.region or "", Path())
        supervised.write_processes([supervised.configure_hsm_service(name, Path(name), settings, location)])
    elif root_slot not in (None, detect_root_slot(Path(name))):
        raise errors.ForbiddenError(
            f"{name} was already started with its root secret stored in another way",
            "omit --root-slot and --device, or remove the module first: "
            f"{format_command('module', 'remove', name, data=data)}",
        )
    return name


def remove_module(data: Path, name: str, options: RequestOptions) -> Result:
    """Request the removal of a module from the domain. Once it is removed, have it destroy its key, and stop it."""
    source, options = _make_paths_absolute(data, options)
    state = documents.read_domain(source).state
    is_production = endpoint.is_production_directory(source.data)
    if not is_production:
        safe_paths.require_own_directory(source.data)
    host = find_operator_name(source.data, state, service_names.HOST_LINK_SERVICE) if is_production else ""
    local_name = name.removeprefix(f"{host}-") if host else name
    is_local = local_name in read_module_list(source.data)
    if _is_member(state, name):
        removal = request_module_removal(source, name, options)
        repetition = format_command("module", "remove", name, data=data)
        if not is_local:
            step = f"once the change is installed, have it destroy its key on its own host: {repetition}"
            return _add_remark(removal, f"this command does not stop {name}, because it does not run here", step)
        if not options.sign_with:
            return _add_remark(removal, f"once the request is installed, have the module destroy its key: {repetition}")
        second = _retire_module(source, local_name, options, may_be_lost=False)
        lines, remarks = [*removal.lines, *second.lines], [*removal.remarks, *second.remarks]
        result = structs.replace(removal, lines=lines, remarks=remarks, status=second.status)
    elif is_local and not (host and _is_member(state, f"{host}-{local_name}")):
        result = _retire_module(source, local_name, options, may_be_lost=True)
    else:
        return _report_earlier_removal(source, name)
    if is_production:
        advice = "to stop it, see docs/how-to/add-and-remove-modules.md"
        return _add_remark(result, f"this command does not stop {name}", advice)
    _chdir_to_data_directory(source.data)
    stop_module(source.data, name)
    remark = f"keystead up will stop {name}, if it runs; its audit trail stays in {source.data / name}"
    return _add_remark(structs.replace(result, changed=True), remark)


def _add_remark(result: Result, text: str, *details: str) -> Result:
    return structs.replace(result, remarks=[*result.remarks, Remark(text, details)])


def _report_earlier_removal(source: documents.DomainDocumentLocation, name: str) -> Result:
    states = documents.list_states(documents.read_domain(source))
    removed = goals.find_removed(name, states, lambda state: state.members)
    if removed is None:
        raise errors.NotFoundError(
            f"there is no module {name} on this host, and the domain has removed none of that name",
            f"{format_command('status')} lists the modules",
        )
    result = report_no_change(f"{removed.name} is already removed")
    if any(holder.module == removed.id and holder.may_still_exist for holder in states[-1].holders):
        advice = "see docs/how-to/shred-a-key.md#if-a-receipt-stays-pending"
        return _add_remark(
            result, "the destruction of its key is not recorded, so its disk may open domain keys", advice
        )
    return result


def _retire_module(
    source: documents.DomainDocumentLocation, name: str, options: RequestOptions, *, may_be_lost: bool
) -> Result:
    """Return WAITING if a module keeps its key, unless it was declared lost. That must not keep it from stopping."""
    try:
        return destroy_sealing_key(source, name, options)
    except (errors.PeerUnavailable, errors.Refusal) as error:
        directory = source.data / name
        warning = Remark(
            f"{name} has not destroyed its key, so {directory} may still decrypt domain keys: {error}",
            ["delete it once its audit trail is archived, and follow docs/how-to/incidents.md if it was copied"],
        )
        # Nobody tells a module that it was declared lost.
        is_lost = isinstance(error, errors.StillMember) or not presence.exists(directory / module_file.FILE_NAME)
        status = ExitStatus.DONE if may_be_lost and is_lost else ExitStatus.WAITING
        return Result(changed=False, remarks=[warning], status=status)


def _chdir_to_data_directory(data: Path) -> None:
    """Change to the data directory; raises ForbiddenError if it belongs to another user."""
    safe_paths.require_own_directory(data)
    endpoint.reject_production_data_directory(data)
    documents.enter_data_directory(data)


def _make_paths_absolute(
    data: Path, options: RequestOptions
) -> tuple[documents.DomainDocumentLocation, RequestOptions]:
    """Resolve all paths, because the command changes to the data directory to keep socket paths short."""
    return documents.DomainDocumentLocation(data=data.resolve()), RequestOptions(
        output=None if options.output is None else options.output.resolve(),
        lifetime_ms=options.lifetime_ms,
        sign_with=tuple(key.resolve() for key in options.sign_with),
        output_directory=Path.cwd(),
    )


def _configure_root_slot(name: str, root_slot: str | None, device: schema.HardwareSecurityModule | None) -> None:
    """Record where a new module stores its root secret: in a file, in memory or in an HSM. This cannot change later."""
    if device is not None:
        service_names.write_hsm_configuration(Path(name), device)
    elif root_slot == "memory":
        system.HostDisk(Path(name)).write(ROOT_SECRET_ID_FILE, SystemRandomness().generate_bytes(ROOT_SECRET_ID_BYTES))


def _choose_module_name(state: DomainState) -> str:
    """Choose a name for the module that is being added.

    If a module was started but has not joined the domain yet, its name is reused. Otherwise the name is a new one.
    """
    outside = [name for name in read_module_list(Path()) if not _is_member(state, name)]
    waiting = [name for name in outside if not _has_lost_state_file(name)]
    return waiting[0] if waiting else choose_new_module_name(Path())


def _has_lost_state_file(name: str) -> bool:
    """Return whether a module was once a member and has no sealed file now, without which it refuses to start."""
    if presence.exists(Path(name, module_file.FILE_NAME)):
        return False
    domain = documents.read_domain(documents.DomainDocumentLocation(data=Path()))
    return any(_is_member(before, name) for before, _ in domain.iter_verified_tokens())


def _is_member(state: DomainState, name: str) -> bool:
    return any(member.name == name for member in state.members)


async def _wait_for_fingerprint(name: str, address: str, log: str) -> str:
    """Wait until a module responds, and return its fingerprint."""
    async for _ in poll_async(MODULE_START_TIMEOUT_SECONDS):
        try:
            return await asyncio.to_thread(fetch_fingerprint, address)
        except errors.OperatorError:
            if (problem := _read_device_error(name)) is not None:
                raise errors.OperatorError(f"{name} is waiting for its HSM: {problem}", _RETRY_ADVICE) from None
    raise errors.UnreachableError(
        f"{name} does not respond", f"check that Keystead is running, and read {log}; {_RETRY_ADVICE}"
    )


def _read_device_error(name: str) -> str | None:
    """Return the startup error of a module's device service, if that is the last line in its log."""
    log = _get_log_path(service_names.format_device_service_name(name))
    lines = log.read_text(errors="replace").splitlines() if presence.exists(log) else []
    return (
        lines[-1].removeprefix(_STARTUP_ERROR_PREFIX) if lines and lines[-1].startswith(_STARTUP_ERROR_PREFIX) else None
    )


def _get_log_path(name: str) -> Path:
    """Return the absolute path of a module's log; the data directory is the working directory."""
    return (data_directory.LOG_DIRECTORY / f"{name}.log").absolute()


def _confirm_fingerprint(name: str, actual: str, expected: str | None, log: str) -> None:
    """Compare the fingerprint with ``expected``, or else ask the user to confirm it; raises OperatorError."""
    advice = f"compare it with the one in {log}, and run the same command again"
    if expected is None:
        if not confirm(f"Is that the fingerprint in {log}?"):
            raise errors.ForbiddenError("the fingerprint was not confirmed", f"{advice} with --fingerprint {actual}")
    elif "".join(expected.split()) != "".join(actual.split()):
        raise errors.ForbiddenError(
            f"the expected fingerprint does not match the one that {name} reports", f"{advice}, or remove the module"
        )


def show_fingerprint(address: str) -> Result:
    """Return the fingerprint of the module at an address."""
    fingerprint = fetch_fingerprint(address)
    return Result(report={"address": address, "fingerprint": fingerprint}, lines=[fingerprint])


def fetch_fingerprint(address: str) -> str:
    """Return the fingerprint of the public keys that the module at an address presents; raises OperatorError.

    The fingerprint alone proves nothing: anyone listening at the address can present another module's public keys. A
    module proves that it has the private keys when it signs the domain's first state (the genesis).
    """
    try:
        return _verify_fingerprint(asyncio.run(peers.call_module(address, Identify())))
    except (errors.PeerUnavailable, errors.Refusal) as error:
        raise choose_error_type(error)(
            f"no security module responds at {address}: {error}", "check the address, and that the module is running"
        ) from None


def _verify_fingerprint(response: Response) -> str:
    """Check that a module's reported fingerprint matches its public keys, and return it; raises FormatError."""
    identity = expect_response(ModulePublicKeysResponse, response)
    public = IdentityPublicKey(ed25519=identity.ed25519, mldsa65=identity.mldsa65)
    computed = compute_module_fingerprint(public, identity.sealing, identity.slot)
    if identity.fingerprint != computed:
        raise errors.FormatError("the module's fingerprint does not match its public keys")
    return computed
