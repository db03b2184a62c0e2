"""``keystead recovery``: creates the recovery member, maintains it, and recovers a domain with it."""

import os
import sys
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from contextlib import contextmanager, suppress
from getpass import getpass
from pathlib import Path
from typing import IO, Final

import msgspec

from keystead.admin.console import command, start_command
from keystead.admin.domain import files
from keystead.admin.domain.documents import DomainSource, read_domain
from keystead.admin.domain.requests import RequestOptions, write_request
from keystead.admin.recovery.member import RecoveryMember, create_member, matching_passphrase, open_member
from keystead.core.domain import change_request
from keystead.core.domain.change_request import ApprovedRequest, Recover
from keystead.core.domain.recovery import next_change
from keystead.core.domain.state import DomainState, Member, MemberRole
from keystead.core.protocols.module_session.messages import GREETING_CALL, Answer, PublicIdentity, encode_reply
from keystead.core.text import decode_text, find_lookalike
from keystead.errors import ForbiddenError, FormatError, NotFoundError, Refusal, UsageError
from keystead.host import data_directory, folders, roles, system
from keystead.host.terminal import Exit, print_message, show, show_json
from keystead.identifiers import ModuleId
from keystead.persistence.domain_directory import Documents, DomainDirectory
from keystead.primitives import process, secret, self_test
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.state import module_file, root_slot, store

_ONE_LINE: Final = "specify a text file with one line"
LEAST: Final = 16
"""In characters. Anyone who finds the medium can try an unlimited number of passphrases offline."""
_NEXT: Final = "keystead domain show lists the members"


class Medium(msgspec.Struct, frozen=True):
    """The directory of a recovery member, and the file with its passphrase."""

    directory: Path
    passphrase_file: Path | None
    """None to prompt for the passphrase on the terminal."""


def read_passphrases(file: Path | None) -> tuple[secret.Secret, ...]:
    """Return the passphrase, from a file or the terminal; raises OperatorError.

    A file with a byte-order mark has two candidates, because former versions treated the mark as a character.
    """
    if file is None:
        return (_secret(_typed("Passphrase of the recovery member: ")),)
    content = _read(file)
    with suppress(UnicodeDecodeError):
        return tuple([_secret(text) for text in dict.fromkeys((_text(file, content), _line(content.decode())))])
    return (_secret(_text(file, content)),)


def choose_passphrase(file: Path | None) -> secret.Secret:
    """Return a new passphrase, from a file or typed twice; raises OperatorError if it is too weak."""
    if file is None:
        text = _typed(f"Passphrase for the recovery member, at least {LEAST} characters: ")
        if _typed("Repeat the passphrase: ") != text:
            raise ForbiddenError("the two passphrases differ", "run the same command again")
    else:
        text = _text(file, _read(file))
    if where := find_lookalike(text):
        raise ForbiddenError(
            f"the passphrase has a character that is hard to type: {where}", "choose a passphrase without it"
        )
    if len(text) < LEAST:
        raise ForbiddenError(
            f"the passphrase has fewer than {LEAST} characters", "choose a longer one, such as six random words"
        )
    return _secret(text)


def _typed(question: str) -> str:
    if not sys.stdin.isatty():
        raise UsageError("cannot ask for the passphrase without a terminal", "specify a file with --passphrase-file")
    return getpass(question)


