"""The index of audit events."""
