"""Domain key rotation: its stages, its triggers, and the repository interfaces that it uses."""
