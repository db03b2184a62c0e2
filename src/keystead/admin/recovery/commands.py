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

from keystead.admin.backup.restore.start_advice import format_start_command
from keystead.admin.domain import files
from keystead.admin.domain.documents import DomainDocumentLocation, find_installed_version, list_states, read_domain
from keystead.admin.domain.other_regions import describe_other_regions
from keystead.admin.domain.peers import LocalServicesClient, derive_domain_mark
from keystead.admin.domain.requests import RequestOptions, write_request
from keystead.admin.domain.statement_fingerprint import describe_new_fingerprint
from keystead.admin.recovery import following
from keystead.admin.recovery.current_backup import require_current_backup
from keystead.admin.recovery.member import (
    RecoveryMember,
    create_recovery_member,
    load_recovery_member,
    read_medium,
    select_passphrase,
)
from keystead.backup.state import copy_mark
from keystead.backup.state.restored_version import is_at_restored_version
from keystead.core.domain import change_request
from keystead.core.domain.backup_secrets import collect_recovery_member_ids
from keystead.core.domain.change_request import ApprovedRequest, RecoverDomain
from keystead.core.domain.holders import verify_destruction_attestation
from keystead.core.domain.recovery import plan_next_disaster_recovery_step
from keystead.core.domain.state import DomainState, Member, MemberRole, RootSlotKind
from keystead.core.protocols.module_session.messages import (
    UNSOLICITED_CALL_NUMBER,
    Response,
    encode_reply,
)
from keystead.core.text import decode_text, find_lookalike
from keystead.errors import (
    ForbiddenError,
    FormatError,
    NotFoundError,
    OperatorError,
    PeerUnavailable,
    Refusal,
    UsageError,
)
from keystead.host import data_directory, safe_paths, service_names, system
from keystead.host.small_files import read_small_file
from keystead.host.terminal import print_message
from keystead.identifiers import ModuleId
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles
from keystead.primitives import passphrases, presence, process_hardening, secret, self_test
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.state import module_file, root_slot, store

_PASSPHRASE_FILE_ADVICE: Final = "specify a text file with one line"  # noqa: S105 - not a secret
MIN_PASSPHRASE_LENGTH: Final = 16
"""In characters. Anyone who finds the recovery member's files can try unlimited passphrases offline."""


class RecoveryMemberFiles(msgspec.Struct, frozen=True):
    """The directory of a recovery member, and the file with its passphrase."""

    directory: Path
    passphrase_file: Path | None
    """None to prompt for the passphrase on the terminal."""
    yes: bool = False
    """Whether the operator has answered the questions about an earlier recovery in advance."""


def read_passphrases(file: Path | None) -> tuple[secret.Secret, ...]:
    """Return the candidate passphrases, from a file or the terminal; raises OperatorError.

    There is normally one. A file with a byte-order mark gives two, because earlier versions treated the mark as part of
    the passphrase.
    """
    if file is None:
        return (_to_secret(_prompt_for_passphrase("Passphrase of the recovery member: ")),)
    content = _read_passphrase_file(file)
    texts = [_decode_passphrase(file, content)]
    with suppress(UnicodeDecodeError):
        texts.append(_strip_line_ending(content.decode()))
    return tuple(map(_to_secret, dict.fromkeys(texts)))


def unlock_medium(medium: RecoveryMemberFiles) -> secret.Secret:
    """Harden this process, and return the passphrase of an existing recovery member; raises OperatorError."""
    _harden_process()
    return select_passphrase(read_medium(medium.directory), read_passphrases(medium.passphrase_file))


