"""Obtains data keys, and encrypts and decrypts the content of objects."""
