"""Continuous backup: ships changes to a directory or an S3 bucket (``spec/continuous-backup.md``).

The target is not trusted. Only data that authenticates under the stream key is used, and a target that fails or hangs
delays nothing but the backup itself.
"""
