"""Whether a host's automatic backups have its applied settings. Only full backups contain any."""

from pathlib import Path

from keystead.backup.settings import shared
from keystead.backup.state import continuous_files
from keystead.host.config.applied import read_applied_settings
from keystead.host.data_directory import find_shared_services_directory


def lacks_applied_settings(data: Path) -> bool:
    """Whether automatic backups are on, and the last has other settings; raises OperatorError, OSError.

    A restore takes the settings from the first region. Pods have no applied settings.
    """
    if find_shared_services_directory(data) != data or continuous_files.read_policy(data) is None:
        return False
    applied, catalog = read_applied_settings(data), continuous_files.read_catalog(data)
    stored = [entry.settings_digest for entry in catalog.entries[-1:]] if catalog else []
    return applied is not None and stored != [shared.compute_digest(applied)]