def choose_passphrase(file: Path | None) -> secret.Secret:
    """Return a new passphrase, from a file or typed twice; raises OperatorError if it is too weak."""
    if file is None:
        text = _prompt_for_passphrase(
            f"Passphrase for the recovery member, at least {MIN_PASSPHRASE_LENGTH} characters: "
        )
        if _prompt_for_passphrase("Repeat the passphrase: ") != text:
            raise ForbiddenError("the two passphrases differ", "run the same command again")
    else:
        text = _decode_passphrase(file, _read_passphrase_file(file))
    if location := find_lookalike(text):
        raise ForbiddenError(
            f"the passphrase has a character that is hard to type: {location}", "choose a passphrase without it"
        )
    visible = passphrases.compute_visible_form(text)
    if len(visible) < MIN_PASSPHRASE_LENGTH:
        raise ForbiddenError(
            f"the passphrase has fewer than {MIN_PASSPHRASE_LENGTH} characters",
            "choose a longer one, such as six random words",
        )
    if visible != text:
        print_message(
            "warning: what cannot be seen in the passphrase, such as a space at its end, is left out",
            "versions before 0.9 open the medium only if it is on one line, with single spaces between the words, "
            "and each accented letter as one character",
        )
    return _to_secret(visible)


def _prompt_for_passphrase(question: str) -> str:
    if not sys.stdin.isatty():
        raise UsageError("cannot ask for the passphrase without a terminal", "specify a file with --passphrase-file")
    return getpass(question)


def _read_passphrase_file(file: Path) -> bytes:
    try:
        return read_small_file(file)
    except OSError as error:
        raise NotFoundError(
            f"cannot read the passphrase in {file}: {error.strerror}", _PASSPHRASE_FILE_ADVICE
        ) from None


def _decode_passphrase(file: Path, content: bytes) -> str:
    try:
        return _strip_line_ending(decode_text(content))
    except FormatError as error:
        raise NotFoundError(f"cannot read the passphrase in {file}: {error}", _PASSPHRASE_FILE_ADVICE) from None


def _strip_line_ending(text: str) -> str:
    return text.rstrip("\r\n")


def _to_secret(text: str) -> secret.Secret:
    return secret.Secret.from_buffer(bytearray(text, "utf-8"))


def select_recovery_member(state: DomainState, name: str | None, former: AbstractSet[ModuleId] = frozenset()) -> Member:
    """Find the recovery member, and return a copy of its entry marked as active.

    ``name`` may be None if there is only one. Partway through a recovery, this member may already be the domain's only
    active member. To recognize it in that case, pass the IDs of earlier recovery members as ``former``. Raises
    OperatorError.
    """
    candidates = frozenset(member.id for member in state.members if member.role is MemberRole.RECOVERY)
    candidates = candidates or (state.active_member_ids if state.active_member_ids <= former else frozenset())
    matches = [member for member in state.members if member.id in candidates and name in {None, member.name}]
    if not matches:
        raise NotFoundError(
            "the domain has no such recovery member", f"{format_command('domain', 'show')} lists the members"
        )
    if len(matches) > 1:
        raise ForbiddenError(
            "the domain has several recovery members",
            f"choose one with --member; {format_command('domain', 'show')} lists the members",
        )
    return msgspec.structs.replace(matches[0], role=MemberRole.ACTIVE)


def create_replacements_for_lost_modules(data: Path, state: DomainState) -> list[Member]:
    """Create the modules that replace the lost ones, each in its own directory, and return them as members.

    Reuses the modules that an earlier run created. Otherwise creates as many as a first start does.
    """
    known = {holder.module for holder in state.holders}
    names = sorted(
        {slot.parent.name for slot in presence.glob(data, f"module-*/{service_names.ROOT_SECRET_FILE_PATTERN}")}
    )
    created = [
        _load_or_create_module(data / name) for name in names if presence.is_file(data / name / module_file.FILE_NAME)
    ]
    new = [member for member in created if member.id not in known]
    new = new or [
        _load_or_create_module(data / service_names.choose_new_module_name(data))
        for _ in service_names.DEFAULT_MODULE_NAMES
    ]
    for member in new:
        system.HostDisk(data / member.name).write(
            service_names.locate_domain_id_file_of_module(member.name).name, state.domain.hex().encode()
        )
    return new


def _load_or_create_module(directory: Path) -> Member:
    """Load the security module stored in ``directory``, or create one there; return its ``Member`` record."""
    disk, randomness = system.HostDisk(directory), SystemRandomness()
    identity = store.open_state_store(root_slot.RootSecretsInFiles(disk, randomness), disk, randomness).identity
    return Member.from_public_keys(
        directory.name, identity.signing.public_key, identity.sealing.public_key, identity.slot
    )


