"""Deterministic simulation in one process: virtual time, seeded randomness, and injected network and process faults.

The real code runs on simulated ports. The same seed produces the same history, line by line. See ``README.md``.
"""
