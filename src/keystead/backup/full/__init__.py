"""Creates, encrypts and unpacks full backups (``spec/encrypted-backups.md``)."""