def list_modules_added_by_recovery(data: Path, state: DomainState, approved: ApprovedRequest) -> list[str]:
    """Return the names of the security modules that an approved disaster recovery request adds to the domain.

    Raises OperatorError if the request is not part of a recovery, or if the modules are not in the data directory.
    """
    change = change_request.CODEC.decode(approved.request).change
    if isinstance(change, change_request.ReplaceDomainAttributes):
        return []
    if not isinstance(change, RecoverDomain):
        raise ForbiddenError(
            "the request is not a recovery request", f"write one with {format_command('recovery', 'begin')}"
        )
    names = sorted(member.name for member in change.members if state.find_member(member.id) is None)
    for name in names:
        if not presence.is_file(data / name / module_file.FILE_NAME):
            raise NotFoundError(
                f"there is no {name} in {data}", "specify the same data directory as for 'keystead recovery begin'"
            )
    return names


def create_offline_recovery_member(medium: RecoveryMemberFiles, source: DomainDocumentLocation, output: Path) -> Result:
    """Create a recovery member, and write its identity to a file."""
    domain = read_domain(source)
    _harden_process()
    is_new = not presence.is_file(medium.directory / module_file.FILE_NAME)
    passphrase = choose_passphrase(medium.passphrase_file) if is_new else unlock_medium(medium)
    with create_recovery_member(medium.directory, domain, passphrase) as member:
        identity = member.get_public_identity()
    request = ("add-module", "recovery", f"file:{output}", "--offline")
    result = _write_response(output, identity, request, derive_domain_mark(domain.state.domain))
    remarks = [] if is_new else [Remark(f"{medium.directory} already has a recovery member, so no new one was created")]
    remarks.append(
        Remark(
            f"move {medium.directory} and its passphrase off the hosts that run Keystead, and store them apart",
            ["once the member is added, backups leave the root secrets out by default, and open no key without it"],
        )
    )
    if source.directory is None:
        remarks += describe_other_regions(source.data, "this member can recover only one region; each needs its own")
    report = {"written": str(output), "fingerprint": identity.fingerprint}
    return msgspec.structs.replace(result, report=report, lines=[identity.fingerprint], remarks=remarks)


def write_offer(medium: RecoveryMemberFiles, source: DomainDocumentLocation, output: Path) -> Result:
    """Write the recovery member's proposed sealing key, a public key, to the file ``output``.

    Once a quorum approves it (``keystead domain request renew-holder``), domain keys are encrypted to this key.
    """
    domain = _read_domain_of_original(source, yes=medium.yes)
    with _open_recovery_member(medium, domain) as member:
        offer = None
        recovery = member.find_own_recovery()
        if recovery is not None and not following.has_recovery(domain, recovery):
            # The request that approves this offer is the one on which the member sets its recovery aside.
            following.find_learned_version(recovery, domain)
            offer = member.propose_sealing_key_without_following(domain)
        if offer is None:
            _follow_running_domain(member, domain, source, yes=medium.yes)
            offer = member.propose_sealing_key()
        return _write_response(output, offer, ("renew-holder", f"file:{output}"))


def _follow_running_domain(
    member: RecoveryMember, domain: DomainDirectory, source: DomainDocumentLocation, *, yes: bool
) -> None:
    if member.version < domain.state.version:
        require_current_backup(source, domain.state.version, yes=yes)
    following.follow_domain(member, domain, yes=yes)


def _read_domain_of_original(source: DomainDocumentLocation, *, yes: bool) -> DomainDirectory:
    """Return the domain for a renewal; raises ForbiddenError if its documents are in a copy of the installation."""
    domain = read_domain(source)
    data = source.data if source.directory is None else source.directory.resolve().parent
    standing = copy_mark.read_standing(data)
    if standing is copy_mark.Standing.COPY:
        reason = copy_mark.describe_copy(data)
        raise ForbiddenError(
            f"{reason}, and a recovery member that is renewed here can no longer recover the original",
            f"renew the member at the original; {copy_mark.advise_taking_over()}",
        )
    if standing is copy_mark.Standing.HIDDEN:  # on a production host, every user can read only the documents
        following.confirm_or_refuse(
            f"this user may not see whether {data} is a restored copy. A recovery member that is renewed in a copy "
            "can no longer recover the original",
            "Is this the original, and no rehearsal?",
            yes=yes,
        )
    return domain


