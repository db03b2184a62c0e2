"""The coordinator's tasks that keep a backup target up to date (``spec/continuous-backup.md``)."""
