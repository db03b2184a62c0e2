"""Renders the software bill of materials (SBOM) of a release, in CycloneDX 1.6, from the lock files."""

import json
import re
import tomllib
from collections import defaultdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final
from uuid import NAMESPACE_URL, uuid5

_REQUIRED_LOCK: Final = "run"
_DATABASE_LOCK: Final = "patroni"
_PIN_PATTERN: Final = re.compile(r"^([a-z0-9._-]+)\S*?==([^\s;]+)", re.MULTILINE)


def render_sbom(source: Path, version: str, commit: str, timestamp: int) -> str:
    """Return the SBOM of a source tree as JSON. ``timestamp`` is the commit's, in seconds since the Unix epoch."""
    project = tomllib.loads((source / "pyproject.toml").read_text())["project"]
    # Not pkg:pypi, because a package of this name on an index is not this project.
    reference = f"pkg:generic/{project['name']}@{version}"
    libraries = _list_libraries(source, [_REQUIRED_LOCK, _DATABASE_LOCK, *project["optional-dependencies"]])
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "serialNumber": uuid5(NAMESPACE_URL, f"{reference}?commit={commit}").urn,
        "version": 1,
        "metadata": {
            "timestamp": datetime.fromtimestamp(timestamp, UTC).isoformat(),
            "component": {
                "type": "application",
                "bom-ref": reference,
                "name": project["name"],
                "version": version,
                "description": project["description"],
                "licenses": [{"expression": project["license"]}],
                "purl": reference,
                "properties": [{"name": "keystead:commit", "value": commit}],
            },
        },
        "components": libraries,
        # Lock files do not say which library needs which, so the graph is flat.
        "dependencies": [{"ref": reference, "dependsOn": [library["bom-ref"] for library in libraries]}],
    }
    return json.dumps(document, indent=2) + "\n"


def _list_libraries(source: Path, lock_names: list[str]) -> list[dict[str, Any]]:
    """Return a component for each package that these lock files pin."""
    locks_by_pin: dict[tuple[str, str], list[Path]] = defaultdict(list)
    for lock in sorted((source / "requirements").glob("*.lock")):
        if lock.stem in lock_names:
            for pin in _PIN_PATTERN.findall(lock.read_text()):
                locks_by_pin[pin].append(lock.relative_to(source))
    return [
        {
            "type": "library",
            "bom-ref": f"pkg:pypi/{name}@{version}",
            "name": name,
            "version": version,
            "scope": "required" if any(lock.stem == _REQUIRED_LOCK for lock in locks) else "optional",
            "purl": f"pkg:pypi/{name}@{version}",
            "properties": [{"name": "keystead:lock-file", "value": str(lock)} for lock in locks],
        }
        for (name, version), locks in sorted(locks_by_pin.items())
    ]