def write_destruction_confirmation(medium: RecoveryMemberFiles, source: DomainDocumentLocation, output: Path) -> Result:
    """Destroy the recovery member's old sealing keys, and write a signed confirmation to ``output``.

    Sealing keys are the private keys with which a module decrypts domain keys.
    """
    domain = _read_domain_of_original(source, yes=medium.yes)
    with _open_recovery_member(medium, domain) as member:
        _follow_running_domain(member, domain, source, yes=medium.yes)
        confirmation = member.confirm_sealing_keys_are_destroyed()
        attestation = _prefer_saved_attestation(output, confirmation.attestation, domain.state.domain)
        confirmation = msgspec.structs.replace(confirmation, attestation=attestation)
        if member.has_outstanding_sealing_keys():
            return _write_response(output, confirmation, ("record-destruction", f"file:{output}"))
        result = _write_response(output, confirmation, ())
    advice = (
        f"to replace the current key, run {format_command('recovery', 'offer')}, have the request approved, "
        "and repeat this command with up-to-date domain documents"
    )
    remark = Remark(
        "the domain lists no old sealing key of this recovery member, so there is nothing to attest", [advice]
    )
    return msgspec.structs.replace(result, headlines=[remark, *result.headlines])


def _prefer_saved_attestation(file: Path, attestation: bytes, domain: bytes) -> bytes:
    """Return the attestation of an earlier run if it says the same, because signatures differ each time."""
    with suppress(OperatorError, PeerUnavailable, Refusal):
        if presence.is_file(file):
            saved = LocalServicesClient(Path()).request_sealing_key_destruction(f"file:{file}")
            if verify_destruction_attestation(domain, saved) == verify_destruction_attestation(domain, attestation):
                return saved
    return attestation


def begin_recovery(data: Path, name: str | None, options: RequestOptions) -> Result:
    """Create new modules, and write the change request for the next recovery step.

    The steps lead to a domain that consists only of the new modules and the recovery member.
    """
    source = DomainDocumentLocation(data=data)
    domain = read_domain(source)
    former = collect_recovery_member_ids(before for before, _ in domain.iter_verified_tokens())
    returning = select_recovery_member(domain.state, name, former)
    _harden_process()
    with _lock_data_directory(data):
        change = plan_next_disaster_recovery_step(
            domain.state, returning, create_replacements_for_lost_modules(data.resolve(), domain.state)
        )
    _warn_about_weaker_root_slots(domain.state)
    return write_request(source, domain, change, options)


def _warn_about_weaker_root_slots(state: DomainState) -> None:
    protected = [member.name for member in state.members if member.slot is not RootSlotKind.FILE]
    if protected:
        print_message(
            f"warning: the new modules keep their root secrets in files, unlike {', '.join(protected)}. "
            "After the recovery, replace them with modules that use memory or an HSM"
        )


def finish_recovery(data: Path, approved: Path, medium: RecoveryMemberFiles) -> Result:
    """Apply an approved recovery request, using the recovery member.

    A recovery can take several requests. The last request adds the new modules to the domain.
    """
    request, domain = files.read_approved_request(approved), read_domain(DomainDocumentLocation(data=data))
    if version := find_installed_version(domain, change_request.CODEC.decode(request.request)):
        with _open_recovery_member(medium, domain) as member:
            _check_member_can_recover(member, domain, data, yes=medium.yes)
        earlier = [state for state in list_states(domain) if state.version < version][-1]
        names = list_modules_added_by_recovery(data.resolve(), earlier, request)
        remarks = list(_list_next_steps(data, earlier, names)) if version == domain.state.version else []
        line = f"this request is already installed, as version {version}"
        return Result(report={"installed": version, "modules": names}, changed=False, lines=[line], remarks=remarks)
    names = list_modules_added_by_recovery(data.resolve(), domain.state, request)
    documents = DomainTokenFiles(system.HostDisk(data.resolve() / data_directory.DOMAIN_DIRECTORY, public=True))

    def switch_to_new_modules() -> None:
        if names:
            service_names.write_module_list(data.resolve(), names)

    with _lock_data_directory(data), _open_recovery_member(medium, domain) as member:
        _check_member_can_recover(member, domain, data, yes=medium.yes)
        following.follow_domain(member, domain, request, yes=medium.yes)
        # A rejected request must leave the list alone, and a repetition after the publication could not write it.
        before = domain.state
        version = member.apply_approved_change(request, documents, switch_to_new_modules)
    outcome = "is installed at the recovery member, and new modules cannot join yet"
    return Result(
        report={"installed": version, "modules": names},
        changed=True,
        lines=[f"version {version} continues with {', '.join(names)}" if names else f"version {version} {outcome}"],
        remarks=list(_list_next_steps(data, before, names)),
    )


