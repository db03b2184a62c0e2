"""Formats, rules and decisions as pure functions, without I/O, clocks or randomness."""
