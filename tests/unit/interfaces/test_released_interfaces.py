"""Everything that worked with the last release still works, and has the same defaults."""

import json

import msgspec
import pytest

from keystead.host.config import common_schema, module_schema, schema
from keystead.host.config.service_table import SERVICES
from tests.release_files import find_last_release_file
from tools.describe_interfaces import CONFIGURATIONS, LOWER_BOUNDS, UPPER_BOUNDS, describe_interfaces

RESTRICTIONS = {"required", "enum", "pattern", *LOWER_BOUNDS, *UPPER_BOUNDS}
"""Facts that reject input. They may disappear but not appear. For all other facts, it is the other way round."""
GROWING_LISTS = {"type", "enum", "errors", "parameters"}
ACCEPTED_CHANGES: set[tuple[str, str]] = {("command/shred/verify/--format", "default")}
"""Each changed entry and fact. The breaking changes of this version must list them all."""


@pytest.fixture(scope="module")
def current():
    return describe_interfaces()


def find_breaking_changes(released, current):
    """Return a description of each incompatible change, by entry and fact."""
    changes = {(path, "entry"): "is gone" for path in released.keys() - current.keys()}
    for path, facts in current.items():
        if path in released:
            for name in facts.keys() | released[path].keys():
                if not is_compatible(name, released[path], facts):
                    changes[path, name] = f"was {released[path].get(name)!r}, and is {facts.get(name)!r}"
        elif facts.get("required") and "default" not in facts and path.rpartition("/")[0] in released:
            changes[path, "required"] = "is new, but not optional"
    return changes


def is_compatible(name, released, current):
    if name not in released:
        limits_new_type = name.endswith("Items") and "array" not in released.get("type", ())
        return name not in RESTRICTIONS or limits_new_type
    if name not in current:
        return name in RESTRICTIONS
    if name in GROWING_LISTS:
        return set(released[name]) <= set(current[name])
    if name in LOWER_BOUNDS:
        return current[name] <= released[name]
    if name in UPPER_BOUNDS:
        return current[name] >= released[name]
    return current[name] == released[name]


def test_the_interfaces_of_the_last_release_are_kept(current):
    released = json.loads(find_last_release_file("*/interfaces.json").read_text())
    changes = find_breaking_changes(released, current)
    assert {change: text for change, text in changes.items() if change not in ACCEPTED_CHANGES} == {}
    assert changes.keys() >= ACCEPTED_CHANGES, "remove the outdated entries from ACCEPTED_CHANGES"


def test_every_configuration_file_is_described():
    assert SERVICES.keys() <= CONFIGURATIONS.keys()
    _, tables = msgspec.json.schema_components(CONFIGURATIONS.values())
    bases = {base.__name__ for kind in CONFIGURATIONS.values() for base in kind.__mro__}
    members = vars(common_schema) | vars(module_schema) | vars(schema)
    defined = {name for name, kind in members.items() if isinstance(kind, type(msgspec.Struct))}
    assert defined <= tables.keys() | bases


@pytest.mark.parametrize(
    "path",
    [
        "command/status",
        "command/up/--port",
        "configuration/kmip/regions/*/standby_seconds",
        "kms/Encrypt",
        "kms/Encrypt/request/Plaintext",
        "kms/DescribeKey/response/KeyMetadata/Arn",
        "iam/CreateUser/Tags",
        "sts/AssumeRole",
        "s3/bucket PUT",
        "kmip/LOCATE",
        "metric/keystead_requests_total",
        "chart/kmip/service/port",
    ],
)
def test_removals_are_detected(path, current):
    changed = dict(current)
    del changed[path]
    assert find_breaking_changes(current, changed).keys() == {(path, "entry")}


@pytest.mark.parametrize(
    ("path", "fact", "value"),
    [
        ("command/up/--port", "type", ["flag"]),
        ("command/up/--port", "default", "7601"),
        ("command/up/--port", "minimum", 1),
        ("command/up/--data", "environment", "DATA"),
        ("command/init/--region", "default", "eu-west-1"),
        ("command/identify/argument 1", "name", "other"),
        ("command/env/--new", "required", True),
        ("configuration/module/keeper", "type", ["integer"]),
        ("configuration/module/strict", "required", True),
        ("configuration/module/root_slot", "enum", ["file"]),
        ("configuration/events/keep", "default", 30),
        ("configuration/storage/host", "pattern", "^[0-9.]+$"),
        ("exit status/REFUSED", "value", 7),
        ("kms/Encrypt", "errors", []),
        ("metric/keystead_requests_total", "labels", []),
        ("metric/keystead_requests_total", "kind", "gauge"),
        ("request quota/CreateKey", "maximum", 1),
        ("chart/backup/keep", "default", 7),
        ("chart/modules/count", "maximum", 8),
    ],
)
def test_incompatible_changes_are_detected(path, fact, value, current):
    changed = current | {path: current.get(path, {}) | {fact: value}}
    assert find_breaking_changes(current, changed).keys() == {(path, fact)}


def test_additions_are_not_breaking_changes(current):
    additions = {
        "command/new": {},
        "command/new/argument 1": {"required": True},
        "command/up/--new": {"type": ["value"]},
        "command/identify/argument 1": {"type": ["value", "several"]},
        "configuration/module/root_slot": {"enum": ["another", "file", "memory", "pkcs11"]},
        "chart/modules/count": {"maximum": 128},
    }
    changed = current | {path: current.get(path, {}) | facts for path, facts in additions.items()}
    changed["configuration/module/pin"] = {"type": ["string"], "default": None}
    assert find_breaking_changes(current, changed) == {}
