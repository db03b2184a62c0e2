"""``keystead key show``, and the summary of a key that all ``keystead key`` commands print."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from keystead.client.connection import connect
from keystead.client.key_names import ALIAS_PREFIX, HELD_STATE, describe_key, expand_key_name, explain_hold
from keystead.errors import OperatorError, ServiceError
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.clock import HostClock
from keystead.host.terminal import print_message
from keystead.identifiers import is_accepted_by_terraform
from keystead.output import formatting
from keystead.output.result import Fields, Remark, Result

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

_RECENT_USE_SECONDS: Final = 90 * 86_400
"""Long enough for a quarterly job."""


class KeyReport(msgspec.Struct, frozen=True):
    """A key in the JSON output of ``keystead key``. None means that the caller may not read the value."""

    id: str
    arn: str
    names: list[str] | None
    state: str
    """A key state of AWS KMS, ``Suspended``, ``Held`` or ``RolledBack``."""
    spec: str
    usage: str
    origin: str
    description: str
    created: str
    tags: dict[str, str] | None


class KeyDetails(KeyReport, frozen=True):
    """The output of ``keystead key show --json``."""

    suspension: str | None
    """``NONE``, ``SUSPEND_PENDING`` or ``SUSPEND_COMPLETE``."""
    rotations: list[str] | None
    """When the key was rotated."""
    deletion: str
    """When the key will be deleted; empty unless that is scheduled."""
    rotation_days: int | None
    """The period of automatic rotation; 0 if that is off."""
    next_rotation: str | None
    """Empty if automatic rotation is off."""
    shredding_due: str | None
    """From when a key with a shredding rule is refused, if nothing changes; empty without a rule."""
    held_until: str | None
    """The earliest date of the key's destruction, if that is later than the date from which it is refused."""


def show_key(options: ConnectionOptions, key: str) -> Result:
    """Return everything about a key that the caller may read."""
    remarks: list[Remark] = []
    with connect(options) as client:
        details = _fetch_details(client, key, remarks)
        remarks += _describe_fragile_policy(client, details.arn)
    remarks += describe_id_for_terraform(details)
    is_held = details.state == HELD_STATE
    if is_held:
        problem, advice = explain_hold(key)
        remarks.append(Remark(problem, [advice]))
    hidden = ["(unknown while the key is held)" if is_held else "(you may not read this)"]
    names = details.names
    if names is None and not is_held and expand_key_name(key).startswith(ALIAS_PREFIX):
        names = [f"{key} (you may not list its other names)"]
    schedule = (
        f"every {details.rotation_days} days, next at {details.next_rotation}" if details.rotation_days else "off"
    )
    fields = Fields(
        {
            "name": hidden if names is None else names,
            "ARN": [details.arn],
            "state": [details.state],
            "suspension": [details.suspension] if details.suspension not in {None, "NONE"} else [],
            "deletion": [details.deletion],
            "shredding due": ["(unknown)" if details.shredding_due is None else details.shredding_due],
            "held at least until": [details.held_until or ""],
            "spec": [details.spec],
            "usage": [details.usage],
            "origin": [details.origin],
            "description": [details.description],
            "created": [details.created],
            "rotated": hidden if details.rotations is None else details.rotations,
            "automatic rotation": hidden if details.rotation_days is None else [schedule],
            "tags": hidden if details.tags is None else [f"{name}={value}" for name, value in details.tags.items()],
        }
    )
    return Result(report=details, lines=[fields], remarks=remarks)


def _describe_fragile_policy(client: KmsClient, arn: str) -> Iterator[Remark]:
    from keystead.client import key_labels  # noqa: PLC0415 - the policy evaluator is slow to import
    from keystead.core.access.lockout import find_needed_labels  # noqa: PLC0415 - likewise

    with suppress(ServiceError, OperatorError):
        yield from key_labels.describe_needed_labels(find_needed_labels(key_labels.fetch_labeled_key(client, arn)))


