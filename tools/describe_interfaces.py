"""Describes every interface that later versions must keep, in the format of ``tests/releases/N/interfaces.json``.

``python -m tools.describe_interfaces`` prints it. ``tests/unit/interfaces/test_released_interfaces.py`` compares
released interfaces with the present ones.

Each entry has a path, such as ``command/up/--port``, and the facts that users of that entry can rely on. Facts have the
names that they have in JSON Schema, where there is one.
"""

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, TypeAlias, get_args

import msgspec
import yaml

from keystead.cli.app import build_cli
from keystead.core.identities.operations.table import OPERATIONS as IDENTITY_OPERATIONS
from keystead.core.kmip.constants import Operation as KmipOperation
from keystead.core.metrics import METRICS
from keystead.core.objects.operations import OPERATIONS as S3_OPERATIONS
from keystead.core.operations.table import REQUEST_QUOTAS
from keystead.core.protocols.aws_json.extension import OPERATIONS as KMS_OPERATIONS
from keystead.host.config import schema as files
from keystead.host.config.module_schema import ModuleConfiguration, TrustedRegionsConfiguration
from keystead.host.terminal import ExitStatus
from tools.operation_errors import load_errors_by_operation

Facts: TypeAlias = dict[str, Any]
Entries: TypeAlias = Iterator[tuple[str, Facts]]

CHART: Final = Path(__file__).parents[1] / "deploy" / "helm" / "keystead"
CONFIGURATIONS: Final[Mapping[str, type[msgspec.Struct]]] = {
    "audit": files.AuditConfiguration,
    "authentication": files.AuthenticationConfiguration,
    "backing of key stores": files.KeyStoreBackends,
    "coordinator": files.CoordinatorConfiguration,
    "cryptography": files.CryptographyConfiguration,
    "database": files.DatabaseConfiguration,
    "device": files.DeviceConfiguration,
    "events": files.EventsConfiguration,
    "fetcher": files.IssuerKeyFetcherConfiguration,
    "hardware security module": files.HardwareSecurityModule,
    "identity": files.IdentityConfiguration,
    "keystores": files.KeyStoresConfiguration,
    "kmip": files.KmipConfiguration,
    "link": files.LinkConfiguration,
    "metrics": files.MetricsConfiguration,
    "module": ModuleConfiguration,
    "partners of a module": TrustedRegionsConfiguration,
    "storage": files.StorageConfiguration,
}
"""Each kind of configuration file."""
LOWER_BOUNDS: Final = ("minimum", "exclusiveMinimum", "minLength", "minItems", "minProperties")
UPPER_BOUNDS: Final = ("maximum", "exclusiveMaximum", "maxLength", "maxItems", "maxProperties")
_SCHEMA_FACTS: Final = ("default", "enum", "pattern", *LOWER_BOUNDS, *UPPER_BOUNDS)


def describe_interfaces() -> dict[str, Facts]:
    """Return the facts of each entry by its path, as JSON values."""
    entries = dict(_list_commands(build_cli(), "command"))
    entries |= {f"exit status/{status.name}": {"value": status.value} for status in ExitStatus}
    for name, kind in CONFIGURATIONS.items():
        entries |= _list_fields(kind, f"configuration/{name}")
    entries |= {f"metric/{name}": {"kind": metric.kind, "labels": metric.labels} for name, metric in METRICS.items()}
    entries |= {f"request quota/{name}": {"maximum": rate} for name, rate in REQUEST_QUOTAS.items()}
    entries |= _list_operations()
    entries |= _describe_chart()
    return json.loads(json.dumps(entries, default=str))


def format_interfaces(entries: Mapping[str, Facts]) -> str:
    """Return a JSON object with one line for each entry."""
    lines = [f"{json.dumps(path)}: {json.dumps(facts)}" for path, facts in sorted(entries.items())]
    return "{\n" + ",\n".join(lines) + "\n}"


def _list_commands(command: Any, path: str) -> Entries:  # noqa: ANN401 - Typer's base class is private
    yield path, {}
    arguments = [parameter for parameter in command.params if parameter.param_type_name == "argument"]
    for parameter in command.params:
        facts = _describe_parameter(vars(parameter))
        if parameter in arguments:
            yield f"{path}/argument {arguments.index(parameter) + 1}", facts | {"name": parameter.name}
        else:
            yield from ((f"{path}/{name}", facts) for name in (*parameter.opts, *parameter.secondary_opts))
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from _list_commands(subcommand, f"{path}/{name}")


