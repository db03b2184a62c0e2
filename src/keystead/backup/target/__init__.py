"""The directory or S3 bucket that holds the backups.

A target is not trusted: its data is used only if it is authentic. A target that fails or hangs delays nothing but the
backup itself.
"""
