"""Reports on a host's backups."""
