"""The items that the service model declares, and those that one exchange covers, as comparable names.

CreateKey: it succeeds.

CreateKey error TagException: it fails with this error.

CreateKey input Tags.TagKey: the member is accepted, in a request that succeeds or would without DryRun.

CreateKey output KeyMetadata.Arn: the response has the member.

CreateKey constraint Tags max: a request is rejected for violating it, with the service's message.

KeySpec RSA_2048: the value is accepted or returned.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from botocore.model import ListShape, MapShape, OperationModel, ServiceModel, Shape, StructureShape

DRY_RUN_ERROR = "DryRunOperationException"
COMMON_ERRORS = frozenset(
    {
        "AccessDeniedException",
        "ExpiredTokenException",
        "IncompleteSignatureException",
        "InvalidSignatureException",
        "MissingAuthenticationTokenException",
        "RequestEntityTooLargeException",
        "SerializationException",
        "ThrottlingException",
        "UnrecognizedClientException",
        "ValidationException",
    }
)
"""Errors that any operation can return without declaring them."""
CONSTRAINT_KINDS = {
    "must not be null": "required",
    "less than or equal": "max",
    "greater than or equal": "min",
    "regular expression": "pattern",
    "enum value set": "enum",
}
"""Kinds of constraints, by a phrase in their error messages."""
CLAUSE = re.compile(
    r"(?:^|; |: )Value (?:'.*?' |null )?at '([^']*)' failed to satisfy constraint: (.*?)(?=; Value |$)", re.DOTALL
)


def list_declared_items(model: ServiceModel) -> set[str]:
    """Return every item that the tests have to cover."""
    found = set()
    for name in model.operation_names:
        operation = model.operation_model(name)
        found.add(name)
        found |= {f"{name} error {error.name}" for error in operation.error_shapes}
        for path, shape, required in _walk_declared_members(operation.input_shape):
            kinds = {"required"} if required else set()
            kinds |= {"min", "max", "pattern", "enum"} & shape.metadata.keys()
            kinds -= _list_unbreakable_constraints(shape)
            found |= {
                f"{name} input {path}".removesuffix("[]"),
                *(f"{name} constraint {path} {kind}" for kind in kinds),
            }
            found |= _list_enum_items(shape)
        for path, shape, _ in _walk_declared_members(operation.output_shape):
            found |= {f"{name} output {path}".removesuffix("[]")} | _list_enum_items(shape)
    return found


def list_covered_items(operation: OperationModel, members: Mapping[str, Any], status: int, body: bytes) -> set[str]:
    """Return the items that one exchange covers, including any that the model does not declare."""
    name, answer = operation.name, json.loads(body or b"{}")
    code = "" if status < 300 else answer["__type"].rpartition("#")[2]
    found = set()
    if code in {"", DRY_RUN_ERROR}:
        for path, shape, value in _walk_present_members(operation.input_shape, members, ""):
            found |= {f"{name} input {path}".removesuffix("[]")} | _get_enum_item(shape, value)
    if not code:
        for path, shape, value in _walk_present_members(operation.output_shape, answer, ""):
            found |= {f"{name} output {path}".removesuffix("[]")} | _get_enum_item(shape, value)
        return found | {name}
    message = answer.get("message", "")
    if code not in COMMON_ERRORS:
        return found | {f"{name} error {code}"}
    return found | {f"{name} constraint {path} {kind}" for path, kind in _list_violated_constraints(operation, message)}


def _walk_declared_members(shape: Shape | None, location: str = "") -> Iterator[tuple[str, Shape, bool]]:
    """Yield each member with its path, its shape (for a list, that of an element) and whether it is required."""
    if isinstance(shape, ListShape):
        yield from _walk_declared_members(shape.member, location)
    elif isinstance(shape, StructureShape):
        for name, member in shape.members.items():
            path = f"{location}.{name}".removeprefix(".")
            yield path, member, name in shape.required_members
            if isinstance(member, ListShape) and not isinstance(member.member, StructureShape):
                yield f"{path}[]", member.member, False
            yield from _walk_declared_members(member, path)


def _walk_present_members(shape: Shape | None, value: Any, location: str) -> Iterator[tuple[str, Shape, Any]]:
    """Yield the members of a value with their paths and shapes; raises RuntimeError for an undeclared one."""
    if isinstance(shape, ListShape):
        for each in value:
            if not isinstance(shape.member, StructureShape):
                yield f"{location}[]", shape.member, each
            yield from _walk_present_members(shape.member, each, location)
    elif isinstance(shape, StructureShape):
        for name, inside in value.items():
            path = f"{location}.{name}".removeprefix(".")
            if name not in shape.members:
                message = f"{shape.name} has no member {name}"
                raise RuntimeError(message)
            yield path, shape.members[name], inside
            yield from _walk_present_members(shape.members[name], inside, path)


def _list_enum_items(shape: Shape) -> set[str]:
    return {f"{shape.name} {value}" for value in shape.metadata.get("enum", ())}


def _get_enum_item(shape: Shape, value: Any) -> set[str]:
    return {f"{shape.name} {value}"} if "enum" in shape.metadata else set()


def _list_unbreakable_constraints(shape: Shape) -> set[str]:
    """Return the constraints that no value violates, such as a minimum length of 0."""
    return {"min"} if shape.metadata.get("min") == 0 and not isinstance(shape, MapShape) else set()


def _list_violated_constraints(operation: OperationModel, message: str) -> Iterator[tuple[str, str]]:
    """Yield the path and kind of each constraint that a message names."""
    names = {_format_path(path): path for path, _, _ in _walk_declared_members(operation.input_shape)}
    for location, demand in CLAUSE.findall(message):
        path = names[re.sub(r"\.\d+\.member", "", location)]
        inner = "[]" if "must satisfy constraint: [" in demand else ""
        for words, kind in CONSTRAINT_KINDS.items():
            if words in demand:
                yield path + inner, kind


def _format_path(path: str) -> str:
    """Return a path as messages write it."""
    return ".".join(name[0].lower() + name[1:] for name in path.split("."))