def _read(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError as error:
        raise NotFoundError(f"cannot read the passphrase in {file}: {error.strerror}", _ONE_LINE) from None


def _text(file: Path, content: bytes) -> str:
    try:
        return _line(decode_text(content))
    except FormatError as error:
        raise NotFoundError(f"cannot read the passphrase in {file}: {error}", _ONE_LINE) from None


def _line(text: str) -> str:
    return text.rstrip("\r\n")


def _secret(text: str) -> secret.Secret:
    return secret.Secret.from_buffer(bytearray(text, "utf-8"))


def recovery_member(state: DomainState, name: str | None, former: AbstractSet[ModuleId] = frozenset()) -> Member:
    """Return the named recovery member, by default the only one, with its member role changed to active.

    Partway through a recovery, it can already be active and the only member. It must then be in ``former``, the IDs of
    the recovery members of earlier domain versions. Raises OperatorError.
    """
    returning = frozenset(member.id for member in state.members if member.role is MemberRole.RECOVERY)
    returning = returning or (state.active if state.active <= former else frozenset())
    known = [member for member in state.members if member.id in returning and name in {None, member.name}]
    if not known:
        raise NotFoundError("the domain has no such recovery member", _NEXT)
    if len(known) > 1:
        raise ForbiddenError("the domain has several recovery members", f"choose one with --member; {_NEXT}")
    return msgspec.structs.replace(known[0], role=MemberRole.ACTIVE)


def create_modules(data: Path, state: DomainState) -> list[Member]:
    """Return the new modules as members, each in its own directory.

    Reuses the modules that an earlier run created. Otherwise creates as many as a first start does.
    """
    known = {holder.module for holder in state.holders}
    names = sorted({slot.parent.name for slot in data.glob(f"module-*/{roles.ROOT_SLOT_FILES}")})
    created = [_module_in(data / name) for name in names if (data / name / module_file.NAME).is_file()]
    new = [member for member in created if member.id not in known]
    new = new or [_module_in(data / roles.new_module_name(data)) for _ in roles.MODULES]
    for member in new:
        system.HostDisk(data / member.name).write(roles.pin_file(member.name).name, state.domain.hex().encode())
    return new


def _module_in(directory: Path) -> Member:
    """Return the module in a directory as a member, creating the module if the directory does not exist."""
    disk, randomness = system.HostDisk(directory), SystemRandomness()
    identity = store.open_state_store(root_slot.FileRootSlot(disk, randomness), disk, randomness).identity
    return Member.of(directory.name, identity.signing.public, identity.sealing.public, identity.slot)


def new_modules(data: Path, state: DomainState, approved: ApprovedRequest) -> list[str]:
    """Return the names of the new modules that an approved recovery step admits.

    Raises OperatorError if the request is not a recovery step, or if the modules are not in the data directory.
    """
    change = change_request.CODEC.decode(approved.request).change
    if isinstance(change, change_request.ChangePlacement):
        return []
    if not isinstance(change, Recover):
        raise ForbiddenError("the request is not a recovery", "write one with keystead recovery begin")
    names = sorted(member.name for member in change.members if state.member(member.id) is None)
    for name in names:
        if not (data / name / module_file.NAME).is_file():
            raise NotFoundError(
                f"there is no {name} in {data}", "specify the data directory on which keystead recovery begin ran"
            )
    return names


def make_member(medium: Medium, source: DomainSource, output: Path, *, as_json: bool) -> int:
    """Create a recovery member, and write its identity to a file."""
    view, passphrase = read_domain(source), choose_passphrase(medium.passphrase_file)
    _harden()
    with create_member(medium.directory, view, passphrase) as member:
        identity = member.identity()
    _write(output, identity, ("add-module", "recovery", f"file:{output}", "--offline"), as_json=as_json)
    if not as_json:
        show(identity.fingerprint)
    return Exit.DONE


def write_offer(medium: Medium, source: DomainSource, output: Path, *, as_json: bool) -> int:
    """Write the member's next sealing key to a file."""
    with _opened(medium, read_domain(source)) as member:
        _write(output, member.offer(), ("renew-holder", f"file:{output}"), as_json=as_json)
    return Exit.DONE


def write_attestation(medium: Medium, source: DomainSource, output: Path, *, as_json: bool) -> int:
    """Destroy the member's former sealing keys, and write its signed statement to a file."""
    with _opened(medium, read_domain(source)) as member:
        _write(output, member.attestation(), ("record-destruction", f"file:{output}"), as_json=as_json)
    return Exit.DONE


def begin_recovery(data: Path, name: str | None, options: RequestOptions) -> int:
    """Create new modules, and write the next request toward a domain of only them and the recovery member."""
    source = DomainSource(data=data)
    view = read_domain(source)
    former = {
        member.id for before, _ in view.successors() for member in before.members if member.role is MemberRole.RECOVERY
    }
    returning = recovery_member(view.state, name, former)
    _harden()
    with _lock(data):
        change = next_change(view.state, returning, create_modules(data.resolve(), view.state))
    return write_request(source, view, change, options)


def finish_recovery(data: Path, approved: Path, medium: Medium, *, as_json: bool) -> int:
    """Install an approved recovery step on the recovery member. The last step lets the new modules join."""
    request, view = files.read_approved(approved), read_domain(DomainSource(data=data))
    names = new_modules(data.resolve(), view.state, request)
    documents = Documents(system.HostDisk(data.resolve() / data_directory.DOMAIN, public=True))
    with _lock(data), _opened(medium, view) as member:
        if names:
            roles.write_roster(data.resolve(), names)
        version = member.succeed(request, documents)
    if as_json:
        show_json({"installed": version, "modules": names})
    elif names:
        show(f"version {version} continues with {', '.join(names)}")
    else:
        show(f"version {version} is installed at the recovery member, and new modules cannot join yet")
    start, continue_ = (
        start_command(data),
        command("recovery", "begin", data=data),
    )
    print_message(f"next: {start if names else continue_}")
    return Exit.DONE


def _harden() -> None:
    """Harden this process as a security module does, because it handles private keys."""
    process.harden_process(strict=False)
    self_test.run()


@contextmanager
def _opened(medium: Medium, view: DomainDirectory) -> Iterator[RecoveryMember]:
    """Open the recovery member, and convert its Refusal exceptions to OperatorError."""
    _harden()
    with open_member(
        medium.directory, view, matching_passphrase(medium.directory, read_passphrases(medium.passphrase_file))
    ) as member:
        try:
            yield member
        except Refusal as refusal:
            raise ForbiddenError(
                f"the recovery member rejected the request: {refusal}",
                "compare keystead domain show and keystead domain history",
            ) from None


def _lock(data: Path) -> IO[bytes]:
    """Lock the data directory against ``keystead up`` until the returned file is closed.

    Raises ForbiddenError if Keystead is running, or if the directory belongs to another user.
    """
    directory = data_directory.service_directory(data.resolve())
    folders.require_own(directory)
    return os.fdopen(data_directory.DataDirectory(directory).lock(), "rb")


def _write(output: Path, answer: Answer, request: Sequence[str], *, as_json: bool) -> None:
    """Write the member's response to a file, in the format that modules use on sockets."""
    files.write_output(output, encode_reply(GREETING_CALL, answer))
    if as_json:
        fingerprint = {"fingerprint": answer.fingerprint} if isinstance(answer, PublicIdentity) else {}
        show_json({"written": str(output), **fingerprint})
    print_message(f"written: {output}; next: {command('domain', 'request', *request)}")
