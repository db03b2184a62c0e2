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

DRY_RUN = "DryRunOperationException"
COMMON = frozenset(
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
KINDS = {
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


def declared(model: ServiceModel) -> set[str]:
    """Return every item that the tests have to cover."""
    found = set()
    for name in model.operation_names:
        operation = model.operation_model(name)
        found.add(name)
        found |= {f"{name} error {error.name}" for error in operation.error_shapes}
        for path, shape, required in _members(operation.input_shape):
            kinds = {"required"} if required else set()
            kinds |= {"min", "max", "pattern", "enum"} & shape.metadata.keys()
            kinds -= _unbreakable(shape)
            found |= {
                f"{name} input {path}".removesuffix("[]"),
                *(f"{name} constraint {path} {kind}" for kind in kinds),
            }
            found |= _values(shape)
        for path, shape, _ in _members(operation.output_shape):
            found |= {f"{name} output {path}".removesuffix("[]")} | _values(shape)
    return found


def covered(operation: OperationModel, members: Mapping[str, Any], status: int, body: bytes) -> set[str]:
    """Return the items that one exchange covers, including any that the model does not declare."""
    name, answer = operation.name, json.loads(body or b"{}")
    code = "" if status < 300 else answer["__type"].rpartition("#")[2]
    found = set()
    if code in {"", DRY_RUN}:
        for path, shape, value in _present(operation.input_shape, members, ""):
            found |= {f"{name} input {path}".removesuffix("[]")} | _value(shape, value)
    if not code:
        for path, shape, value in _present(operation.output_shape, answer, ""):
            found |= {f"{name} output {path}".removesuffix("[]")} | _value(shape, value)
        return found | {name}
    message = answer.get("message", "")
    if code not in COMMON:
        return found | {f"{name} error {code}"}
    return found | {f"{name} constraint {path} {kind}" for path, kind in _refused_for(operation, message)}


def _members(shape: Shape | None, place: str = "") -> Iterator[tuple[str, Shape, bool]]:
    """Yield each member with its path, its shape (for a list, that of an element) and whether it is required."""
    if isinstance(shape, ListShape):
        yield from _members(shape.member, place)
    elif isinstance(shape, StructureShape):
        for name, member in shape.members.items():
            path = f"{place}.{name}".removeprefix(".")
            yield path, member, name in shape.required_members
            if isinstance(member, ListShape) and not isinstance(member.member, StructureShape):
                yield f"{path}[]", member.member, False
            yield from _members(member, path)


def _present(shape: Shape | None, value: Any, place: str) -> Iterator[tuple[str, Shape, Any]]:
    """Yield the members of a value with their paths and shapes; raises RuntimeError for an undeclared one."""
    if isinstance(shape, ListShape):
        for each in value:
            if not isinstance(shape.member, StructureShape):
                yield f"{place}[]", shape.member, each
            yield from _present(shape.member, each, place)
    elif isinstance(shape, StructureShape):
        for name, inside in value.items():
            path = f"{place}.{name}".removeprefix(".")
            if name not in shape.members:
                message = f"{shape.name} has no member {name}"
                raise RuntimeError(message)
            yield path, shape.members[name], inside
            yield from _present(shape.members[name], inside, path)


def _values(shape: Shape) -> set[str]:
    return {f"{shape.name} {value}" for value in shape.metadata.get("enum", ())}


def _value(shape: Shape, value: Any) -> set[str]:
    return {f"{shape.name} {value}"} if "enum" in shape.metadata else set()


def _unbreakable(shape: Shape) -> set[str]:
    """Return the constraints that no value violates, such as a minimum length of 0."""
    return {"min"} if shape.metadata.get("min") == 0 and not isinstance(shape, MapShape) else set()


def _refused_for(operation: OperationModel, message: str) -> Iterator[tuple[str, str]]:
    """Yield the path and kind of each constraint that a message names."""
    names = {_written(path): path for path, _, _ in _members(operation.input_shape)}
    for place, demand in CLAUSE.findall(message):
        path = names[re.sub(r"\.\d+\.member", "", place)]
        inner = "[]" if "must satisfy constraint: [" in demand else ""
        for words, kind in KINDS.items():
            if words in demand:
                yield path + inner, kind


def _written(path: str) -> str:
    """Return a path as messages write it."""
    return ".".join(name[0].lower() + name[1:] for name in path.split("."))
