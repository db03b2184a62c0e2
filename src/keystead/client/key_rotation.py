"""``keystead key rotate``: rotates a key now, or sets its automatic rotation."""

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from keystead import errors
from keystead.client.connection import connect
from keystead.client.key_changes import build_result, find_key
from keystead.client.key_names import fetch_optional, resolve_key
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import ExitStatus
from keystead.output.result import Result

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

_MAX_CHECKS: Final = 40
_CHECK_INTERVAL_SECONDS: Final = 0.25


def rotate_key(options: ConnectionOptions, key: str) -> Result:
    """Give a key new material now. The status is ``WAITING`` unless a multi-Region key was seen with the new one."""
    with connect(options) as client:
        key_id = resolve_key(client, key)
        is_multi_region = "mrk-" in key_id
        old_material = _fetch_current_material(client, key_id) if is_multi_region else None
        with _explain_imported_key(client, key, key_id):
            client.request("RotateKeyOnDemand", KeyId=key_id)
        check = format_command("key", "show", key)
        if is_multi_region and old_material is None:
            problem = f"the rotation of {key} has begun, but without kms:DescribeKey its end was not checked"
            advice = f"do not repeat it; before you re-encrypt data, have the key's owner look for it in: {check}"
            return replace(build_result(key_id, "started", problem, advice), status=ExitStatus.WAITING)
        if is_multi_region and wait_for_new_material(client, {key_id: old_material}):
            problem = f"the rotation of {key} has begun, but it uses its old material until every region has the new"
            advice = f"before you re-encrypt data, check that this lists the rotation: {check}"
            return replace(build_result(key_id, "pending", problem, advice), status=ExitStatus.WAITING)
    return build_result(key_id, "rotated", f"{key} is rotated")


def _fetch_current_material(client: KmsClient, key_id: str) -> str | None:
    return (find_key(client, key_id) or {}).get("CurrentKeyMaterialId")


def wait_for_new_material(client: KmsClient, old_materials: Mapping[str, str | None]) -> list[str]:
    """Wait until multi-Region keys have left these materials, and return the keys that were last seen with them."""
    waiting = list(old_materials)
    for _ in range(_MAX_CHECKS):
        waiting = [key for key in waiting if _fetch_current_material(client, key) in {old_materials[key], None}]
        if not waiting:
            break
        time.sleep(_CHECK_INTERVAL_SECONDS)
    return waiting


def schedule_rotation(options: ConnectionOptions, key: str, days: int | None) -> Result:
    """Set the period of a key's automatic rotation; None turns it off."""
    with connect(options) as client:
        key_id = resolve_key(client, key)
        status = fetch_optional(client, "GetKeyRotationStatus", key_id)
        if days is None:
            client.request("DisableKeyRotation", KeyId=key_id)
            changed = status.get("KeyRotationEnabled", True)
            message = f"{key} {'does not rotate automatically' if changed else 'already has no automatic rotation'}"
            return build_result(key_id, "unscheduled", message, changed=changed)
        # The request would restart the period, so a daily job would put off the rotation for ever.
        if status.get("KeyRotationEnabled") and status["RotationPeriodInDays"] == days:
            return build_result(key_id, "scheduled", f"{key} already rotates every {days} days", changed=False)
        with _explain_imported_key(client, key, key_id):
            client.request("EnableKeyRotation", KeyId=key_id, RotationPeriodInDays=days)
    return build_result(key_id, "scheduled", f"{key} rotates every {days} days, counted from now")


@contextmanager
def _explain_imported_key(client: KmsClient, key: str, key_id: str) -> Iterator[None]:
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
