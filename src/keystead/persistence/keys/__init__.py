"""Reads and writes key records."""
