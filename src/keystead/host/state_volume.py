"""Tells a production host whose volume is missing from one that has not been set up."""

import os
from pathlib import Path
from typing import Final

from keystead.errors import NotFoundError
from keystead.host import service_names, volumes
from keystead.host.config import production
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.primitives import presence

_SYSTEMD_TARGET_FILE: Final = Path("/etc/systemd/system/keystead.target")


def require_state_volume(root: Path = Path("/")) -> None:
    """Raise NotFoundError if the host's data is out of reach, so that nobody takes the host for a new one."""
    state = root / production.STATE_DIRECTORY.relative_to("/")
    volumes.require_mounted(state)
    configuration = root / production.CONFIGURATION_DIRECTORY.relative_to("/")
    if not os.access(configuration / f"{service_names.FRONT_END_SERVICE}.toml", os.F_OK):
        return
    if root == Path("/") and not presence.exists(_SYSTEMD_TARGET_FILE):  # a container sees only some of the data
        return
    # systemd creates empty directories for the units, so only files show that the volume is there.
    signs = (
        INSTALLATION_FILE,
        production.INSTALL_STAGING_DIRECTORY / INSTALLATION_FILE,
        production.DOMAIN_DIRECTORY.name / Path("genesis"),
        service_names.locate_operator_key(service_names.COORDINATOR_SERVICE),
    )
    if not any(os.access(state / sign, os.F_OK) for sign in signs):
        raise NotFoundError(
            f"{configuration} describes a host, but {state} has no data: its volume may be locked or not mounted",
            "unlock and mount the volume (docs/how-to/disk-encryption.md); if it is lost, restore a backup",
        )
