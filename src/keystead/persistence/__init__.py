"""Persistent storage: the SQL database that services share, and the files that a single service owns."""
