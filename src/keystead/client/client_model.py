"""``keystead client-model``: writes a botocore service model for Keystead's extension operations.

botocore loads service models from ``~/.aws/models`` and generates boto3 clients and AWS CLI commands from them.
"""

import os
from collections.abc import Mapping
from pathlib import Path
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, NamedTuple, Union, get_args, get_origin

import msgspec

from keystead.core.protocols.aws_json.extension import KEYSTEAD_OPERATIONS, LOOKUP_EVENTS_OPERATION
from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX, Shape
from keystead.errors import OperatorError
from keystead.host.output_file import PUBLIC_FILE_MODE, create_output_file
from keystead.output.preview import Preview, announce_preview
from keystead.output.result import Remark, Result

_BOTOCORE_TYPES: Final[Mapping[object, str]] = {
    str: "string",
    bytes: "blob",
    int: "integer",
    bool: "boolean",
    None: "timestamp",
}
SERVICE_NAME: Final = "keystead"
_API_VERSION: Final = "2026-12-20"
_SERVICE_MODEL_METADATA: Final = {
    "apiVersion": _API_VERSION,
    "endpointPrefix": SERVICE_NAME,
    "jsonVersion": "1.1",
    "protocol": "json",
    "protocols": ["json"],
    "serviceAbbreviation": "Keystead",
    "serviceFullName": "Keystead, beside AWS KMS",
    "serviceId": "Keystead",
    "signatureVersion": "v4",
    "signingName": "kms",
    "targetPrefix": KEYSTEAD_TARGET_PREFIX.rstrip("."),
    "uid": f"{SERVICE_NAME}-{_API_VERSION}",
}


class _WaiterCondition(NamedTuple):
    """The response values that end a botocore waiter."""

    operation: str
    argument: str
    """JMESPath expression that is evaluated on the response."""
    success: object
    failure: object = None


_WAITERS: Final[Mapping[str, _WaiterCondition]] = {
    "KeyShredded": _WaiterCondition("DescribeShredding", "ShreddingStatus", "SHRED_COMPLETE", "NONE"),
    "KeySuspended": _WaiterCondition("DescribeSuspension", "SuspensionStatus", "SUSPEND_COMPLETE", "NONE"),
    "KeyMaterialsEnded": _WaiterCondition("ListKeyMaterials", "length(Materials[?MaterialStatus=='END_PENDING'])", 0),
}
_KMS_PAGINATION: Final = {
    "input_token": "Marker",
    "output_token": "NextMarker",
    "more_results": "Truncated",
    "limit_key": "Limit",
}
"""The pagination members of AWS KMS, which most extension operations use too."""
_CLOUDTRAIL_PAGINATION: Final = {
    "input_token": "NextToken",
    "output_token": "NextToken",
    "limit_key": "MaxResults",
    "non_aggregate_keys": ["CompleteUntil", "CompleteSince", "ModulesAway"],
}
"""Clients that merge all pages, such as the AWS CLI, take the ``non_aggregate_keys`` from the first page."""
_WAITER_DELAY_SECONDS: Final = 60
_WAITER_MAX_ATTEMPTS: Final = 60


def write_model(directory: Path) -> Result:
    """Write the service model, paginators and waiters under a botocore model directory."""
    path = directory / SERVICE_NAME / _API_VERSION / "service-2.json"
    is_new = not os.path.lexists(path)
    contents = {
        path.name: build_service_model(),
        "paginators-1.json": build_paginators(),
        "waiters-2.json": build_waiters(),
    }
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        changed = [_write_json(path.with_name(name), content) for name, content in contents.items()]
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}", "choose another --directory") from None
    if is_new:  # no command sets a shredding rule, but the AWS CLI and boto3 need this model for that
        announce_preview(Preview.SHREDDING_RULES)
    message = f"written: {path}; try: aws {SERVICE_NAME} help" if any(changed) else f"{path} is already up to date"
    return Result(report={"model": str(path)}, changed=any(changed), headlines=[Remark(message)])


def _write_json(path: Path, document: object) -> bool:
    """Return whether the file had other content."""
    content = msgspec.json.format(msgspec.json.encode(document)) + b"\n"
    if os.path.isfile(path) and path.read_bytes() == content:  # noqa: PTH113 - the write reports any error
        return False
    with create_output_file(path, overwrite=True, advice="", mode=PUBLIC_FILE_MODE) as file:
        file.write(content)
    return True


