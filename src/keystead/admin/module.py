"""``keystead module`` and ``keystead identify``: add, remove and identify security modules while Keystead runs.

A module is started before the domain adds it and stopped after the domain removes it, so no member is ever missing.
"""

import asyncio
from pathlib import Path
from typing import Final

from msgspec import structs

from keystead import errors
from keystead.admin.console import command
from keystead.admin.domain import changes, documents, peers
from keystead.admin.domain.requests import RequestOptions, request_change, request_member
from keystead.core.domain.change_request import RemoveMember
from keystead.core.domain.state import DomainState, MemberRole, module_fingerprint
from keystead.core.protocols.module_session.messages import Answer, Identify, PublicIdentity, expected
from keystead.host import data_directory, endpoint, folders, role_configuration, roles, supervised, system
from keystead.host.roles import address, new_module_name, pin_file, read_roster, root_slot_of, write_roster
from keystead.host.terminal import Exit, confirm, error_kind, print_message, show, show_json
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.signatures import IdentityPublic
from keystead.services.security_module.state import module_file

PATIENCE: Final = 20.0
_PAUSE: Final = 0.2
_AGAIN: Final = "then run the same command again"
_PROBLEM: Final = "keystead: "
"""Prefix of the log line in which a service reports why it cannot start."""


def add_module(
    data: Path, root_slot: str | None, fingerprint: str | None, options: RequestOptions, device: Path | None = None
) -> int:
    """Start another module, and request its addition to the domain. Reuses a module that is already started.

    ``device`` is a file that describes the hardware security module in which to store the root secret.
    """
    if device is not None and root_slot is not None:
        raise errors.UsageError("a module can have only one root slot", "pass either --root-slot or --device")
    root_slot, hardware = (root_slot, None) if device is None else ("pkcs11", roles.read_device(device))
    source, options = _absolute(data, options)
    state = documents.read_domain(source).state
    _enter(source.data)
    name = _next_module(state)
    system.HostDisk(pin_file(name).parent).write(pin_file(name).name, state.domain.hex().encode())
    if name not in read_roster(Path()):
        _choose_root_slot(name, root_slot, hardware)
        write_roster(Path(), (*read_roster(Path()), name))
    elif hardware is not None and not Path(name, module_file.NAME).exists():  # its device could not be used
        _choose_root_slot(name, root_slot, hardware)
        supervised.device_role(name, data_directory.Place("", Path()))
    elif root_slot not in (None, root_slot_of(Path(name))):
        raise errors.ForbiddenError(
            f"{name} was already started with another root slot",
            f"omit that option, or remove the module first: {command('module', 'remove', name, data=data)}",
        )
    shown = asyncio.run(_fingerprint_once_up(name))
    print_message(f"{name} is running; its fingerprint is {shown}")
    _confirm(name, shown, fingerprint)
    compared = structs.replace(options, fingerprints=(shown,))
    return request_member(source, name, address(name), MemberRole.ACTIVE, compared)


def remove_module(data: Path, name: str, options: RequestOptions) -> int:
    """Request the removal of a module from the domain, and stop the module once it is removed."""
    source, options = _absolute(data, options)
    if _is_member(documents.read_domain(source).state, name):
        ended = request_change(source, lambda state, _: RemoveMember(changes.module_id(state, name)), options)
        if not options.sign_with:
            again = command("module", "remove", name, data=data)
            print_message(f"once the request is installed, run this again to stop the module: {again}")
        if ended != Exit.DONE or not options.sign_with:
            return ended
    _enter(source.data)
    names = read_roster(Path())
    if name not in names:
        raise errors.NotFoundError(f"there is no module {name} on this host", "keystead status lists the modules")
    write_roster(Path(), [other for other in names if other != name])
    print_message(f"the running keystead will stop {name}; its files stay in {source.data / name}")
    return Exit.DONE


def _enter(data: Path) -> None:
    """Change to the data directory; raises ForbiddenError if it belongs to another user."""
    folders.require_own(data)
    endpoint.require_own_roles(data)
    documents.enter(data)


