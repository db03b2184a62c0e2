"""``keystead access issue`` and ``retire``: replace a user's credentials, and never change its permissions."""

from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit
from warnings import catch_warnings

from msgspec.structs import replace

from keystead import errors
from keystead.client.access.access_key_usage import AccessKeyUsage
from keystead.client.access.key_lookup import KeyLookup
from keystead.client.access.principal_names import find_principal
from keystead.client.access.store import AccessStore, Change, Outcome
from keystead.client.access.unfinished_profile import find_interrupted_period, mark_unfinished, remove_note
from keystead.client.profile import LOOPBACK_HOSTS
from keystead.client.profile_file import Profile, format_profile_file, parse_profile_file
from keystead.client.profile_overrides import format_switch_command, warn_of_installed_access_key
from keystead.client.streams import read_file
from keystead.core.identities import principals
from keystead.core.identities.access_jobs import read_access
from keystead.core.identities.principals import Identities, Identity, LongTermKey
from keystead.core.key_text import normalize_key
from keystead.host.advice import get_layout
from keystead.host.clock import HostClock
from keystead.host.layout import LayoutName
from keystead.host.output_file import create_output_file
from keystead.host.questions import require_yes
from keystead.host.volumes import is_mounted_under_own_name
from keystead.identifiers import parse_arn
from keystead.output.formatting import format_command
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives import presence
from keystead.primitives.server_certificates import merge_certificates


def issue_profile(store: AccessStore, name: str, output: Path | None) -> Result:
    """Give an existing user another access key, and write its profile."""
    identities = store.read_identities(name, "access keys")
    user = _find_user(identities, name)
    retire = format_command("access", "retire", name)
    if len(user.keys) >= principals.MAX_ACCESS_KEYS:
        raise errors.ForbiddenError(f"{name} has {len(user.keys)} access keys already", f"first run: {retire}")
    now = HostClock().now()
    output = output or Path(f"{user.name[2]}-{datetime.fromtimestamp(now // 1000, UTC).date()}.profile")
    lookup = store.open_lookup(user.account, store.region or _find_region(user))
    profile, outcome = write_profile(store, output, lookup.region, Change(arn=user.arn, event="key"), user)
    verdict = f"{name} has the new access key {profile.access_key_id} at {outcome.installation}"
    if user.keys:
        verdict += f"; once all clients use it, run: {retire}"
    remarks = [*_warn_if_unreachable(lookup), *explain_profile(output, profile, replaces=bool(user.keys))]
    report = {"principal": user.arn, "installation": outcome.installation, "access_key": profile.access_key_id}
    return Result(report=report | build_json_of_files(output, profile), changed=True, lines=[verdict], remarks=remarks)


def ensure_profile(store: AccessStore, name: str, output: Path) -> Result:
    """Write the profile of an existing user, unless it has an access key."""
    user, notes = delete_unsaved_access_key(store, _find_user(store.read_identities(name, "access keys"), name), output)
    key_ids = [key.id for key in user.keys if key.active]
    if not key_ids:
        result = issue_profile(store, name, output)
        return replace(result, remarks=[*notes, *result.remarks])
    files, remarks = describe_existing_profile(user, name, output)
    installation = store.name_installation()
    return Result(
        report={"principal": user.arn, "installation": installation, "access_key": key_ids[-1], **files},
        changed=False,
        lines=[f"{name} already has the access key {key_ids[-1]} at {installation}"],
        remarks=remarks,
    )


def delete_unsaved_access_key(store: AccessStore, user: Identity, path: Path) -> tuple[Identity, list[Remark]]:
    """Delete the access key that an interrupted command created for this file. Return the user without it."""
    period = find_interrupted_period(path)
    active = [key for key in user.keys if key.active]
    if len(active) != 1 or active[0].created not in period:
        return user, []
    key_id, usage = active[0].id, store.read_usage(active)
    if key_id in usage.uses or key_id in usage.unread:
        return user, []
    store.apply(Change(arn=user.arn, event="revoke", decide=partial(remove_access_key, key_id)))
    note = Remark(f"deleted the access key {key_id}, which an interrupted command had created and not saved")
    return remove_access_key(key_id, user), [note]


def describe_existing_profile(user: Identity, name: str, path: Path) -> tuple[dict[str, object], list[Remark]]:
    """Return the report's members and the remarks for a user that gets no new profile, because it has an access key."""
    profile, key_ids = _read_profile(path), [key.id for key in user.keys if key.active]
    if profile is not None and profile.access_key_id in key_ids:
        return build_json_of_files(path, profile), []
    issue = format_command("access", "issue", name, *(() if presence.exists(path) else ("--output", path)))
    remark = Remark(f"did not write {path}, because {name} has the access key {key_ids[-1]}; for another, run: {issue}")
    return {"profile": None, "files": []}, [remark]


