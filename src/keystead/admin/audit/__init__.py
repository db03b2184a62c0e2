"""Commands that read and verify audit trails."""
