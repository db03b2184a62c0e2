"""The identity store, which holds root users, IAM users and roles, and the rules for their sessions (ADR 0027)."""
