"""Reads the systemd units that Keystead ships."""

import re
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).parents[2]
UNIT_DIRECTORY = ROOT / "deploy" / "systemd"
Unit = dict[str, dict[str, list[str]]]


def parse(path: Path) -> Unit:
    """Return the values of each key of each section in order; fail on any line that is not exactly a part of a unit."""
    unit: Unit = {}
    section = ""
    for line in path.read_text(encoding="ascii").replace("\\\n", " ").splitlines():
        if not line or line.startswith("#"):
            continue
        if header := re.fullmatch(r"\[([A-Z][a-z]+)\]", line):
            section = header[1]
            assert section not in unit, f"{path.name} has two sections {section}"
            unit[section] = defaultdict(list)
            continue
        entry = re.fullmatch(r"([A-Za-z]+)=(\S.*\S|\S|)", line)
        assert entry is not None, f"{path.name} has a line that is no entry: {line}"
        unit[section][entry[1]].append(entry[2])
    return {name: dict(entries) for name, entries in unit.items()}
