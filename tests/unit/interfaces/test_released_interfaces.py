"""Everything that worked with a released version still works, and has the same defaults."""

import json
from pathlib import Path

import msgspec
import pytest

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.host.config import common_schema, module_schema, schema
from keystead.host.config.service_table import SERVICES
from tools.describe_interfaces import CONFIGURATIONS, LOWER_BOUNDS, UPPER_BOUNDS, describe_interfaces

RELEASES = Path(__file__).parents[2] / "releases"
RESTRICTIONS = {"required", "enum", "pattern", *LOWER_BOUNDS, *UPPER_BOUNDS}
"""Facts that reject input. They may disappear but not appear. For all other facts, it is the other way round."""
GROWING_LISTS = {"type", "enum", "errors", "parameters"}
ACCEPTED_CHANGES = {
    ("chart/coordinator/resources/limits/memory", "default"): {2, 3, 4, 5, 6, 7},
    ("chart/coordinator/storage/size", "default"): {2, 3, 4, 5, 6, 7},
    ("chart/coordinator/storage/size", "pattern"): {2, 3, 4, 5, 6, 7},
    ("chart/networkPolicy/archive/cidr", "default"): {2, 3},
    ("chart/networkPolicy/archive/port", "required"): {2, 3},
    ("chart/networkPolicy/database/cidr", "default"): {2, 3},
    ("chart/networkPolicy/database/port", "required"): {2, 3},
    ("chart/networkPolicy/issuers/cidr", "default"): {3},
    ("chart/networkPolicy/issuers/port", "required"): {3},
    ("chart/networkPolicy/upload/cidr", "default"): {3},
    ("chart/networkPolicy/upload/port", "required"): {3},
    ("command/init/--modules", "default"): {2},
}
"""Each changed entry and fact, with the releases that differ. The upgrade guide must list them all."""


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


@pytest.mark.parametrize("release", range(1, MAX_SUPPORTED_FORMAT_LEVEL))
def test_the_interfaces_of_released_versions_are_kept(release, current):
    released = json.loads((RELEASES / str(release) / "interfaces.json").read_text())
    changes = find_breaking_changes(released, current)
    accepted = {change for change, releases in ACCEPTED_CHANGES.items() if release in releases}
    assert {change: text for change, text in changes.items() if change not in accepted} == {}
    assert accepted <= changes.keys(), "remove the outdated entries from ACCEPTED_CHANGES"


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