def _absolute(data: Path, options: RequestOptions) -> tuple[documents.DomainSource, RequestOptions]:
    """Resolve all paths, because the command changes to the data directory to keep socket paths short."""
    return documents.DomainSource(data=data.resolve()), RequestOptions(
        output=None if options.output is None else options.output.resolve(),
        lifetime=options.lifetime,
        sign_with=tuple(key.resolve() for key in options.sign_with),
        as_json=options.as_json,
        folder=Path.cwd(),
    )


def _choose_root_slot(
    name: str, root_slot: str | None, device: role_configuration.HardwareSecurityModule | None
) -> None:
    """Record the kind of root slot for a new module. It can never be changed afterwards."""
    if device is not None:
        roles.use_device(Path(name), device)
    elif root_slot == "memory":
        system.HostDisk(Path(name)).write(
            role_configuration.SLOT_NAME, SystemRandomness().token(role_configuration.SLOT_NAME_SIZE)
        )


def _next_module(state: DomainState) -> str:
    """Return the name of a module that was started but is not a member yet, or else an unused name."""
    waiting = [name for name in read_roster(Path()) if not _is_member(state, name)]
    return waiting[0] if waiting else new_module_name(Path())


def _is_member(state: DomainState, name: str) -> bool:
    return any(member.name == name for member in state.members)


async def _fingerprint_once_up(name: str) -> str:
    """Wait until a module responds, and return its fingerprint."""
    loop = asyncio.get_running_loop()
    limit = loop.time() + PATIENCE
    while True:
        try:
            return await asyncio.to_thread(fingerprint_at, address(name))
        except errors.OperatorError:
            if (problem := _device_problem(name)) is not None:
                raise errors.OperatorError(f"{name} is waiting for its device: {problem}", _AGAIN) from None
            if loop.time() > limit:
                raise errors.UnreachableError(
                    f"{name} does not respond",
                    f"check that keystead up is running, and read {_log(name)}; then run the same command again",
                ) from None
        await asyncio.sleep(_PAUSE)


def _device_problem(name: str) -> str | None:
    """Return the startup error of a module's device service, if that is the last line in its log."""
    log = _log(roles.device_of(name))
    lines = log.read_text(errors="replace").splitlines() if log.exists() else []
    return lines[-1].removeprefix(_PROBLEM) if lines and lines[-1].startswith(_PROBLEM) else None


def _log(name: str) -> Path:
    """Return the absolute path of a module's log; the data directory is the working directory."""
    return (data_directory.LOGS / f"{name}.log").absolute()


def _confirm(name: str, shown: str, expected: str | None) -> None:
    """Compare the fingerprint with ``expected``, or else ask the user to confirm it; raises OperatorError."""
    again = f"compare it with the one in {_log(name)}, and run the same command again"
    if expected is None and (confirmed := confirm(f"Is that the fingerprint in {_log(name)}?")) is not None:
        expected = shown if confirmed else ""
    if expected is None:
        raise errors.OperatorError("the fingerprint was not confirmed", f"{again} with --fingerprint {shown}")
    if "".join(expected.split()) != "".join(shown.split()):
        raise errors.ForbiddenError("the fingerprint does not match the module's", f"{again}, or remove the module")


def show_fingerprint(address: str, *, as_json: bool) -> int:
    """Print the fingerprint of the module at an address."""
    found = fingerprint_at(address)
    if as_json:
        show_json({"address": address, "fingerprint": found})
    else:
        show(found)
    return Exit.DONE


def fingerprint_at(address: str) -> str:
    """Return the fingerprint of the public keys that the module at an address presents; raises OperatorError.

    The fingerprint alone proves nothing: anyone listening at the address can present another module's public keys. A
    module proves that it has the private keys when it signs the genesis.
    """
    try:
        return _verified_fingerprint(asyncio.run(peers.call_module(address, Identify())))
    except (errors.PeerUnavailable, errors.Refusal) as error:
        raise error_kind(error)(
            f"no security module responds at {address}: {error}", "check the address, and that the module is running"
        ) from None


def _verified_fingerprint(answer: Answer) -> str:
    """Compute the fingerprint of the keys; raises FormatError if the module claims a different one."""
    identity = expected(PublicIdentity, answer)
    public = IdentityPublic(ed25519=identity.ed25519, mldsa65=identity.mldsa65)
    computed = module_fingerprint(public, identity.sealing, identity.slot)
    if identity.fingerprint != computed:
        raise errors.FormatError("its fingerprint does not match its public keys")
    return computed