def describe_id_for_terraform(key: KeyReport) -> Iterator[Remark]:
    """Name the alias to use if Terraform refuses a key's ID, which the key keeps for life."""
    if is_accepted_by_terraform(key.id):
        return
    alias = ALIAS_PREFIX + (key.names[0] if key.names else "NAME")
    yield Remark(f"Terraform and OpenTofu refuse this key's ID and ARN in some places; give them {alias} instead")
    if key.names == []:
        yield Remark(f"to create the alias: aws kms create-alias --alias-name {alias} --target-key-id {key.id}")


def build_report(
    metadata: Mapping[str, Any],
    aliases: Iterable[str] | None,
    tags: Iterable[Mapping[str, str]] | None,
    *,
    is_suspended: bool = False,
) -> KeyReport:
    """Convert a response's ``KeyMetadata``, aliases and tags into the key summary that commands print."""
    # The KMS API has no state for suspended keys, and reports them as disabled.
    state = "Suspended" if is_suspended and metadata["KeyState"] == "Disabled" else metadata["KeyState"]
    return KeyReport(
        id=metadata["KeyId"],
        arn=metadata["Arn"],
        names=None if aliases is None else sorted(alias.removeprefix(ALIAS_PREFIX) for alias in aliases),
        state=state,
        spec=metadata["KeySpec"],
        usage=metadata["KeyUsage"],
        origin=metadata["Origin"],
        description=metadata.get("Description", ""),
        created=format_timestamp(metadata["CreationDate"]),
        tags=None if tags is None else {tag["TagKey"]: tag["TagValue"] for tag in tags},
    )


def _fetch_details(client: KmsClient, key: str, remarks: list[Remark]) -> KeyDetails:
    metadata = describe_key(client, key)
    arn = metadata["Arn"]
    deletion = format_timestamp(metadata["DeletionDate"]) if "DeletionDate" in metadata else ""
    shredding_due, held_until = _fetch_shredding_dates(client, arn)
    dates: dict[str, Any] = {"deletion": deletion, "shredding_due": shredding_due, "held_until": held_until}
    if metadata["KeyState"] == HELD_STATE:
        unknown: dict[str, Any] = dict.fromkeys(("suspension", "rotations", "rotation_days", "next_rotation"))
        return KeyDetails(**msgspec.structs.asdict(_fetch_held_report(client, metadata)), **dates, **unknown)
    aliases = _list_items_unless_access_denied(client, "ListAliases", "Aliases", arn)
    tags = _list_items_unless_access_denied(client, "ListResourceTags", "Tags", arn)
    rotations = _list_items_unless_access_denied(client, "ListKeyRotations", "Rotations", arn)
    try:
        suspension = client.request("Keystead.DescribeSuspension", KeyId=arn)["SuspensionStatus"]
    except ServiceError as error:
        if error.code != "AccessDeniedException":
            raise
        suspension = None
    names = None if aliases is None else [alias["AliasName"] for alias in aliases]
    report = build_report(metadata, names, tags, is_suspended=suspension not in {None, "NONE"})
    rotation_days, next_rotation = _fetch_rotation_schedule(client, arn, remarks)
    return KeyDetails(
        **msgspec.structs.asdict(report),
        suspension=suspension,
        rotations=None
        if rotations is None
        else [format_timestamp(entry["RotationDate"]) for entry in rotations if "RotationDate" in entry],
        rotation_days=rotation_days,
        next_rotation=next_rotation,
        **dates,
    )


def _fetch_held_report(client: KmsClient, metadata: Mapping[str, Any]) -> KeyReport:
    """Only SearchKeys gives the names and tags of a held key, and it needs a permission of its own."""
    with suppress(ServiceError):
        for found in client.list_all("Keystead.SearchKeys", "Keys", Text=metadata["KeyId"], IncludeHeld=True):
            if found["KeyMetadata"]["Arn"] == metadata["Arn"]:
                return build_report(metadata, found["Aliases"], found["Tags"])
    return build_report(metadata, None, None)


