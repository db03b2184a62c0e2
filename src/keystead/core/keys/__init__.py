"""Customers' KMS keys: metadata, stored records, key states and life cycle, as pure functions.

Only security modules write a key's metadata. An attachment or key token is trusted only if its digest is in the
metadata. A key has "ended" once it was shredded, or deleted after its waiting period.

Start with ``metadata`` (all fields of a key) and ``record`` (how a key is stored and verified). ``states`` and
``specs`` define which operations a key allows, ``next_state`` builds every change, and ``vault`` is the interface to
the key material.
"""
