"""The formats of backups, and the decisions about them."""
