"""Full and continuous backups of an installation, taken while it is running, and their restoration."""