def _fetch_shredding_dates(client: KmsClient, arn: str) -> tuple[str | None, str | None]:
    """Return from when a key's rule has it refused, and until when it is then held."""
    try:
        shredding = client.request("Keystead.DescribeShredding", KeyId=arn)
    except ServiceError:  # unlike DescribeKey, it takes no other account or damaged key
        return None, None
    due = format_timestamp(shredding["DueDate"]) if {"Rule", "DueDate"} <= shredding.keys() else ""
    return due, format_timestamp(shredding["HeldUntilDate"]) if "HeldUntilDate" in shredding else ""


def _fetch_rotation_schedule(client: KmsClient, arn: str, remarks: list[Remark]) -> tuple[int | None, str | None]:
    try:
        status = client.request("GetKeyRotationStatus", KeyId=arn)
    except ServiceError as error:
        if error.code == "UnsupportedOperationException":
            return 0, ""
        if error.code in {"AccessDeniedException", "KMSInvalidStateException"}:
            return None, None
        raise
    if "OnDemandRotationStartDate" in status:
        remarks.append(Remark("a rotation has begun, but the key uses its old material until every region has the new"))
    if not status["KeyRotationEnabled"]:
        return 0, ""
    return status["RotationPeriodInDays"], format_timestamp(status["NextRotationDate"])


def _list_items_unless_access_denied(
    client: KmsClient, operation: str, member: str, arn: str
) -> list[dict[str, Any]] | None:
    """Return the items of a list operation on a key; None if the caller may not call it."""
    try:
        return client.list_all(operation, member, KeyId=arn)
    except ServiceError as error:
        if error.code == "AccessDeniedException":
            return None
        if error.code == "UnsupportedOperationException":  # only symmetric keys have rotations
            return []
        raise


def describe_related_keys(client: KmsClient, key_id: str) -> list[Remark]:
    """Return a warning if other regions may have the same key material."""
    if "mrk-" not in key_id:
        return []
    regions = "other regions"
    with suppress(ServiceError):  # the caller may lack this permission
        metadata = client.request("DescribeKey", KeyId=key_id)["KeyMetadata"]
        copies = metadata["MultiRegionConfiguration"]
        keys = [copies["PrimaryKey"], *copies["ReplicaKeys"]]
        regions = ", ".join(key["Region"] for key in keys if key["Arn"] != metadata["Arn"])
    detail = f"the related keys in {regions} have the same material, but their own state and events"
    return [Remark(f"warning: this covers only {client.region}", [detail])] if regions else []


def describe_loss_of_data(client: KmsClient, key_id: str) -> str:
    """Warn of related keys, and return what the end of this key means for its data."""
    exception = ""
    for warning in describe_related_keys(client, key_id):
        print_message(warning.text, *warning.details)
        exception = ", unless a related key remains"
    return f"all data that is still encrypted under the key is then lost{exception}"


def warn_of_recent_use(client: KmsClient, key: str, key_id: str) -> bool:
    """Print a warning if a key may be in use, and return whether it may; raises ServiceError."""
    if warning := _describe_recent_use(client, key, key_id):
        print_message(f"warning: {warning}", f"see by whom: {format_command('key', 'who', key, '--since', '90d')}")
    return bool(warning)


def _describe_recent_use(client: KmsClient, key: str, key_id: str) -> str:
    try:
        use = client.request("GetKeyLastUsage", KeyId=key_id).get("KeyLastUsage")
    except ServiceError as error:
        if error.code != "AccessDeniedException":
            raise
        return f"{key} may be in use, which cannot be checked without kms:GetKeyLastUsage"
    if not use or use["Timestamp"] < HostClock().now() / 1000 - _RECENT_USE_SECONDS:
        return ""
    return f"{key} was used recently, on {format_timestamp(use['Timestamp'])}"


def format_timestamp(seconds: float) -> str:
    """Format a date of the KMS API."""
    return formatting.format_time(int(seconds * 1000))
