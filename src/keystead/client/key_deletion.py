"""``keystead key delete`` and ``keystead key undelete``."""

from collections.abc import Mapping
from typing import Any, Final

from keystead import errors
from keystead.client.connection import connect
from keystead.client.key_changes import build_result, confirm_names
from keystead.client.key_names import (
    ALIAS_PREFIX,
    expand_key_name,
    explain_hold,
    explain_missing_key,
    fetch_optional,
    resolve_key,
)
from keystead.client.key_reports import describe_loss_of_data, format_timestamp, warn_of_recent_use
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.clock import HostClock
from keystead.output.result import Result

_DAY_SECONDS: Final = 86_400
_MAX_CLOCK_SKEW_SECONDS: Final = 900


def delete_key(options: ConnectionOptions, key: str, days: int, *, confirmed: bool) -> Result:
    """Schedule the deletion of a key. If it may be in use, ask first."""
    with connect(options) as client, explain_missing_key(client, key):
        key_id = resolve_key(client, key)
        metadata = fetch_optional(client, "DescribeKey", key_id).get("KeyMetadata", {})
        if metadata.get("KeyState") in {"PendingDeletion", "PendingReplicaDeletion"}:
            return _describe_earlier_deletion(key, key_id, metadata, days)
        shredding = {} if metadata else fetch_optional(client, "Keystead.DescribeShredding", key_id)
        if "HeldKey" in shredding:  # a job that deletes all unused keys meets these too
            problem, advice = explain_hold(key)
            return build_result(key_id, "held", f"nothing was changed: {problem}", advice, changed=False)
        if "MarkedDate" in shredding:
            return build_result(key_id, "deleted", f"{key} is already deleted or shredded", changed=False)
        may_be_in_use = warn_of_recent_use(client, key, key_id)
        loss = describe_loss_of_data(client, key_id)
        if may_be_in_use and not confirmed:
            warning = f"Requests with {key} will fail from now on."
            confirm_names(client, key_id, "kms:ScheduleKeyDeletion", warning, "Delete it?")
        try:
            response = client.request("ScheduleKeyDeletion", KeyId=key_id, PendingWindowInDays=days)
        except errors.ServiceError as error:
            if not _is_refused_as(error, "pending deletion"):
                raise
            return build_result(key_id, "deletion scheduled", f"{key} is already pending deletion", changed=False)
    return build_result(
        key_id,
        "deletion scheduled",
        f"{key} cannot be used any more, and will be deleted {_format_date(response.get('DeletionDate'), days)}",
        f"{loss}; to cancel the deletion: {format_command('key', 'undelete', key_id)}",
    )


def _describe_earlier_deletion(key: str, key_id: str, metadata: Mapping[str, Any], days: int) -> Result:
    """Raise ForbiddenError if the key would last longer than ``days``."""
    date, window = metadata.get("DeletionDate"), metadata.get("PendingDeletionWindowInDays", 0)
    message = f"{key} is already pending deletion, and will be deleted {_format_date(date, window)}"
    latest = HostClock().now() / 1000 + days * _DAY_SECONDS + _MAX_CLOCK_SKEW_SECONDS
    if window > days or (date or 0) > latest:
        undelete = format_command("key", "undelete", key)
        raise errors.ForbiddenError(message, f"to delete it sooner, repeat this command after: {undelete}")
    return build_result(key_id, "deletion scheduled", message, changed=False)


def _format_date(date: float | None, days: int) -> str:
    return f"{days} days after its last replica" if date is None else f"on {format_timestamp(date)}"


def _is_refused_as(error: errors.ServiceError, state: str) -> bool:
    """The API has one code for all states, and clients such as Terraform rely on these words too."""
    return error.code == "KMSInvalidStateException" and (error.message or "").endswith(f" is {state}.")


def undelete_key(options: ConnectionOptions, key: str) -> Result:
    """Cancel a scheduled deletion. The key stays disabled, because it may have been disabled for a reason."""
    key_id = key
    with connect(options) as client:
        try:
            key_id = resolve_key(client, key)
            client.request("CancelKeyDeletion", KeyId=key_id)
        except errors.ServiceError as error:
            if _is_refused_as(error, "not pending deletion"):
                return build_result(key_id, "undeleted", f"{key} is not pending deletion", changed=False)
            if error.code != "NotFoundException":
                raise
            if "HeldKey" in fetch_optional(client, "Keystead.DescribeShredding", key):
                raise errors.NotFoundError(*explain_hold(key)) from None
            raise errors.NotFoundError(f"there is no key {key} in {client.region}", _suggest_quorum(key)) from None
    advice = f"to use it again: {format_command('key', 'enable', key)}"
    return build_result(key_id, "undeleted", f"the deletion of {key} is cancelled, and the key is disabled", advice)


def _suggest_quorum(key: str) -> str:
    advice = (
        "after disuse, a restore or a clock jump, it may be refused without being destroyed: "
        f"on the host, {format_command('status')} lists such keys, and how to revive them; "
        "if it was deleted in the last 30 days and not shredded, a quorum of operators can undo that on the host"
    )
    if ALIAS_PREFIX not in expand_key_name(key):
        return f"{advice}: {format_command('domain', 'request', 'undelete-keys', key)}"
    listing = format_command("audit", "show", "--operation", "ScheduleKeyDeletion")
    request = format_command("domain", "request", "undelete-keys", "KEY_ID")
    return f"{advice}: {request}; to find the ID of a deleted key: {listing}"
