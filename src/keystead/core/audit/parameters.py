"""Selects the parameters of a change that its audit record contains (``spec/audit-trail.md``, section 1)."""

from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.operations.access.grant_tokens import decode_grant_token
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json.model import Shape
from keystead.errors import ServiceError

MAX_PARAMETER_BYTES: Final = 4096
_BYTES_FOR_OMITTED_NAMES: Final = 256
RECORDED_MEMBERS: Final = frozenset(
    (
        *("key_id", "description", "key_usage", "key_spec", "customer_master_key_spec", "origin"),
        *("alias_name", "new_key_name", "target_key_id", "tags", "tag_keys"),
        *("policy", "policy_name", "bypass_policy_lockout_safety_check"),
        *("grant_id", "name", "operations", "constraints", "dry_run"),
        *("grantee_principal", "grantee_service_principal", "retiring_principal", "retiring_service_principal"),
        *("pending_window_in_days", "rotation_period_in_days", "age_in_days", "unused_in_days", "last_used_date"),
        *("key_material_id", "key_material_description", "import_type", "expiration_model", "valid_to"),
        *("multi_region", "primary_region", "replica_region"),
        *("custom_key_store_id", "custom_key_store_name", "new_custom_key_store_name", "custom_key_store_type"),
        *("cloud_hsm_cluster_id", "xks_key_id", "xks_proxy_connectivity", "xks_proxy_uri_endpoint"),
    )
)
"""The members of requests that are known not to be secret. No other member is recorded."""


class _Results(msgspec.Struct, frozen=True, rename="pascal"):
    """The members of responses that later requests refer to. Decoding skips all others, which may be secret."""

    grant_id: str | None = None
    key_material_id: str | None = None
    custom_key_store_id: str | None = None


def encode_results(body: Buffer) -> str:
    """Return the recorded members of a JSON response as a JSON object; empty if it has none."""
    results = msgspec.structs.asdict(msgspec.json.decode(body or b"{}", type=_Results))
    recorded = {_format_name(member): value for member, value in results.items() if value}
    return msgspec.json.encode(recorded).decode() if recorded else ""


def encode_parameters(request: Shape) -> str:
    """Return the recorded members of a request as a JSON object of at most MAX_PARAMETER_BYTES.

    The object's member ``omitted`` names those that did not fit.
    """
    values = {
        _format_name(member): msgspec.json.encode(_convert_value(getattr(request, member)))
        for member in request.list_present_members()
        if member in RECORDED_MEMBERS
    }
    if token := getattr(request, "grant_token", None):
        with suppress(ServiceError):  # the record's code reports a malformed token
            values["grantId"] = msgspec.json.encode(decode_grant_token(token).grant_id)
    recorded: dict[str, object] = {}
    omitted = []
    size = _BYTES_FOR_OMITTED_NAMES
    # Shortest first, or a caller could hide a grantee behind long constraints.
    for name, value in sorted(values.items(), key=lambda item: len(item[1])):
        size += len(f'"{name}":,') + len(value)
        if size <= MAX_PARAMETER_BYTES:
            recorded[name] = msgspec.Raw(value)
        else:
            omitted.append(name)
    if omitted:
        recorded["omitted"] = omitted
    return msgspec.json.encode(recorded).decode()


def decode_parameters(encoded: str) -> dict[str, object]:
    """Return the recorded parameters; empty if there are none, or if an event reader has sent something else."""
    try:
        return msgspec.json.decode(encoded or "{}", type=dict[str, object])
    except msgspec.DecodeError, RecursionError:
        return {}


def _convert_value(value: object) -> object:
    if isinstance(value, Shape):
        return {_format_name(member): getattr(value, member) for member in value.list_present_members()}
    if isinstance(value, list):
        # Without duplicates, or a caller could hide the operations of a grant by repeating one.
        return [_convert_value(item) for item in dict.fromkeys(value)]
    return value


def _format_name(member: str) -> str:
    """Return a member's name as CloudTrail writes it, such as ``aliasName``."""
    first, *others = member.split("_")
    return first + "".join(map(str.capitalize, others))
