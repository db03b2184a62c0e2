"""The subcommands of ``keystead key`` that create or change a key."""

import io
import json
import os
import sys
import warnings
from base64 import b64decode
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from getpass import GetPassWarning, getpass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from keystead import errors
from keystead.client.connection import connect
from keystead.client.key_labels import confirm_needed_labels, require_valid_tags
from keystead.client.key_names import (
    ALIAS_PREFIX,
    build_missing_key_error,
    build_new_alias,
    describe_names,
    explain_missing_key,
    fetch_names,
    fetch_optional,
    resolve_key,
)
from keystead.client.key_reports import (
    KeyReport,
    build_report,
    describe_id_for_terraform,
    describe_loss_of_data,
    describe_related_keys,
    warn_of_recent_use,
)
from keystead.client.state_advice import suggest_explanation
from keystead.client.streams import read_file
from keystead.core.key_text import normalize_key
from keystead.core.keys import specs
from keystead.core.text import MAX_FILE_BYTES, decode_text
from keystead.host.advice import format_command, format_remote_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.clock import HostClock
from keystead.host.output_file import create_output_file, require_unused_path
from keystead.host.questions import require_yes
from keystead.host.small_files import read_small_stream
from keystead.host.terminal import print_message
from keystead.host.volumes import is_in_memory
from keystead.identifiers import AccountId
from keystead.output.result import Remark, Result
from keystead.primitives import owner_keys
from keystead.primitives.digest import sha256

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

PERMISSIONS_BY_RESTRICTED_ACTION: Final[Mapping[str, tuple[str, ...]]] = {
    "shred": ("keystead:ShredKey",),
    "suspend": ("keystead:SuspendKey", "keystead:ReinstateKey"),
}
"""The permissions that ``kms:*`` does not include, by their name in ``keystead key allow``."""
_MIN_DELETION_WINDOW_DAYS: Final = 7
_TIME_TO_NAME_KEY: Final = timedelta(hours=1)
"""Far more than a valid signature lets the clocks differ."""
_OLDER_COPIES_NOTE: Final = "older backups still hold the usable key; see docs/how-to/suspend-a-key.md"
_DEFINITE_REFUSALS: Final = (
    "AlreadyExistsException",
    "AccessDeniedException",
    "IncorrectKeyMaterialException",
    "LimitExceededException",
)


class CreateKeyOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``keystead key create``. None means the default of the service."""

    name: str
    description: str | None
    spec: str | None
    usage: str | None
    tags: Mapping[str, str]
    policy: str | None


def read_policy_file(path: Path) -> str:
    """Return the text of a key policy, which the service validates; raises OperatorError."""
    try:
        return decode_text(read_file(path))
    except errors.FormatError as error:
        raise errors.ForbiddenError(f"cannot read {path} as text: {error}", "save the file as UTF-8") from None


def create_key(options: ConnectionOptions, key: CreateKeyOptions, *, yes: bool, if_missing: bool) -> Result:
    """Create a key. With ``if_missing``, a key of that name will do if it is as wanted."""
    key, alias = complete_key_options(key), build_new_alias(key.name)
    with connect(options) as client:
        if (existing := find_key(client, alias)) is None:
            try:
                return create_named_key(client, key, yes=yes)
            except errors.ForbiddenError:  # another job may have been faster
                if not if_missing or (existing := find_key(client, alias)) is None:
                    raise
        if not if_missing:
            raise build_name_taken_error(key.name, existing["KeyState"], offers_if_missing=True)
        from keystead.client.existing_keys import accept_existing_key  # noqa: PLC0415 - slow to import

        return accept_existing_key(client, existing, key)


def complete_key_options(key: CreateKeyOptions) -> CreateKeyOptions:
    """Check the name and the tags, and add the usage that the spec implies; raises OperatorError."""
    build_new_alias(key.name)
    require_valid_tags(key.tags)
    return msgspec.structs.replace(key, usage=key.usage or _infer_usage(key.spec))


def create_named_key(
    client: KmsClient,
    key: CreateKeyOptions,
    *,
    import_material: Callable[[str], None] | None = None,
    yes: bool,
) -> Result:
    """Create a key with an alias that was free a moment ago."""
    if key.policy:
        confirm_needed_labels(client, key.policy, build_new_alias(key.name), key.tags, yes=yes)
    report = add_named_key(client, key, print_message, import_material)
    return Result(
        report=report,
        changed=True,
        headlines=[Remark(f"{'imported' if import_material else 'created'} the key {key.name}")],
        lines=[report.arn],
        remarks=list(describe_id_for_terraform(report)),
    )


def add_named_key(
    client: KmsClient,
    key: CreateKeyOptions,
    tell: Callable[..., None],
    import_material: Callable[[str], None] | None = None,
) -> KeyReport:
    """Create a key with an alias. After a failure, ``tell`` gets the lines that say what has become of the key.

    ``import_material`` is called with the ARN before the key gets its name, so a failed import leaves the name free.
    """
    alias = build_new_alias(key.name)
    tags = [{"TagKey": name, "TagValue": value} for name, value in key.tags.items()]
    members = {"Description": key.description, "KeySpec": key.spec, "KeyUsage": key.usage, "Tags": tags or None}
    metadata = _create_in_one_request(client, key, members) if import_material is None else None
    return build_report(metadata or _create_and_then_name(client, key, members, tell, import_material), [alias], tags)


def _create_in_one_request(
    client: KmsClient, key: CreateKeyOptions, members: Mapping[str, object]
) -> dict[str, Any] | None:
    """Create a key with its name, and return its metadata; None if a service of 0.12 has rejected the request.

    Ends with 0.14.
    """
    policy = key.policy
    if policy is not None and not _may_name_new_keys(client):
        policy = _add_right_to_name(client, policy)
    name = build_new_alias(key.name).removeprefix(ALIAS_PREFIX)
    try:
        return dict(client.request("Keystead.CreateKey", NewKeyName=name, Policy=policy, **members)["KeyMetadata"])
    except errors.ServiceError as error:
        if error.code == "AlreadyExistsException":
            raise build_name_taken_error(key.name) from None
        if error.code == "ValidationException" and "'keyId'" in (error.message or ""):
            return None
        raise


def _create_and_then_name(
    client: KmsClient,
    key: CreateKeyOptions,
    members: Mapping[str, object],
    tell: Callable[..., None],
    import_material: Callable[[str], None] | None,
) -> dict[str, Any]:
    """Call CreateKey and then CreateAlias, and return the key's metadata."""
    is_creator = not _may_name_new_keys(client)
    metadata: dict[str, Any] = client.request(
        "CreateKey",
        Policy=_add_right_to_name(client, key.policy) if is_creator else key.policy,
        Origin=None if import_material is None else "EXTERNAL",
        **members,
    )["KeyMetadata"]
    try:
        if import_material is not None:
            import_material(metadata["Arn"])
            metadata["KeyState"] = "Enabled"
        client.request("CreateAlias", AliasName=build_new_alias(key.name), TargetKeyId=metadata["Arn"])
    except errors.ServiceError as error:
        # For the job create, the key's policy allows the deletion only while the key has no name.
        is_safe = is_creator or error.code in _DEFINITE_REFUSALS
        _discard_key_without_alias(client, metadata["Arn"], tell, is_safe=is_safe)
        if error.code == "AlreadyExistsException":
            raise build_name_taken_error(key.name) from None
        raise
    except errors.OperatorError:
        _discard_key_without_alias(client, metadata["Arn"], tell, is_safe=is_creator)
        raise
    return metadata


def _may_name_new_keys(client: KmsClient) -> bool:
    """Return whether the default key policy lets the caller name a key. With the job create, it does not."""
    try:
        (decision,) = client.request("Keystead.CheckPermissions", Actions=["kms:CreateAlias"])["Permissions"]
    except errors.ServiceError:  # an earlier version needs a key
        return True
    return bool(decision["IsAllowed"])


