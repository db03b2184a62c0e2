"""Code that several parts of ``admin.backup`` share."""
