"""What a command in a container knows of its host: the services that were started, and their ports."""

import os
import re
from contextlib import suppress
from typing import Final

from keystead.errors import OperatorError
from keystead.host.advice import get_layout
from keystead.host.config.production import locate_start_marker
from keystead.host.layout import LayoutName
from keystead.host.safe_paths import read_regular_file

_PORT_MAPPING_VARIABLE: Final = "KEYSTEAD_PORT_MAPPING"
_PORT_MAPPING_PATTERN: Final = re.compile(rb"(?P<published>[1-9][0-9]{0,4}):(?P<internal>[0-9]{1,5})")
_MAX_PORT: Final = 65_535


def record_start(service: str) -> None:
    """Tell commands that a service is meant to run, and at which port. Their own shell may not have that setting."""
    with suppress(OSError):  # only production has the directory
        locate_start_marker(service).write_text(os.environ.get(_PORT_MAPPING_VARIABLE, ""))


def is_unused(service: str) -> bool:
    """Whether Compose has never started a service. It configures all optional ones, so their files do not tell."""
    if get_layout().name is not LayoutName.COMPOSE:
        return False
    try:
        return not any(locate_start_marker(service).parent.iterdir())
    except OSError:
        return False


def read_published_ports(service: str) -> dict[int, int]:
    """Map a service's port in its container to the port on the host; empty if the service has recorded none."""
    with suppress(OSError, OperatorError):
        mapping = _PORT_MAPPING_PATTERN.fullmatch(read_regular_file(locate_start_marker(service)))
        if mapping and int(mapping["published"]) <= _MAX_PORT:
            return {int(mapping["internal"]): int(mapping["published"])}
    return {}
