"""The change journal, and the detection and recovery of changes that the database has lost."""
