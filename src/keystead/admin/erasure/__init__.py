"""Erasures: keys that were shredded or deleted, on their way to a receipt (``spec/shredding.md``, section 7)."""
