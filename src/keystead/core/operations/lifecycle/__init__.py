"""Key life cycle operations: creation, state, rotation, import, replication, suspension, deletion, shredding."""
