"""The files in a data directory that configure its backups and record their progress."""
