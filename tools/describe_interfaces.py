"""Describes every released interface for programs and people, in the format of ``tests/releases/N/interfaces.json``.

``python -m tools.describe_interfaces`` prints it. ``tests/unit/interfaces/test_released_interfaces.py`` compares
released interfaces with the present ones.
"""

import json
from collections.abc import Iterator, Mapping
from typing import Final, get_args, get_origin, get_type_hints

import msgspec
from typer.core import TyperGroup, TyperOption

from keystead.cli.app import build_cli
from keystead.core.protocols.aws_json.extension import OPERATIONS
from keystead.host.config import schema as files
from keystead.host.terminal import ExitStatus

CONFIGURATIONS: Final[Mapping[str, type[msgspec.Struct]]] = {
    "module": files.ModuleConfiguration,
    "partners of a module": files.TrustedRegionsConfiguration,
    "coordinator": files.CoordinatorConfiguration,
    "authentication": files.AuthenticationConfiguration,
    "cryptography": files.CryptographyConfiguration,
    "keystores": files.KeyStoresConfiguration,
    "audit": files.AuditConfiguration,
    "backing of key stores": files.KeyStoreBackends,
    "link": files.LinkConfiguration,
}
"""Each kind of configuration file."""


def describe_interfaces() -> dict[str, dict[str, object]]:
    """Return commands, configuration fields, exit statuses and operations as plain data."""
    return {
        "commands": dict(_list_commands(build_cli())),
        "configuration": {name: dict(_list_fields(kind)) for name, kind in CONFIGURATIONS.items()},
        "exit statuses": {one.name: one.value for one in ExitStatus},
        "operations": {name: sorted(_list_members(model.input)) for name, model in OPERATIONS.items()},
    }


def _list_commands(command: object, *path: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield each command with its arguments and options, and their types."""
    if not hasattr(command, "params"):
        raise TypeError("expected a command")
    yield (
        " ".join(("keystead", *path)),
        {name: takes for one in command.params for name, takes in _describe_parameter(one)},
    )
    if isinstance(command, TyperGroup):
        for name, inner in command.commands.items():
            yield from _list_commands(inner, *path, name)


def _describe_parameter(parameter: object) -> Iterator[tuple[str, str]]:
    attributes = vars(parameter)
    takes = "nothing" if attributes.get("is_flag") else "several values" if attributes["nargs"] != 1 else "a value"
    marks = [takes, *(mark for mark in ("multiple", "required") if attributes[mark])]
    if attributes.get("envvar"):
        marks.append(f"environment {attributes['envvar']}")
    is_option = isinstance(parameter, TyperOption)
    for name in [*attributes["opts"], *attributes["secondary_opts"]] if is_option else [f"<{attributes['name']}>"]:
        yield name, ", ".join(marks)


def _list_fields(kind: type[msgspec.Struct], within: str = "") -> Iterator[tuple[str, str]]:
    """Yield each field with its type, and the fields of nested tables."""
    hints = get_type_hints(kind)
    for field in msgspec.structs.fields(kind):
        name = f"{within}{field.encode_name}"
        inner = [one for one in get_args(hints[field.name]) if _is_table(one)]
        holds = get_origin(hints[field.name]).__name__ if inner else _format_type(hints[field.name])
        yield name, f"{holds}, required" if field.required else holds
        for table in inner:
            yield from _list_fields(table, f"{name}.")


def _is_table(kind: object) -> bool:
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct)


def _format_type(kind: object) -> str:
    return kind.__name__ if isinstance(kind, type) and not get_args(kind) else str(kind).replace("typing.", "")


def _list_members(kind: type[msgspec.Struct]) -> list[str]:
    return [field.encode_name for field in msgspec.structs.fields(kind)]


if __name__ == "__main__":
    print(json.dumps(describe_interfaces(), indent=1, ensure_ascii=False))
