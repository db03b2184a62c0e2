"""Commands for the cryptographic domain: its state, change requests, operators, modules and key rotation."""
