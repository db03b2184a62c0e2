"""The versions of the domain, and the progress of its rotations and backups."""
