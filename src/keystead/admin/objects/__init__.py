"""Commands that work on stored objects and on the object store."""
