"""The fixed selection of ``make soak-release``."""

import tomllib
from pathlib import Path

from tests.soak.units import Unit

SELECTION_FILE = Path(__file__).with_suffix(".toml")
MAX_RELEASE_MINUTES = 150


def read_estimated_minutes() -> dict[str, int]:
    return tomllib.loads(SELECTION_FILE.read_text())


def select_release_units(units: list[Unit]) -> list[Unit]:
    """Return the longest unit first, so that no job idles at the end; raises LookupError for an unknown name."""
    minutes = read_estimated_minutes()
    by_name = {unit.name: unit for unit in units}
    if unknown := sorted(minutes.keys() - by_name.keys()):
        raise LookupError(f"{SELECTION_FILE} names unknown units: {', '.join(unknown)}; make soak-status lists all")
    return [by_name[name] for name in sorted(minutes, key=minutes.get, reverse=True)]
