"""The configuration of a region that a front end serves."""

from pathlib import Path
from typing import Any

import msgspec

from keystead.host.config.schema import ServedRegionConfiguration


def make_region_configuration(path: Path, **changed: Any) -> ServedRegionConfiguration:
    """Return a region whose domain and repository do not exist."""
    told = ServedRegionConfiguration(
        "us-east-1", str(path / "domain"), "00" * 32, [], repository=str(path / "repository.sqlite")
    )
    return msgspec.structs.replace(told, **changed)
