"""``keystead key delete`` and ``keystead key undelete``."""

from keystead import errors
from keystead.client.connection import connect
from keystead.client.key_changes import print_result
from keystead.client.key_names import (
    ALIAS_PREFIX,
    describe_names,
    expand_key_name,
    explain_hold,
    fetch_names,
    is_key_held,
    resolve_key,
)
from keystead.client.key_reports import describe_loss_of_data, format_timestamp, warn_of_recent_use
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.questions import require_yes


def delete_key(options: ConnectionOptions, key: str, days: int, *, confirmed: bool, as_json: bool) -> int:
    """Schedule the deletion of a key. If it may be in use, ask first."""
    with connect(options) as client:
        key_id = resolve_key(client, key)
        if is_key_held(client, key_id):  # a job that deletes all unused keys meets these too
            problem, advice = explain_hold(key)
            return print_result(key_id, "held", f"nothing was changed: {problem}", advice, as_json=as_json)
        may_be_in_use = warn_of_recent_use(client, key, key_id)
        loss = describe_loss_of_data(client, key_id)
        if may_be_in_use and not confirmed:
            names = describe_names(fetch_names(client, key_id, "kms:ScheduleKeyDeletion"))
            require_yes(f"Requests with {key} will fail from now on. {names} Delete it?", yes=False)
        response = client.request("ScheduleKeyDeletion", KeyId=key_id, PendingWindowInDays=days)
    date = response.get("DeletionDate")
    when = f"{days} days after its last replica" if date is None else f"on {format_timestamp(date)}"
    return print_result(
        key_id,
        "deletion scheduled",
        f"{key} cannot be used any more, and will be deleted {when}",
        f"{loss}; to cancel the deletion: {format_command('key', 'undelete', key_id)}",
        as_json=as_json,
    )


def undelete_key(options: ConnectionOptions, key: str, *, as_json: bool) -> int:
    """Cancel a scheduled deletion. The key stays disabled, because it may have been disabled for a reason."""
    with connect(options) as client:
        try:
            key_id = resolve_key(client, key)
            client.request("CancelKeyDeletion", KeyId=key_id)
        except errors.ServiceError as error:
            if error.code != "NotFoundException":
                raise
            if is_key_held(client, key):
                raise errors.NotFoundError(*explain_hold(key)) from None
            raise errors.NotFoundError(f"there is no key {key} in {client.region}", _suggest_quorum(key)) from None
    advice = f"to use it again: {format_command('key', 'enable', key)}"
    message = f"the deletion of {key} is cancelled, and the key is disabled"
    return print_result(key_id, "undeleted", message, advice, as_json=as_json)


def _suggest_quorum(key: str) -> str:
    advice = (
        "after disuse, a restore or a clock jump, it may only be held: "
        f"on the host, {format_command('status')} lists held keys, and how to revive them; "
        "if it was deleted in the last 30 days and not shredded, a quorum of operators can undo that on the host"
    )
    if ALIAS_PREFIX not in expand_key_name(key):
        return f"{advice}: {format_command('domain', 'request', 'undelete-keys', key)}"
    listing = format_command("audit", "show", "--operation", "ScheduleKeyDeletion")
    request = format_command("domain", "request", "undelete-keys", "KEY_ID")
    return f"{advice}: {request}; to find the ID of a deleted key: {listing}"
