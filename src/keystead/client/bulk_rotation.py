"""``keystead key rotate`` for several keys, or for all of an account."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from keystead import errors
from keystead.client.connection import connect
from keystead.client.key_changes import find_key
from keystead.client.key_names import ALIAS_PREFIX, resolve_key
from keystead.client.key_rotation import wait_for_new_material
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.host.client_options import ConnectionOptions
from keystead.host.clock import HostClock
from keystead.host.exit_status import ExitStatus
from keystead.output.formatting import format_time
from keystead.output.result import Dialog, Remark, Result

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

_SEARCH_PAGE_SIZE: Final = 100
_DAY_MS: Final = 86_400_000


class Candidate(msgspec.Struct, frozen=True):
    """A key that may need a rotation."""

    name: str
    id: str
    """Its ID or ARN."""
    metadata: Mapping[str, Any] = {}
    """Empty if the caller may not read it."""
    material_date: int = 0
    """When it got its current material; 0 if that is unknown."""
    obstacle: str = ""
    """Why new material cannot be generated for it here, and what to do instead."""
    has_unread_rotations: bool = False
    never_rotates: bool = False
    """Whether the obstacle is the key's kind or its deletion, so that ``--all`` does not mean this key."""
    schedule: Mapping[str, Any] = {}
    """The member ``Rotation`` of SearchKeys."""


class Outcome(msgspec.Struct, frozen=True):
    """One entry of the JSON output."""

    id: str
    name: str
    result: Literal["rotated", "scheduled", "skipped", "pending", "failed"]
    reason: str = ""
    changed: bool = False


def rotate_keys(options: ConnectionOptions, names: Sequence[str], since: int | None, dialog: Dialog) -> Result:
    """Rotate the named keys, or else all, unless they have got material ``since``; raises OperatorError."""
    start = HostClock().now()
    outcomes: dict[str, Outcome] = {}
    old_materials = {}
    with connect(options) as client:
        keys = _look_up_keys(client, names, with_dates=since is not None) if names else list(search_keys(client))
        for number, key in enumerate(keys, 1):
            try:
                outcome = outcomes[key.id] = _rotate_key(client, key, since)
            except errors.OperatorError, KeyboardInterrupt:
                # Each key has only 25 rotations on demand, which repetitions must not use up.
                time = format_time(start if since is None else since)
                dialog.report_progress(f"to continue, repeat the command with --unless-rotated-since {time}")
                raise
            dialog.report_progress(f"{number} of {len(keys)}: {key.name}: {outcome.result}")
            if outcome.result == "pending" and key.metadata:
                old_materials[key.id] = key.metadata.get("CurrentKeyMaterialId")
        for key_id in old_materials.keys() - wait_for_new_material(client, old_materials):
            outcomes[key_id] = msgspec.structs.replace(outcomes[key_id], result="rotated", reason="")
    return _build_result(list(outcomes.values()), ("rotated", "skipped", "pending", "failed"), "use their old material")


def schedule_rotations(options: ConnectionOptions, days: int, dialog: Dialog) -> Result:
    """Make all keys rotate at least every ``days`` days; raises OperatorError."""
    outcomes = []
    with connect(options) as client:
        keys = list(search_keys(client))
        for number, key in enumerate(keys, 1):
            outcomes.append(_schedule_rotation(client, key, days))
            dialog.report_progress(f"{number} of {len(keys)}: {key.name}: {outcomes[-1].result}")
    return _build_result(outcomes, ("scheduled", "skipped", "failed"), f"may not rotate every {days} days")


def _schedule_rotation(client: KmsClient, key: Candidate, days: int) -> Outcome:
    outcome = partial(Outcome, key.id.rpartition("/")[2], key.name)
    period = key.schedule.get("PeriodInDays")
    if key.never_rotates or key.metadata["Origin"] == "EXTERNAL":  # imported keys cannot rotate automatically
        return outcome("skipped", key.obstacle)
    if period is None:
        return outcome("failed", "its period cannot be read, and may be shorter; allow kms:GetKeyRotationStatus")
    if 0 < period <= days:
        return outcome("skipped")
    if key.obstacle:
        return outcome("failed", key.obstacle)
    try:
        # The new period counts from now, which must not put off a rotation that is due sooner.
        if period and key.schedule["NextDate"] * 1000 < HostClock().now() + days * _DAY_MS:
            client.request("RotateKeyOnDemand", KeyId=key.id)
        client.request("EnableKeyRotation", KeyId=key.id, RotationPeriodInDays=days)
    except errors.ServiceError as error:
        return outcome("failed", str(error))
    return outcome("scheduled", changed=True)


