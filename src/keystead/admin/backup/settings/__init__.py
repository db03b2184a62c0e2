"""Commands that set up and change the automatic backups."""
