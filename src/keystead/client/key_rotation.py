"""``keystead key rotate``: rotates a key now, or sets its automatic rotation."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from keystead import errors
from keystead.client.connection import connect
from keystead.client.key_changes import find_key, print_result
from keystead.client.key_names import resolve_key
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient


def rotate_key(options: ConnectionOptions, key: str, *, as_json: bool) -> int:
    """Give a key new material now."""
    with connect(options) as client:
        key_id = resolve_key(client, key)
        with _explain_imported_key(client, key, key_id):
            client.request("RotateKeyOnDemand", KeyId=key_id)
    return print_result(key_id, "rotated", f"{key} is rotated", as_json=as_json)


def schedule_rotation(options: ConnectionOptions, key: str, days: int | None, *, as_json: bool) -> int:
    """Set the period of a key's automatic rotation; None turns it off."""
    with connect(options) as client:
        key_id = resolve_key(client, key)
        if days is None:
            client.request("DisableKeyRotation", KeyId=key_id)
            return print_result(key_id, "unscheduled", f"{key} does not rotate automatically", as_json=as_json)
        with _explain_imported_key(client, key, key_id):
            client.request("EnableKeyRotation", KeyId=key_id, RotationPeriodInDays=days)
    return print_result(key_id, "scheduled", f"{key} rotates every {days} days, counted from now", as_json=as_json)


@contextmanager
def _explain_imported_key(client: "KmsClient", key: str, key_id: str) -> Iterator[None]:
    try:
        yield
    except errors.ServiceError as error:
        is_refusal = error.code in {"KMSInvalidStateException", "UnsupportedOperationException"}
        found = find_key(client, key_id) if is_refusal else None
        if found is None or found["KeySpec"] != SYMMETRIC_DEFAULT:
            raise
        if (found["Origin"], found["KeyState"]) != ("EXTERNAL", "Enabled"):
            raise
        raise errors.ForbiddenError(
            f"{key} is an imported key, so it rotates only to material that you supply: {error}",
            f"import the next material: {format_command('key', 'import', key, 'FILE', '--rotate')}",
        ) from None
