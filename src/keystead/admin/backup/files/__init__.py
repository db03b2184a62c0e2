"""``keystead backup --to`` and ``keystead restore FILE``: backups that a person or a scheduled job takes."""
