"""``keystead principal replace-keys`` and ``reinstate``: rotate the identity store's keys, or restore an old store."""

import asyncio
from collections.abc import Collection, Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from keystead import errors
from keystead.admin.audit.principal_commands import open_audit_trail_for_command
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.iam import other_hosts
from keystead.admin.iam.confirmed_change import confirm_losses
from keystead.admin.iam.principals import (
    IdentityChange,
    find_shared_database,
    open_store_directory,
    read_identity_store,
    translate_store_errors,
)
from keystead.core.identities.access_jobs import keep_guard
from keystead.core.identities.differences import describe_differences
from keystead.core.identities.lifted_limits import list_lifted_limits
from keystead.core.identities.revoked_credentials import remove_revoked_credentials
from keystead.core.identities.store import IdentityStore, SealingKeyPurpose
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from keystead.host.questions import require_yes
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_message
from keystead.output.formatting import format_command, format_time
from keystead.output.result import Remark, Result
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME, fetch_encrypted_file
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.audit_trail import ChangeRecorder
from keystead.services.authentication.changes import lock_to_restore_old_version


class KeyReplacementReport(msgspec.Struct, frozen=True):
    """The output of ``keystead principal replace-keys --json``."""

    replaced: list[str]
    sessions_ended: bool


def replace_keys(data: Path, chosen: Collection[str], *, end_sessions: bool) -> Result:
    """Replace the authentication service's encryption keys; raises OperatorError.

    The service has one key per purpose. ``chosen`` selects purposes by name; if it is empty, all keys are replaced.
    """
    change = IdentityChange(data, "replace-keys")
    with change.lock() as credentials:
        is_first = not credentials.has_rotatable_keys
        purposes = [purpose for purpose in SealingKeyPurpose if is_first or not chosen or purpose in chosen]
        if end_sessions and SealingKeyPurpose.SESSIONS not in purposes:
            raise errors.UsageError(
                "--end-sessions requires replacing the session key", "add --only sessions, or leave out --end-sessions"
            )
        now = HostClock().now()
        credentials.replace_keys(purposes, now, revoke_sessions=end_sessions)
        has_buckets = bool(credentials.current.storage) or presence.is_dir(data / OBJECT_STORE_DIRECTORY)
    lines, remarks = [f"new keys for: {', '.join(purposes)}"], []
    if end_sessions:
        lines.append("all sessions are revoked")
    elif SealingKeyPurpose.SESSIONS in purposes:
        lines.append("root sessions and MFA sessions are revoked; other sessions stay valid until they expire")
    if has_buckets and SealingKeyPurpose.BUCKETS in purposes:
        copying = (
            f"copy the object store again when {format_command('status')} says that its buckets are resealed, "
            "which means that they are encrypted under the new key"
        )
        keeping = (
            f"earlier copies of it open only with a Keystead backup from before {format_time(now)}: keep the last "
            "such backup for as long as you need them, because automatic backups expire"
        )
        remarks.append(Remark(copying, [keeping]))
    status = change.status if end_sessions else ExitStatus.DONE
    report = KeyReplacementReport(list(purposes), end_sessions)
    return Result(report=report, changed=True, lines=lines, remarks=remarks, status=status)


def restore_identity_store(data: Path, source: Path, *, yes: bool) -> Result:
    """Restore the identity store from the data directory ``source``, such as an unpacked backup.

    Raises OperatorError.
    """
    older = _read_source(source)
    _require_same_installation(data, source, older)  # the store's owner, as whom the rest runs, cannot read the source
    present = read_identity_store(data)
    _confirm_undoing(present, older, yes=yes)
    database = find_shared_database(data)
    state = read_domain(DomainDocumentLocation(data=data)).state if database else None
    with (
        open_store_directory(data) as disk,
        translate_store_errors(),
        open_audit_trail_for_command(data, "reinstate") as (trail, event),
        lock_to_restore_old_version(disk, SystemRandomness(), database, ChangeRecorder(trail, event)) as (
            credentials,
            shared_generation,
        ),
    ):
        own_generation = credentials.file.generation
        if not yes and (credentials.identities, credentials.current.policies) != (present.identities, present.policies):
            raise errors.ForbiddenError(
                "nothing was restored, because the principals have changed meanwhile", "repeat the command"
            )
        if state is not None and shared_generation > own_generation:
            if asyncio.run(other_hosts.is_newer_store_in_use(database, state, own_generation)):
                raise errors.ForbiddenError(
                    "another host is serving with newer users, and this would discard its changes and revocations",
                    "repair the link between the hosts, or run this command on that host",
                )
            _confirm_discarding(shared_generation - own_generation, has_users=bool(credentials.identities), yes=yes)
        before = credentials.current
        older = _keep_guards(before, older)
        goal, still_revoked = remove_revoked_credentials(older, before)
        is_restored = (goal.identities, goal.policies) == (before.identities, before.policies)
        changed = not is_restored or not _is_shared(database, credentials.file.ciphertext)
        if changed:
            still_revoked = credentials.restore_old_version(older, shared_generation, HostClock().now())
        after = credentials.current
        generation = credentials.file.generation
    if database:
        other_hosts.warn_of_hosts_without_change(data, database, trail.operator, generation)
    return _describe_restore(source, before, older, after, still_revoked, changed=changed)


