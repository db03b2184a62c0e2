"""What an operator has chosen for ``keystead up``, as a backup carries it (``spec/installation-settings.md``)."""

from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.errors import OperatorError
from keystead.host.config.older_files import find_edits_under_up
from keystead.host.config.service_table import SERVICES
from keystead.host.config.shared_fields import SHARED_FIELDS
from keystead.host.config.toml_io import load
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.system import HostDisk
from keystead.primitives import presence

SUPERVISED_SETTINGS_FILE: Final = "up-settings.json"
"""In a backup, and in the directory that is restored from it."""
OPTIONS_FILE: Final = "options"
"""In the run directory. It has the options of the last start."""


class SupervisedSettings(msgspec.Struct):
    """The options of the last start, and the edits of the configuration files, by the name of their process."""

    options: str = ""
    edits: dict[str, dict[str, Any]] = {}
    left_out: dict[str, list[str]] = {}
    """The names of the edited fields that a restore does not apply."""


def is_restored(process: str, field: str) -> bool:
    """Whether a restored directory inherits an edit. Local paths may be missing, and a rehearsal must alarm nobody."""
    return field != "notify" and field in SHARED_FIELDS.get(process.partition("-")[0], ())


def read_restored_settings(data: Path) -> SupervisedSettings | None:
    """Return the settings that a restore has left in a directory; None if they are missing or damaged."""
    try:
        return msgspec.json.decode(HostDisk(data).read(SUPERVISED_SETTINGS_FILE) or b"", type=SupervisedSettings)
    except msgspec.DecodeError:
        return None


def collect_supervised_settings(data: Path) -> SupervisedSettings:
    """Return the settings of a region's directory, and those of its backup for services that have not started yet."""
    settings = read_restored_settings(data) or SupervisedSettings()
    options = HostDisk(data / RUN_DIRECTORY).read(OPTIONS_FILE)
    if options is not None:
        settings.options = options.decode(errors="replace")
    for file in sorted(presence.glob(data / RUN_DIRECTORY, "*.toml")):
        process = file.stem
        if service := SERVICES.get(process.partition("-")[0]):
            try:
                edits = find_edits_under_up(load(file, service.schema))
            except OperatorError:
                edits = {"all edits": None}
            settings.edits[process] = {field: value for field, value in edits.items() if is_restored(process, field)}
            settings.left_out[process] = [field for field in edits if not is_restored(process, field)]
    return settings
