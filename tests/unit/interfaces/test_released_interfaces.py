"""Everything that worked with a released version still works: commands, options, configuration fields, operations."""

import json
import re
from collections.abc import Iterator, Mapping
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest

from tools.describe_interfaces import describe_interfaces

RELEASED = sorted((Path(__file__).parents[2] / "releases").glob("*/interfaces.json"))
TODAY = describe_interfaces()
Parts = Mapping[str, str]


def broken(released: Mapping[str, Any], today: Mapping[str, Any]) -> list[str]:
    """Return what a released version accepted and this one does not."""
    return [
        *gone("exit status", released["exit statuses"].items(), today["exit statuses"].items()),
        *(fault for kind in ("commands", "configuration") for fault in narrowed(released[kind], today[kind])),
        *gone("operation", released["operations"], today["operations"]),
        *(
            fault
            for name in released["operations"].keys() & today["operations"].keys()
            for fault in gone(f"member of {name}", released["operations"][name], today["operations"][name])
        ),
    ]


def gone(what: str, released: Any, today: Any) -> Iterator[str]:
    """Yield each entry that was removed."""
    yield from (f"the {what} {one} is gone" for one in released if one not in today)


def narrowed(released: Mapping[str, Parts], today: Mapping[str, Parts]) -> Iterator[str]:
    """Yield options and fields that accept less than before, or have become mandatory."""
    for name, parts in released.items():
        now = today.get(name, {})
        yield from (f"{name}: {part} takes {now.get(part)}, not {takes}" for part, takes in parts.items()
                    if part not in now or not accepts(now[part], takes))  # fmt: skip
        yield from (f"{name}: {part} is demanded" for part in now.keys() - parts.keys() if "required" in now[part])
        yield from (f"{name}: {part} has another place" for part in moved(parts, now))


def accepts(now: str, then: str) -> bool:
    """Return whether everything that was accepted still is."""
    now = now.replace("several values", "a value, several values")
    kinds = [set(re.findall(r"'\w+'|[\w\[\]]+", text)) - {"required", "Literal["} for text in (then, now)]
    return kinds[0] <= kinds[1] and ("required" in then or "required" not in now)


def moved(then: Parts, now: Parts) -> Iterator[str]:
    """Yield positional arguments whose position changed."""
    places = [[part for part in parts if part.startswith("<")] for parts in (then, now)]
    yield from (one for one, other in zip(*places, strict=False) if one != other)


@pytest.mark.parametrize("file", RELEASED, ids=lambda file: file.parent.name)
def test_whatever_could_be_sent_can_be_sent(file: Path) -> None:
    """Commands, options, configuration fields, exit statuses and operations are all still there."""
    assert broken(json.loads(file.read_text()), TODAY) == []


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
def test_what_is_taken_away_is_found(place: tuple[str, ...], value: object) -> None:
    """An incompatible change of today's interfaces is detected."""
    changed: Any = deepcopy(TODAY)
    *within, last = place
    part = changed
    for name in within:
        part = part[name]
    part[last] = value
    if value is None:
        del part[last]
    assert broken(TODAY, changed)


def test_what_is_added_breaks_nothing() -> None:
    """New commands, optional options and further kinds of values are compatible."""
    changed: Any = deepcopy(TODAY)
    changed["commands"]["keystead new"] = {"<what>": "a value, required"}
    changed["commands"]["keystead up"]["--new"] = "a value"
    changed["configuration"]["module"]["root_slot"] = "Literal['another', 'file', 'memory', 'pkcs11']"
    changed["commands"]["keystead identify"]["<address>"] = "several values, required"
    changed["configuration"]["module"]["pin"] = "str | None"
    assert broken(TODAY, changed) == []