def _describe_parameter(parameter: Mapping[str, Any]) -> Facts:
    types = ["flag" if parameter.get("is_flag") else "value"]
    if parameter["multiple"] or parameter["nargs"] != 1:
        types.append("several")
    default = parameter["default"]
    if default is None or callable(default):
        default = _parse_shown_default(parameter["show_default"])
    facts = {
        "type": types,
        "required": parameter["required"] or None,
        "default": None if default is None else str(default),
        "environment": parameter["envvar"],
        "enum": parameter["type_descriptor"].choices,
        "minimum": parameter["min"],
        "maximum": parameter["max"],
    }
    return {name: value for name, value in facts.items() if value is not None}


def _parse_shown_default(shown: object) -> str | None:
    """Return the default that a command applies itself, if its help begins with the value and not with prose."""
    if not isinstance(shown, str):
        return None
    value = shown.partition(";")[0]
    return None if " " in value else value


def _list_operations() -> Entries:
    errors = load_errors_by_operation()
    for name, model in KMS_OPERATIONS.items():
        yield f"kms/{name}", {"errors": sorted(errors[name])}
        yield from _list_fields(model.input, f"kms/{name}/request")
        if model.output is not None:
            yield from _list_response_members(model.output, f"kms/{name}/response")
    for (service, name), operation in IDENTITY_OPERATIONS.items():
        yield from _list_fields(operation.parameters, f"{service}/{name}")
    for route, s3_operation in S3_OPERATIONS.items():
        yield f"s3/{' '.join(route).strip()}", {"parameters": sorted(s3_operation.parameters)}
    for kmip_operation in KmipOperation:
        yield f"kmip/{kmip_operation.name}", {"value": kmip_operation.value}


def _list_response_members(kind: object, path: str) -> Entries:
    """Yield the members at every depth. Responses have no JSON schema, because msgspec cannot decode their buffers."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        for field in msgspec.structs.fields(kind):
            yield f"{path}/{field.encode_name}", {}
            yield from _list_response_members(field.type, f"{path}/{field.encode_name}")
    for argument in get_args(kind):
        yield from _list_response_members(argument, path)


def _describe_chart() -> dict[str, Facts]:
    schema = json.loads((CHART / "values.schema.json").read_text())
    entries = dict(_list_schema_entries(schema, schema, "chart"))
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    values.pop("valuesVersion", None)
    for path, facts in _list_defaults(values, "chart"):
        entries[path] = entries.get(path, {}) | facts
    return entries


def _list_defaults(value: object, path: str) -> Entries:
    if isinstance(value, dict) and value:
        for name, member in value.items():
            yield from _list_defaults(member, f"{path}/{name}")
    else:
        yield path, {"default": value}


def _list_fields(kind: type[msgspec.Struct], path: str) -> Entries:
    schema = msgspec.json.schema(kind)
    return _list_schema_entries(schema, schema, path)


def _list_schema_entries(schema: Facts, document: Facts, path: str, *, is_required: bool = False) -> Entries:
    """Yield the entry of a JSON schema, and those of its members. ``*`` stands for each member of a list or a map."""
    facts: Facts = {"required": True} if is_required else {}
    types = set()
    for variant in _list_variants(schema, document):
        types.add(variant.get("type", "string"))  # enumerations have no type
        facts |= {name: variant[name] for name in _SCHEMA_FACTS if name in variant}
        required = variant.get("required", ())
        members = {name: {} for name in required} | variant.get("properties", {})
        for name, member in members.items():
            yield from _list_schema_entries(member, document, f"{path}/{name}", is_required=name in required)
        if member := variant.get("items") or variant.get("additionalProperties"):
            yield from _list_schema_entries(member, document, f"{path}/*")
    yield path, {"type": sorted(types - {"null"}), **facts}


def _list_variants(schema: Facts, document: Facts) -> Iterator[Facts]:
    """Yield the alternatives that a JSON schema allows, with references resolved."""
    shared = {name: value for name, value in schema.items() if name not in {"$ref", "anyOf"}}
    if "$ref" in schema:
        target = document
        for name in schema["$ref"].split("/")[1:]:
            target = target[name]
        yield from _list_variants(target | shared, document)
    elif "anyOf" in schema:
        for variant in schema["anyOf"]:
            yield from _list_variants(variant | shared, document)
    else:
        yield schema


if __name__ == "__main__":
    print(format_interfaces(describe_interfaces()))