def _list_next_steps(data: Path, before: DomainState, new_modules: Sequence[str]) -> Iterator[Remark]:
    if not new_modules:
        yield Remark(f"next: {format_command('recovery', 'begin', data=data)}")
        return
    yield from describe_new_fingerprint(before, read_domain(DomainDocumentLocation(data=data)).state)
    yield from describe_other_regions(data, "this recovered only one region; repeat it for each whose modules are lost")
    yield Remark(
        f"next: {format_start_command(data)}",
        ["then mark the recovery member as offline again, with the command that status --check prints"],
    )


def _check_member_can_recover(member: RecoveryMember, domain: DomainDirectory, data: Path, *, yes: bool) -> None:
    """Raise ForbiddenError before the member follows changes that only a rehearsal has made."""
    if domain.state.find_member(member.id) is None:
        raise ForbiddenError(
            f"the recovery member on this medium is not a member in version {domain.state.version} of the domain",
            f"use the medium of the member that the request names; {format_command('domain', 'show')} lists them",
        )
    recovery = member.find_own_recovery()
    if recovery is not None and following.has_recovery(domain, recovery):
        return
    if copy_mark.is_known_copy(data) and not is_at_restored_version(data):
        reason = copy_mark.describe_copy(data)
        following.confirm_or_refuse(
            f"{reason}, and its domain may have changed since. Once the medium follows such "
            "changes, it can NEVER AGAIN recover the original. For a rehearsal, restore a backup, and do not start it",
            "Is the original gone for good?",
            yes=yes,
        )


def _harden_process() -> None:
    """Harden this process as a security module does, because it handles private keys."""
    process_hardening.harden_process(strict=False)
    self_test.run_self_tests()


@contextmanager
def _open_recovery_member(medium: RecoveryMemberFiles, domain: DomainDirectory) -> Iterator[RecoveryMember]:
    """Load the recovery member from its files, and yield it. A Refusal is re-raised as OperatorError."""
    with load_recovery_member(medium.directory, domain, unlock_medium(medium)) as member:
        try:
            yield member
        except Refusal as refusal:
            raise ForbiddenError(
                f"the recovery member (the offline security module) rejected the request: {refusal}",
                f"check the domain's current state with {format_command('domain', 'show')}, "
                f"and its recent changes with {format_command('domain', 'history')}",
            ) from None


def _lock_data_directory(data: Path) -> IO[bytes]:
    """Lock the data directory against ``keystead up`` until the returned file is closed.

    Raises ForbiddenError if Keystead is running, or if the directory belongs to another user.
    """
    directory = data_directory.find_main_data_directory(data.resolve())
    safe_paths.require_own_directory(directory)
    return os.fdopen(data_directory.DataDirectory(directory).lock(), "rb")


def _write_response(
    output: Path, response: Response, request: Sequence[str], number: int = UNSOLICITED_CALL_NUMBER
) -> Result:
    """Write the recovery member's response to a file, in the wire format that security modules use."""
    is_new = files.write_output(output, encode_reply(number, response))
    next_step = f"; next: {format_command('domain', 'request', *request)}" if request else ""
    verdict = Remark(f"{'' if is_new else 'already '}written: {output}{next_step}")
    return Result(report={"written": str(output)}, changed=is_new, headlines=[verdict])
