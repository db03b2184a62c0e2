"""Commands for the cryptographic domain: its state, change requests, operators and key rotation."""
