"""Keeps lifecycle rules from deleting more than their owner intends."""
