"""Commands that restore backups and rehearse a restore."""
