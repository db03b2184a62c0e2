"""Reads from and writes to the object store."""
