"""The state that survives a restart: the module's sealed file, and the root secret that opens it."""
