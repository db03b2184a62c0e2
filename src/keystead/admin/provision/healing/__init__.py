"""``keystead rotation begin``, which renews the keys of the modules before the new domain key is added."""