def _find_region(user: Identity) -> str | None:
    """Return the region of the user's keys, which its former profile will have had; None if there are several."""
    regions = {arn.region for scope in read_access(user) if (arn := parse_arn(scope.resource))}
    return regions.pop() if len(regions) == 1 else None


def _warn_if_unreachable(lookup: KeyLookup) -> Iterator[Remark]:
    """Try the profile's address, region and certificates, but not its access key, which would then count as used."""
    try:
        lookup.client.get_caller_identity()
    except errors.OperatorError as error:
        yield Remark(
            f"warning: could not check the profile's address and region: {error.problem}",
            ["a private certificate authority needs --ca-bundle; try the profile before you retire the old access key"],
        )


def retire_access_key(store: AccessStore, name: str, dialog: Dialog, *, confirmed: bool) -> Result:
    """Delete the access key that a user's other one replaces. Ask first if clients may fail."""
    user = _find_user(store.read_identities(name, "access keys"), name)
    if len(user.keys) == 1 and store.list_deleted_access_keys(user):
        (kept,) = user.keys
        outcome = store.apply(Change(arn=user.arn, event="revoke"))  # which asks whether every host has the deletion
        return Result(
            report={"principal": user.arn, "installation": outcome.installation, "retired": None, "kept": kept.id},
            changed=False,
            lines=[f"nothing to retire: {name} has only {kept.id}, and its earlier access key is deleted"],
            status=outcome.status,
        )
    old, new = _order_access_keys(user, name)
    usage = store.read_usage(user.keys)
    signs = _list_signs_of_use(old, new, usage)
    if signs:
        dialog.report_progress(f"warning: {old.id} may still be in use: {', and '.join(signs)}")
        waiting = "otherwise, repeat this once all clients use the new profile"
        require_yes(f"Delete {old.id}?", yes=confirmed, outcome=f"{old.id} was not deleted", otherwise=waiting)

    def keep_new_key(current: Identity) -> Identity:
        if current.keys != user.keys:
            raise errors.OperatorError(f"the access keys of {name} have changed meanwhile", "check them, and try again")
        return remove_access_key(old.id, current)

    outcome = store.apply(Change(arn=user.arn, event="revoke", decide=keep_new_key))
    installation = outcome.installation
    return Result(
        report={"principal": user.arn, "installation": installation, "retired": old.id, "kept": new.id},
        changed=True,
        lines=[f"deleted the access key {old.id} of {name} at {installation}, and kept {new.id}"],
        status=outcome.status,
    )


def _list_signs_of_use(old: LongTermKey, new: LongTermKey, usage: AccessKeyUsage) -> list[str]:
    """Return the reasons to think that clients still use the old access key."""
    if not old.active:
        return []
    signs = [recent_use] if (recent_use := usage.describe_recent_use(old)) else []
    if usage.unread:
        signs.append("the last uses could not be read")
    elif new.id not in usage.uses:
        signs.append(f"no use of the new access key {new.id} is recorded")
    return signs


def _order_access_keys(user: Identity, name: str) -> tuple[LongTermKey, LongTermKey]:
    """Return the access key to retire, and the one to keep; raises ForbiddenError."""
    if len(user.keys) < principals.MAX_ACCESS_KEYS:
        raise errors.ForbiddenError(
            f"{name} has no access key that another one replaces",
            "if the old one is deleted already, nothing is left to do. "
            f"To replace the present one, first run: {format_command('access', 'issue', name)}",
        )
    old, *_, new = sorted(user.keys, key=lambda key: (key.active, key.created))
    if old.created and (old.active, old.created) == (new.active, new.created):  # IAM tells only whole seconds
        raise errors.ForbiddenError(
            f"{old.id} and {new.id} have the same age, so neither was deleted",
            f"choose one: aws iam delete-access-key --user-name {user.name[2]} --access-key-id ID",
        )
    return old, new


def _find_user(identities: Identities, name: str) -> Identity:
    identity = find_principal(identities, name)
    if identity.kind != "user":
        command = format_command("principal", "key" if identity.kind == "root" else "session", name)
        raise errors.UsageError(f"{name} is not a user", f"it gets credentials from {command}")
    return identity


def remove_access_key(key_id: str, user: Identity) -> Identity:
    """Return the user without an access key."""
    return replace(user, keys=tuple(key for key in user.keys if key.id != key_id))


