"""The names of the backups that a job writes into a directory."""

from typing import Final

BACKUP_NAME_FORMAT: Final = "keystead-%Y%m%dT%H%M%SZ"
"""``strftime`` format for the start of the name of a backup that is written to a directory."""
