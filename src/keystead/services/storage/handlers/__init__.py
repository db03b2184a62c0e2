"""The handlers of S3 operations."""