def build_service_model() -> dict[str, Any]:
    """Return the botocore service model of all extension operations."""
    shapes: dict[str, Any] = {"ErrorMessage": {"type": "string"}}
    operations = {}
    for operation in KEYSTEAD_OPERATIONS.values():
        name = operation.name.removeprefix(KEYSTEAD_TARGET_PREFIX)
        for error in operation.errors:
            shapes[error] = {"type": "structure", "members": {"message": {"shape": "ErrorMessage"}}, "exception": True}
        operations[name] = {
            "name": name,
            "http": {"method": "POST", "requestUri": "/"},
            "input": {"shape": _add_structure(operation.input, shapes)},
            "output": {"shape": _add_structure(operation.output or Shape, shapes)},
            "errors": [{"shape": error} for error in sorted(operation.errors)],
            "documentation": f"<p>{operation.input.__doc__}</p>",
        }
    return {"version": "2.0", "metadata": _SERVICE_MODEL_METADATA, "operations": operations, "shapes": shapes}


def build_paginators() -> dict[str, Any]:
    """Return the botocore paginator definitions."""
    pagination = {}
    for operation in KEYSTEAD_OPERATIONS.values():
        if operation.paginated and operation.output is not None:
            fields = msgspec.structs.fields(operation.output)
            entries = next(field.encode_name for field in fields if get_origin(_unwrap_type(field.type)[0]) is list)
            members = _CLOUDTRAIL_PAGINATION if operation.name == LOOKUP_EVENTS_OPERATION else _KMS_PAGINATION
            pagination[operation.name.removeprefix(KEYSTEAD_TARGET_PREFIX)] = members | {"result_key": entries}
    return {"pagination": pagination}


def build_waiters() -> dict[str, Any]:
    """Return the botocore waiters, which poll a key until a slow change, such as shredding, is complete."""
    return {
        "version": 2,
        "waiters": {
            name: {
                "operation": condition.operation,
                "delay": _WAITER_DELAY_SECONDS,
                "maxAttempts": _WAITER_MAX_ATTEMPTS,
                "acceptors": [
                    {"matcher": "path", "argument": condition.argument, "expected": expected, "state": state}
                    for state, expected in (("success", condition.success), ("failure", condition.failure))
                    if expected is not None
                ],
            }
            for name, condition in _WAITERS.items()
        },
    }


def _add_structure(shape: type[Shape], shapes: dict[str, Any]) -> str:
    """Add a structure and the shapes of its members to ``shapes``, and return its name."""
    name = shape.__name__
    if name not in shapes:
        fields = msgspec.structs.fields(shape)
        members: dict[str, Any] = {}
        description = shape.__doc__ or f"{name} of the service model."  # generated shapes have no docstring
        shapes[name] = {"type": "structure", "members": members, "documentation": f"<p>{description}</p>"}
        if required := [field.encode_name for field in fields if field.required]:
            shapes[name]["required"] = required
        for field in fields:
            members[field.encode_name] = {"shape": _add_shape(field.type, f"{name}{field.encode_name}", shapes)}
    return name


def _add_shape(declared: object, name: str, shapes: dict[str, Any]) -> str:
    """Add the shape for a Python type to ``shapes``, and return its name. Structures keep their own names."""
    plain, limits = _unwrap_type(declared)
    if isinstance(plain, type) and issubclass(plain, Shape):
        return _add_structure(plain, shapes)
    arguments = get_args(plain)
    if get_origin(plain) is list:
        definition: dict[str, Any] = {
            "type": "list",
            "member": {"shape": _add_shape(arguments[0], f"{name}Item", shapes)},
        }
    elif get_origin(plain) is dict:
        key, value = (
            _add_shape(argument, f"{name}{part}", shapes)
            for argument, part in zip(arguments, ("Key", "Value"), strict=True)
        )
        definition = {"type": "map", "key": {"shape": key}, "value": {"shape": value}}
    elif get_origin(plain) is Literal:
        definition = {"type": "string", "enum": list(arguments)}
    else:
        definition = {"type": _BOTOCORE_TYPES[plain]}
    shapes[name] = definition | _convert_limits(limits)
    return name


def _unwrap_type(declared: object) -> tuple[object, msgspec.Meta | None]:
    """Strip ``Annotated`` and ``None`` from a type; return the bare type (None for a timestamp) and its limits."""
    limits = None
    while True:
        if get_origin(declared) is Annotated:
            declared, limits, *_ = get_args(declared)
        if get_origin(declared) not in {Union, UnionType}:
            return declared, limits
        options = [option for option in get_args(declared) if option is not NoneType]
        if len(options) > 1:
            return (bytes if bytes in options else None), limits
        (declared,) = options


def _convert_limits(limits: msgspec.Meta | None) -> dict[str, Any]:
    if limits is None:
        return {}
    low = limits.min_length if limits.ge is None else limits.ge
    high = limits.max_length if limits.le is None else limits.le
    return {name: limit for name, limit in (("min", low), ("max", high)) if limit is not None}