def search_keys(client: KmsClient) -> Iterator[Candidate]:
    """Yield the keys of the caller's account and region; raises ServiceError, OperatorError."""
    for found in client.iter_all("Keystead.SearchKeys", "Keys", IncludeRotation=True, Limit=_SEARCH_PAGE_SIZE):
        metadata, rotation = found["KeyMetadata"], found.get("Rotation", {})
        name = min(found["Aliases"], default=metadata["KeyId"]).removeprefix(ALIAS_PREFIX)
        date = _date_material(metadata, rotation.get("LastDate") or rotation.get("FirstDate"))
        lasting = "it protects a KMIP object; have its client re-key" if found.get("KmipClient") else ""
        lasting = lasting or _find_lasting_obstacle(metadata)
        obstacle = lasting or _find_obstacle(metadata)
        is_unread = "Count" not in rotation
        yield Candidate(name, metadata["Arn"], metadata, date, obstacle, is_unread, bool(lasting), rotation)


def _look_up_keys(client: KmsClient, names: Sequence[str], *, with_dates: bool) -> list[Candidate]:
    """Resolve all names before the first rotation, so that a misspelled one changes nothing."""
    keys: dict[str, Candidate] = {}
    for name in names:
        key_id = resolve_key(client, name)
        metadata = find_key(client, key_id)
        last_rotation = _fetch_last_rotation(client, key_id) if with_dates else 0
        is_unread = last_rotation is None
        if metadata is None:
            keys.setdefault(key_id, Candidate(name, key_id, {}, round(1000 * (last_rotation or 0)), "", is_unread))
            continue
        date = _date_material(metadata, last_rotation)
        obstacle = _find_lasting_obstacle(metadata) or _find_obstacle(metadata)
        keys.setdefault(metadata["Arn"], Candidate(name, key_id, metadata, date, obstacle, is_unread))
    return list(keys.values())


def _fetch_last_rotation(client: KmsClient, key_id: str) -> float | None:
    """Return 0 if the key was never rotated, and None if the caller may not know."""
    with suppress(errors.ServiceError):
        rotations = client.list_all("ListKeyRotations", "Rotations", KeyId=key_id)
        return max((rotation.get("RotationDate", 0) for rotation in rotations), default=0)
    return None


def _date_material(metadata: Mapping[str, Any], known_date: float | None) -> int:
    # A replica is younger than its material.
    creation_date = 0 if metadata.get("MultiRegion") else metadata["CreationDate"]
    return round(1000 * (known_date or creation_date))


def _find_lasting_obstacle(metadata: Mapping[str, Any]) -> str:
    if metadata["KeyState"] in {"PendingDeletion", "PendingReplicaDeletion"}:
        return "it is pending deletion; rotate it if you cancel that"
    if metadata["KeySpec"] != SYMMETRIC_DEFAULT:
        return f"keys of the type {metadata['KeySpec']} do not rotate; create a new key"
    if "CustomKeyStoreId" in metadata:
        return "keys in a custom key store do not rotate; create a new key"
    return ""


def _find_obstacle(metadata: Mapping[str, Any]) -> str:
    related = metadata.get("MultiRegionConfiguration", {})
    if metadata["Origin"] == "EXTERNAL":  # material that is waiting for a rotation may be as old as the current one
        return "its material is imported; import new material with --rotate"
    if related.get("MultiRegionKeyType") == "REPLICA":
        return f"it is a replica; rotate its primary key in {related['PrimaryKey']['Region']}"
    return ""


def _rotate_key(client: KmsClient, key: Candidate, since: int | None) -> Outcome:
    key_id = key.id.rpartition("/")[2]
    if since is not None and key.material_date >= max(since, 1):
        return Outcome(key_id, key.name, "skipped")
    if key.obstacle:
        return Outcome(key_id, key.name, "skipped" if key.never_rotates else "failed", key.obstacle)
    if since is not None and key.has_unread_rotations:  # each repetition would use up one of its 25 rotations
        advice = "allow kms:ListKeyRotations, or omit --unless-rotated-since"
        return Outcome(key_id, key.name, "failed", f"its last rotation cannot be read; {advice}")
    try:
        client.request("RotateKeyOnDemand", KeyId=key.id)
    except errors.ServiceError as error:
        return Outcome(key_id, key.name, "failed", str(error))
    if key_id.startswith("mrk-"):
        return Outcome(
            key_id, key.name, "pending", "it uses its old material until every region has the new", changed=True
        )
    return Outcome(key_id, key.name, "rotated", changed=True)


def _build_result(outcomes: Sequence[Outcome], results: Sequence[str], lack: str) -> Result:
    counts = Counter[str](outcome.result for outcome in outcomes)
    exempt: list[str] = []
    remaining: list[str] = []
    for outcome in outcomes:
        if outcome.reason:
            (exempt if outcome.result == "skipped" else remaining).append(f"{outcome.name}: {outcome.reason}")
    remarks = [Remark(f"skipped, because they cannot rotate: {len(exempt)}", exempt)] if exempt else []
    return Result(
        report=outcomes,
        changed=any(outcome.changed for outcome in outcomes),
        lines=["keys: " + ", ".join(f"{counts[result]} {result}" for result in results)],
        remarks=[*remarks, Remark(f"these keys still {lack}:", remaining)] if remaining else remarks,
        status=ExitStatus.WAITING if remaining else ExitStatus.DONE,
    )