def _describe_restore(
    source: Path,
    before: IdentityStore,
    older: IdentityStore,
    after: IdentityStore,
    still_revoked: list[str],
    *,
    changed: bool,
) -> Result:
    undone = _list_undone_changes(before, after)
    kept = _describe_changes(replace(after, issuers=older.issuers), after)
    remarks = []
    if not before.identities:
        warning = (
            f"warning: if anything was revoked after {source} was saved, it is valid again: repeat those revocations"
        )
        remarks.append(Remark(warning, ["all sessions have ended, so clients need new ones"]))
    elif undone:
        remarks.append(Remark("warning: this undid later changes; repeat those that restricted access:", undone))
    if still_revoked:
        issue = f"to create another access key: {format_command('principal', 'key', 'NAME')}"
        remarks.append(Remark("these credentials stay revoked:", [*still_revoked, issue]))
    count = len(older.identities)
    return Result(
        report={"principals": count, "undone": undone, "kept": kept, "still_revoked": still_revoked},
        changed=changed,
        lines=[f"restored {count} principals from {source}" if changed else f"the principals already match {source}"],
        remarks=[*remarks, *_warn_of_kept_issuers(kept, source)],
    )


def _is_shared(url: str, sealed: bytes | None) -> bool:
    """Return whether the database, if hosts share one, has exactly this version of the identity store."""

    async def fetch() -> bytes | None:
        async with open_database_context(url) as database:
            return await fetch_encrypted_file(database, IDENTITY_STORE_NAME)

    return not url or asyncio.run(fetch()) == sealed


def _warn_of_kept_issuers(changes: list[str], source: Path) -> Iterator[Remark]:
    if changes:
        listing = format_command("principal", "issuer", "list", data=source)
        yield Remark(
            "warning: these later changes of issuers are not undone, and still decide who can assume roles:",
            [*changes, f"to undo them, put or remove each issuer; to see them as they were: {listing}"],
        )


def _read_source(source: Path) -> IdentityStore:
    """Return the identity store to restore; raises OperatorError."""
    advice = "restore a backup into a separate directory, and specify that: docs/how-to/users-and-roles.md"
    if not presence.is_dir(source / AUTHENTICATION_SERVICE):
        raise errors.NotFoundError(f"{source} is not a data directory with principals", advice)
    older = read_identity_store(source)
    if not older.identities:
        raise errors.ForbiddenError(f"{source} has no principals", advice)
    return older


def _require_same_installation(data: Path, source: Path, older: IdentityStore) -> None:
    """Raise ForbiddenError unless ``source`` has principals of the installation in ``data``."""
    present = read_identity_store(data)
    if present.identities:
        is_foreign = older.identities[0].arn != present.identities[0].arn
    else:
        is_foreign = _read_domain_id(source) != _read_domain_id(data)
    if is_foreign:
        raise errors.ForbiddenError(
            f"{source} has the principals of another installation",
            "specify a data directory or backup of this installation",
        )


def _read_domain_id(data: Path) -> bytes:
    return read_domain(DomainDocumentLocation(data=data)).state.domain


def _list_undone_changes(present: IdentityStore, older: IdentityStore) -> list[str]:
    return _describe_changes(present, replace(present, identities=older.identities, policies=older.policies))


def _confirm_undoing(present: IdentityStore, older: IdentityStore, *, yes: bool) -> None:
    """Ask before principals lose later changes; raises ForbiddenError. Hold no lock, because revocations need it."""
    if present.identities:
        older = _keep_guards(present, older)
        undone = _list_undone_changes(present, older)
        heading = "this undoes later changes of users, roles and access keys"
        confirm_losses(list_lifted_limits(present, older), undone, heading, yes=yes)


def _keep_guards(present: IdentityStore, older: IdentityStore) -> IdentityStore:
    """Return the older store with today's guards of the job create, because the keys that they protect stay too."""
    current = {identity.unique_id: identity for identity in present.identities}
    guarded = (keep_guard(current.get(identity.unique_id, identity), identity) for identity in older.identities)
    return replace(older, identities=tuple(guarded))


def _confirm_discarding(change_count: int, *, has_users: bool, yes: bool) -> None:
    """Say that the database has changes that this host lacks, and ask; raises ForbiddenError."""
    changes = f"this host lacks (up to {change_count})" if has_users else "the source lacks, if there are any"
    print_message(
        f"this discards the changes in the database that {changes}",
        "users, access keys and sessions that they revoked stay valid, and those that they created are lost",
        "find them in the audit trail of the host that made them, and repeat them: docs/how-to/users-and-roles.md",
    )
    require_yes("Discard them?", yes=yes, otherwise="to keep them, start the host that has them")


def _describe_changes(before: IdentityStore, after: IdentityStore) -> list[str]:
    lines = []
    for resource, details in describe_differences(before, after).items():
        changes = ", ".join(f"{name} {value}" for name, value in details.items())
        lines.append(f"{resource}: {changes}")
    return lines
