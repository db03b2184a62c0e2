"""Everything that worked with a released version still works: commands, options, configuration fields, operations."""

import json
import re
from collections.abc import Iterator, Mapping
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest

from tools.describe_interfaces import describe_interfaces

RELEASED_INTERFACE_FILES = sorted((Path(__file__).parents[2] / "releases").glob("*/interfaces.json"))
CURRENT_INTERFACES = describe_interfaces()
Parts = Mapping[str, str]


def find_breaking_changes(released: Mapping[str, Any], today: Mapping[str, Any]) -> list[str]:
    """Return what a released version accepted and this one does not."""
    return [
        *find_removed_entries("exit status", released["exit statuses"].items(), today["exit statuses"].items()),
        *(
            fault
            for kind in ("commands", "configuration")
            for fault in find_narrowed_inputs(released[kind], today[kind])
        ),
        *find_removed_entries("operation", released["operations"], today["operations"]),
        *(
            fault
            for name in released["operations"].keys() & today["operations"].keys()
            for fault in find_removed_entries(
                f"member of {name}", released["operations"][name], today["operations"][name]
            )
        ),
    ]


def find_removed_entries(what: str, released: Any, today: Any) -> Iterator[str]:
    """Yield each entry that was removed."""
    yield from (f"the {what} {one} is gone" for one in released if one not in today)


def find_narrowed_inputs(released: Mapping[str, Parts], today: Mapping[str, Parts]) -> Iterator[str]:
    """Yield options and fields that accept less than before, or have become mandatory."""
    for name, parts in released.items():
        now = today.get(name, {})
        yield from (f"{name}: {part} takes {now.get(part)}, not {takes}" for part, takes in parts.items()
                    if part not in now or not is_backward_compatible(now[part], takes))  # fmt: skip
        yield from (f"{name}: {part} is demanded" for part in now.keys() - parts.keys() if "required" in now[part])
        yield from (f"{name}: {part} has another place" for part in find_moved_arguments(parts, now))


def is_backward_compatible(now: str, then: str) -> bool:
    """Return whether everything that was accepted still is."""
    now = now.replace("several values", "a value, several values")
    kinds = [set(re.findall(r"'\w+'|[\w\[\]]+", text)) - {"required", "Literal["} for text in (then, now)]
    return kinds[0] <= kinds[1] and ("required" in then or "required" not in now)


def find_moved_arguments(then: Parts, now: Parts) -> Iterator[str]:
    """Yield positional arguments whose position changed."""
    places = [[part for part in parts if part.startswith("<")] for parts in (then, now)]
    yield from (one for one, other in zip(*places, strict=False) if one != other)


@pytest.mark.parametrize("file", RELEASED_INTERFACE_FILES, ids=lambda file: file.parent.name)
def test_all_input_of_released_versions_is_still_accepted(file: Path) -> None:
    """Commands, options, configuration fields, exit statuses and operations are all still there."""
    assert find_breaking_changes(json.loads(file.read_text()), CURRENT_INTERFACES) == []


@pytest.mark.parametrize(
    ("place", "value"),
    [
        (("commands", "keystead up", "--port"), None),
        (("commands", "keystead up", "--port"), "nothing"),
        (("commands", "keystead env", "--new"), "a value, required"),
        (("commands", "keystead status"), None),
        (("configuration", "module", "keeper"), "str"),
        (("configuration", "module", "strict"), "bool, required"),
        (("configuration", "module", "root_slot"), "Literal['file']"),
        (("exit statuses", "REFUSED"), 7),
        (("operations", "Encrypt"), None),
        (("operations", "Encrypt"), ["KeyId"]),
    ],
)
def test_removals_are_detected(place: tuple[str, ...], value: object) -> None:
    """An incompatible change of today's interfaces is detected."""
    changed: Any = deepcopy(CURRENT_INTERFACES)
    *within, last = place
    part = changed
    for name in within:
        part = part[name]
    part[last] = value
    if value is None:
        del part[last]
    assert find_breaking_changes(CURRENT_INTERFACES, changed)


def test_additions_are_not_breaking_changes() -> None:
    """New commands, optional options and further kinds of values are compatible."""
    changed: Any = deepcopy(CURRENT_INTERFACES)
    changed["commands"]["keystead new"] = {"<what>": "a value, required"}
    changed["commands"]["keystead up"]["--new"] = "a value"
    changed["configuration"]["module"]["root_slot"] = "Literal['another', 'file', 'memory', 'pkcs11']"
    changed["commands"]["keystead identify"]["<address>"] = "several values, required"
    changed["configuration"]["module"]["pin"] = "str | None"
    assert find_breaking_changes(CURRENT_INTERFACES, changed) == []