def write_profile(
    store: AccessStore, path: Path, region: str, change: Change, user: Identity
) -> tuple[Profile, Outcome]:
    """Make a change together with a new access key, and write its profile; raises OperatorError."""
    profile = store.prepare_profile(change.arn.rpartition("/")[2], region)
    overwrite = bool(find_interrupted_period(path)) or _is_revoked_profile(store, path, profile)
    try:
        with ExitStack() as files:
            # The files are opened first, so that a wrong path creates no access key whose secret nobody has.
            advice = "if an earlier run wrote it, use that profile; for another one, name a new file with --output"
            if not any(key.active for key in user.keys):
                files.enter_context(mark_unfinished(path, overwrite=overwrite))
                overwrite = True
            file = files.enter_context(create_output_file(path, overwrite=overwrite, advice=advice))
            if profile.certificates:
                ca_file = create_output_file(_locate_ca_bundle(path), overwrite=True, advice=advice)
                files.enter_context(ca_file).write(profile.certificates)
            outcome = store.apply(replace(change, adds_access_key=True))
            key = outcome.access_key
            profile = replace(profile, access_key_id=key.id, secret_access_key=key.secret.decode())
            file.write(format_profile_file(profile, _locate_ca_bundle(path)).encode())
    except errors.OperatorError as error:
        if not profile.access_key_id:
            if not isinstance(error, errors.UnreachableError):
                remove_note(path)
            raise
        store.apply(Change(arn=change.arn, event="revoke", decide=partial(remove_access_key, profile.access_key_id)))
        remove_note(path)
        problem = f"{error.problem}, so the new access key was deleted again; any new jobs remain"
        raise errors.OperatorError(problem, f"{error.next_step}, and repeat the command") from None
    return profile, outcome


def read_certificates(ca_bundle: str) -> bytes:
    """Return only the certificates of a PEM file, so that a private key in it never reaches a profile."""
    if not ca_bundle:
        return b""
    with catch_warnings(action="ignore"):  # a system's bundle has old authorities with the serial number 0
        certificates = merge_certificates(normalize_key(read_file(Path(ca_bundle)), "CERTIFICATE"))
    if not certificates:
        raise errors.ForbiddenError(f"{ca_bundle} has no certificate", "name a PEM file with --ca-bundle")
    return certificates


def explain_profile(path: Path, profile: Profile, *, replaces: bool = False) -> Iterator[Remark]:
    """Say how to use a new profile. ``replaces`` means that clients have an older one with the same name."""
    options = ("--force",) if replaces else ()
    is_in_container = get_layout().name is LayoutName.COMPOSE
    place = ""
    if urlsplit(profile.endpoint).hostname in LOOPBACK_HOSTS:
        page = "containers.md#serve-other-computers" if is_in_container else "tls.md"
        place = f", only on Keystead's host (for other computers, see docs/how-to/{page})"
    importing = format_command("access", "import", path.name, *options)
    # The profile names its certificate file by an absolute path.
    needs = f", which also needs {_locate_ca_bundle(path)} at that path" if profile.certificates else ""
    yield Remark(
        f"wrote the secret file {path}; pass it on privately. For a person{place}: {importing}",
        [f"for an application{needs}: {format_switch_command(profile, path)}"],
    )
    yield from warn_of_installed_access_key(profile)
    if is_in_container and profile.certificates and not is_mounted_under_own_name(path):
        yield Remark(
            f"warning: {path.absolute()} is a path in this container, so on the host you must import the profile",
            ["for profiles that applications read directly, choose a directory of the host with --output"],
        )


def build_json_of_files(path: Path, profile: Profile) -> dict[str, object]:
    """Return the members of a report that name a new profile, and all files that an application needs."""
    files = [path.absolute(), _locate_ca_bundle(path)] if profile.certificates else [path.absolute()]
    return {"profile": str(path), "files": list(map(str, files))}


def _is_revoked_profile(store: AccessStore, path: Path, new: Profile) -> bool:
    """Return whether a file is the user's profile for this host, with an access key that has been deleted."""
    profile = _read_profile(path)
    if profile is None or (profile.name, profile.endpoint) != (new.name, new.endpoint):
        return False
    return store.is_revoked(profile)


def _read_profile(path: Path) -> Profile | None:
    try:
        return parse_profile_file(read_file(path).decode()) if presence.is_file(path) else None
    except errors.OperatorError, errors.FormatError, UnicodeDecodeError:
        return None


def _locate_ca_bundle(profile: Path) -> Path:
    return Path(f"{profile.absolute()}.ca.pem")
