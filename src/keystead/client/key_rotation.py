"""``keystead key rotate``: rotates a key now, or sets its automatic rotation."""

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from keystead import errors
from keystead.client.connection import connect
from keystead.client.key_changes import find_key, print_result
from keystead.client.key_names import resolve_key
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import ExitStatus

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

_MAX_CHECKS: Final = 40
_CHECK_INTERVAL_SECONDS: Final = 0.25


def rotate_key(options: ConnectionOptions, key: str, *, as_json: bool) -> int:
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
            print_result(key_id, "started", problem, advice, as_json=as_json)
            return ExitStatus.WAITING
        if is_multi_region and wait_for_new_material(client, {key_id: old_material}):
            problem = f"the rotation of {key} has begun, but it uses its old material until every region has the new"
            advice = f"before you re-encrypt data, check that this lists the rotation: {check}"
            print_result(key_id, "pending", problem, advice, as_json=as_json)
            return ExitStatus.WAITING
    return print_result(key_id, "rotated", f"{key} is rotated", as_json=as_json)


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
