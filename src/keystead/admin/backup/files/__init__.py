"""``keystead backup --to``, which writes extra copies, and the restore of earlier versions' unencrypted files."""
