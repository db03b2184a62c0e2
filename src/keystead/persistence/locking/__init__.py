"""Locks and leases that several processes share."""
