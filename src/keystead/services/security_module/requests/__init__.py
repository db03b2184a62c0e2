"""The path from a frame of requests to its response: sessions, verification, execution and the audit trail."""