def _add_right_to_name(client: KmsClient, policy: str | None) -> str | None:
    """Return the given or the default key policy, with a statement that lets the caller name the new key."""
    from keystead.core.identities.access_jobs import build_naming_statement  # noqa: PLC0415 - slow to import
    from keystead.core.policy.key_policy import build_default_policy  # noqa: PLC0415 - likewise

    caller = client.get_caller_identity()
    deadline = datetime.fromtimestamp(HostClock().now() // 1000, UTC) + _TIME_TO_NAME_KEY
    naming = build_naming_statement(caller.arn, deadline.isoformat())
    if policy is None:
        # The lockout safety check demands it. A policy of the caller's own must pass that check by itself.
        naming["Action"].append("kms:PutKeyPolicy")
    try:
        document = msgspec.json.decode(policy or build_default_policy(AccountId(caller.account)), type=dict)
        statements = document["Statement"]
    except msgspec.DecodeError, KeyError, RecursionError:  # the service says what is wrong
        return policy
    return json.dumps(
        {**document, "Statement": [*(statements if isinstance(statements, list) else [statements]), naming]}
    )


def find_key(client: KmsClient, key: str) -> dict[str, Any] | None:
    """Return the metadata of a key; None if it does not exist, or the caller cannot see it."""
    try:
        return dict(client.request("DescribeKey", KeyId=key)["KeyMetadata"])
    except errors.ServiceError as error:
        if error.code not in {"NotFoundException", "AccessDeniedException"}:
            raise
        return None


def _discard_key_without_alias(client: KmsClient, arn: str, tell: Callable[..., None], *, is_safe: bool) -> None:
    """Schedule the deletion of a new key after the import or CreateAlias has failed for it.

    ``is_safe`` is false if that could hit a key whose alias was created despite the error.
    """
    if not is_safe:
        tell(f"{arn} was created, but may have no name")
        return
    try:
        client.request("ScheduleKeyDeletion", KeyId=arn, PendingWindowInDays=_MIN_DELETION_WINDOW_DAYS)
    except errors.ServiceError, errors.OperatorError:
        command = format_remote_command("key", "delete", arn)  # without the profile that has just failed
        tell(f"{arn} may remain without a name", f"if it has none, an administrator can delete it: {command}")
    else:
        tell(f"the unused key {arn} is scheduled for deletion")


def build_name_taken_error(name: str, state: str = "", *, offers_if_missing: bool = False) -> errors.OperatorError:
    """Return the error for a name that belongs to a key in this state."""
    if state in {"PendingDeletion", "PendingReplicaDeletion"}:
        return errors.ForbiddenError(
            f"a key named {name} already exists, and is pending deletion",
            f"choose another name, or cancel the deletion: {format_command('key', 'undelete', name)}",
        )
    accepting = "add --if-missing to accept that key, " if offers_if_missing and state == "Enabled" else ""
    return errors.ForbiddenError(
        f"a key named {name} already exists",
        f"choose another name, {accepting}or see it with {format_command('key', 'show', name)}",
    )


def set_enabled(options: ConnectionOptions, key: str, *, is_enabled: bool) -> Result:
    """Enable or disable a key."""
    operation, state = ("EnableKey", "enabled") if is_enabled else ("DisableKey", "disabled")
    with connect(options) as client:
        key_id = resolve_key(client, key)
        before = fetch_optional(client, "Keystead.DescribeSuspension", key_id)
        # Sent in any case: the state that was read may be a second old, and a suspension hides it.
        client.request(operation, KeyId=key_id)
        related = describe_related_keys(client, key_id)
    changed = (before.get("KeyState"), before.get("SuspensionStatus")) != (state.title(), "NONE")
    result = build_result(key_id, state, f"{key} is {_already(changed=changed)}{state}", changed=changed)
    return msgspec.structs.replace(result, remarks=related)


def _already(*, changed: bool) -> str:
    return "" if changed else "already "


def build_allowing_statement(caller: str, action: str) -> dict[str, object]:
    """Return the statement that ``keystead key allow`` adds to a key's policy."""
    permissions = list(PERMISSIONS_BY_RESTRICTED_ACTION[action])
    return {"Effect": "Allow", "Principal": {"AWS": caller}, "Action": permissions, "Resource": "*"}


def allow_action(options: ConnectionOptions, key: str, action: str) -> Result:
    """Add a statement to a key's policy that lets the caller shred or suspend the key."""
    with connect(options) as client:
        key_id, caller = resolve_key(client, key), client.get_caller_identity().arn
        policy = json.loads(client.request("GetKeyPolicy", KeyId=key_id)["Policy"])
        statements = policy["Statement"] if isinstance(policy["Statement"], list) else [policy["Statement"]]
        statement = build_allowing_statement(caller, action)
        if changed := statement not in statements:
            policy["Statement"] = [*statements, statement]
            client.request("PutKeyPolicy", KeyId=key_id, Policy=json.dumps(policy, ensure_ascii=False))
    permissions = " and ".join(PERMISSIONS_BY_RESTRICTED_ACTION[action])
    message = f"the policy of {key} {_already(changed=changed)}allows {permissions} for {caller}"
    return build_result(key_id, "allowed", message, changed=changed)


def shred_key(options: ConnectionOptions, key: str, *, confirmed: bool) -> Result:
    """Destroy a key permanently, after asking the user to confirm."""
    step = f"to make that final and get the receipt, an operator runs: {format_command('shred', 'finish')}"
    with connect(options) as client, explain_missing_key(client, key):
        key_id, is_live = resolve_key(client, key), True
        try:
            _require_permission(client, key, key_id, "shred")
        except errors.ServiceError as error:
            # CheckPermissions does not find a deleted key, but ShredKey does, and makes its deletion final.
            if error.code != "NotFoundException":
                raise
            is_live, shredding = False, _describe_ended_key(client, key_id)
            if shredding.get("IsFinal"):
                advice = [] if shredding["ShreddingStatus"] == "SHRED_COMPLETE" else [step]
                return build_result(key_id, "shredded", f"{key} is already shredded", *advice, changed=False)
            print_message(f"{key} is not a live key; if it was deleted, its last policy must allow keystead:ShredKey")
        if is_live and not confirmed:  # afterwards, nobody could act on the warning
            with suppress(errors.ServiceError):
                warn_of_recent_use(client, key, key_id)
        warning = f"Nobody can undo this, and {describe_loss_of_data(client, key_id)}."
        _confirm_destruction(client, "shred", key, key_id, warning, confirmed=confirmed)
        try:
            client.request("Keystead.ShredKey", KeyId=key_id)
        except errors.ServiceError as error:
            if is_live or error.code != "AccessDeniedException":
                raise
            # The job erase rests on the key's names, so it ends with them.
            raise build_missing_key_error(f"nothing was changed: {error}", errors.ForbiddenError) from None
    return build_result(key_id, "shredded", f"{key} is shredded", f"it is now known only as {key_id}; {step}")


def _describe_ended_key(client: KmsClient, key_id: str) -> dict[str, Any]:
    """Return nothing if the caller may not see the key; raises ServiceError if it has never existed."""
    try:
        return client.request("Keystead.DescribeShredding", KeyId=key_id)
    except errors.ServiceError as error:
        if error.code != "AccessDeniedException":
            raise
        return {}


def suspend_with_public_key(options: ConnectionOptions, key: str, file: Path, *, confirmed: bool) -> Result:
    """Ask for confirmation, then suspend a key so that only the matching RSA private key can reinstate it."""
    try:
        public_key = owner_keys.convert_public_key_to_der(normalize_key(read_file(file)))
    except errors.FormatError as error:
        advice = "export the public key with openssl pkey -in PRIVATE-KEY -pubout"
        raise errors.ForbiddenError(f"cannot use {file}: {error}", advice) from None
    with connect(options) as client:
        key_id = resolve_key(client, key)
        suspension = fetch_optional(client, "Keystead.DescribeSuspension", key_id)
        if changed := suspension.get("PublicKeyDigest") != sha256(public_key).hex():
            _require_not_suspended(key, suspension, file)
            warning = f"If you lose the private key for {file}, all data that is encrypted under the key is lost."
            _confirm_destruction(client, "suspend", key, key_id, warning, confirmed=confirmed)
        # The permission is not checked in advance, because a policy can make it depend on the public key.
        try:
            client.request("Keystead.SuspendKey", KeyId=key_id, PublicKey=public_key)
        except errors.ServiceError as error:
            if error.code != "AccessDeniedException":
                raise
            raise _build_permission_error(key, "suspend", error.message) from None
    detail = f"to use it again: {format_command('key', 'reinstate', key, '--private-key', 'FILE')}"
    message = f"{key} is {_already(changed=changed)}suspended"
    return build_result(key_id, "suspended", message, detail, _OLDER_COPIES_NOTE, changed=changed)


def _require_not_suspended(key: str, suspension: Mapping[str, Any], file: Path) -> None:
    if "PublicKeyDigest" in suspension or suspension.get("IsConfirmed"):
        option = "--private-key" if "PublicKeyDigest" in suspension else "--sealed-key"
        raise errors.ForbiddenError(
            f"nothing was changed: {key} is already suspended, but not with {file}",
            f"keep the file of that suspension, which alone can end it: "
            f"{format_command('key', 'reinstate', key, option, 'FILE')}",
        )


def suspend_key_by_exporting_it(options: ConnectionOptions, key: str, file: Path, *, confirmed: bool) -> Result:
    """Suspend a key by moving the only copy of its encrypted key material to a file, after asking the user."""
    advice = "choose another file, because this one may be the only copy of a key"
    if sys.platform == "linux" and is_in_memory(file.parent):
        raise errors.ForbiddenError(
            f"{file} would be in memory, so a restart of this computer would erase the only copy of the key",
            "choose a file on a disk with --sealed-key",
        )
    with connect(options) as client:
        key_id = resolve_key(client, key)
        suspension = fetch_optional(client, "Keystead.DescribeSuspension", key_id)
        digest = suspension.get("SealedKeyDigest")
        # By an earlier run, which may have been interrupted before its last step.
        is_written = digest and os.path.isfile(file) and sha256(read_file(file)).hex() == digest  # noqa: PTH113
        if not is_written:
            require_unused_path(file, advice)
            _require_not_suspended(key, suspension, file)
        _require_permission(client, key, key_id, "suspend")
        if changed := not suspension.get("IsConfirmed"):
            warning = f"If you lose {file}, all data that is encrypted under the key is lost."
            _confirm_destruction(client, "suspend", key, key_id, warning, confirmed=confirmed)
        if not is_written:
            with create_output_file(file, overwrite=False, advice=advice) as output:
                output.write(b64decode(client.request("Keystead.HandOverKey", KeyId=key_id)["SealedKey"]))
        # The service deletes its copy at this point, so the digest is taken from the file, which is durable by now.
        client.request("Keystead.ConfirmHandover", KeyId=key_id, SealedKeyDigest=sha256(read_file(file)).hex())
    detail = f"to use it again: {format_command('key', 'reinstate', key, '--sealed-key', file)}"
    message = f"{key} is {_already(changed=changed)}suspended, and only {file} can reinstate it"
    return build_result(key_id, "suspended", message, detail, _OLDER_COPIES_NOTE, changed=changed)


def reinstate_key(options: ConnectionOptions, key: str, file: Path, *, is_private_key: bool) -> Result:
    """Make a suspended key usable again.

    ``file`` is either the owner's private key, which never leaves this computer, or the file to which the key was
    exported when it was suspended.
    """
    content = read_file(file)
    with connect(options) as client:
        key_id = resolve_key(client, key)
        suspension = fetch_optional(client, "Keystead.DescribeSuspension", key_id)
        if suspension.get("SuspensionStatus") == "NONE":
            message = f"{key} is not suspended, and its state is {suspension['KeyState']}"
            return build_result(key_id, "reinstated", message, changed=False)
        _require_permission(client, key, key_id, "suspend", "keystead:ReinstateKey")
        secret = (
            {"LockKey": _decrypt_reinstatement_secret(client, key_id, file, normalize_key(content))}
            if is_private_key
            else {"SealedKey": content}
        )
        state = client.request("Keystead.ReinstateKey", KeyId=key_id, **secret)["KeyState"]
    advice = f"keep {file} as long as there are backups from the suspension: a restore would suspend the key again"
    return build_result(key_id, "reinstated", f"{key} is reinstated, and its state is {state}", advice)


def _decrypt_reinstatement_secret(client: KmsClient, key_id: str, file: Path, private_key: bytes) -> bytes:
    """Return the secret that reinstates a suspended key, by decrypting it with the owner's private key."""
    lock = client.request("Keystead.DescribeSuspension", KeyId=key_id).get("Lock")
    if lock is None:
        raise errors.ForbiddenError(
            f"{key_id} has not been suspended with --public-key",
            "if you suspended it with --sealed-key, use that option here too",
        )
    read_passphrase = cache(partial(ask_passphrase, file))
    try:
        report_pkcs12_key(file, private_key, read_passphrase)
        return owner_keys.decrypt_suspension_key(private_key, b64decode(lock), read_passphrase)
    except errors.Refusal as error:
        raise errors.ForbiddenError(
            f"cannot use {file}: {error}",
            "specify the private key that matches the --public-key of 'keystead key suspend'",
        ) from None


def report_pkcs12_key(file: Path, content: bytes, read_passphrase: Callable[[], bytes]) -> None:
    """If this is a PKCS #12 file, say which of its keys is read; raises FormatError."""
    if chosen := owner_keys.describe_pkcs12_key(content, read_passphrase):
        print_message(
            f"took {chosen} from {file}",
            "if a PKCS #12 file has several keys, only the first is read; export any other to a file of its own",
        )


def ask_passphrase(file: Path) -> bytes:
    """Ask for the passphrase of a private key, without showing it; raises ForbiddenError if none is given."""
    try:
        with warnings.catch_warnings(action="error", category=GetPassWarning):
            passphrase = getpass(f"Passphrase for {str(file)!r}: ")
    except GetPassWarning:  # there is no terminal
        passphrase = _read_piped_passphrase().partition("\n")[0] if sys.stdin else ""
    except EOFError:
        passphrase = ""
    if not passphrase:
        raise errors.ForbiddenError(
            f"{file} is encrypted, and no passphrase was given",
            "type it on a terminal; without a terminal, pass it on standard input",
        )
    return passphrase.encode()


def _read_piped_passphrase() -> str:
    line = io.BytesIO(sys.stdin.buffer.readline(MAX_FILE_BYTES + 1))
    content = read_small_stream(line, "standard input")
    # In UTF-16, the line may end inside a character, so only its first two bytes tell the encoding.
    if json.detect_encoding(content[:2]) != "utf-8":
        content += read_small_stream(sys.stdin.buffer, "standard input")
    else:
        # A byte-order mark stays, because OpenSSL makes it part of the passphrase. Both spellings are tried.
        for encoding in ("utf-8", sys.stdin.encoding):
            with suppress(UnicodeDecodeError):
                return content.decode(encoding)
    try:
        return decode_text(content)
    except errors.FormatError:
        raise errors.ForbiddenError(
            "the passphrase on standard input is neither UTF-8 nor UTF-16", "save it as UTF-8"
        ) from None


def _require_permission(client: KmsClient, key: str, key_id: str, action: str, permission: str = "") -> None:
    """Raise ForbiddenError if the caller lacks a permission.

    This is checked first, so that the user is not asked to confirm an action that would then be denied.
    """
    permissions = [permission or PERMISSIONS_BY_RESTRICTED_ACTION[action][0]]
    (decision,) = client.request("Keystead.CheckPermissions", KeyId=key_id, Actions=permissions)["Permissions"]
    if not decision["IsAllowed"]:
        raise _build_permission_error(key, action, decision.get("Reason"))


def _build_permission_error(key: str, action: str, reason: str | None) -> errors.OperatorError:
    permissions = " and ".join(PERMISSIONS_BY_RESTRICTED_ACTION[action])
    command = format_command("key", "allow", key, action)
    erasing = (
        "if you have the job erase, it covers only keys whose names all have its prefix; "
        f"an administrator sees the names with {format_remote_command('key', 'show', key)}"
    )
    return errors.ForbiddenError(
        f"nothing was changed: {reason}",
        f"{suggest_explanation(reason or '')}; "
        f"kms:* does not include {permissions}; "
        f"unless a Deny applies, and if you may change the key's policy, run: {command}",
        details=(erasing,) if action == "shred" else (),
    )


def _confirm_destruction(
    client: KmsClient, action: str, key: str, key_id: str, warning: str, *, confirmed: bool
) -> None:
    """Ask with the key's ID and the endpoint, because the same name can exist in several installations."""
    if not confirmed:
        question = f"{action.title()} {key if key == key_id else f'{key} ({key_id})'} at {client.endpoint}?"
        confirm_names(client, key_id, PERMISSIONS_BY_RESTRICTED_ACTION[action][0], question, warning)


def confirm_names(client: KmsClient, key_id: str, permission: str, start: str, end: str) -> None:
    """Ask a question with all names of a key in it, and ask again if the key has got another one meanwhile."""
    names = fetch_names(client, key_id, permission)
    while True:
        require_yes(f"{start} {describe_names(names)} {end}", yes=False)
        listed, names = names, fetch_names(client, key_id, permission)
        if set(names or ()) <= set(listed or ()):
            return


def _infer_usage(spec: str | None) -> str | None:
    """Return the only usage of a key spec; None if the service must judge the spec. Raises UsageError."""
    usages = list(specs.ALGORITHMS.get(spec or "", ()))
    if len(usages) > 1:
        raise errors.UsageError(
            f"the spec {spec} has several usages, and a key's usage cannot be changed",
            f"add --usage {' or --usage '.join(usages)}",
        )
    return next(iter(usages), None)


def build_result(key_id: str, result: str, text: str, *details: str, changed: bool = True) -> Result:
    """Return the result of a command that changes one key."""
    report = {"id": key_id.rpartition("/")[2], "result": result}
    return Result(report=report, changed=changed, headlines=[Remark(text, details)])
