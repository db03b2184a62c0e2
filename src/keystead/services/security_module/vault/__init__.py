"""The code that uses customers' keys, whether they are sealed under domain keys or held in a device.

``vault`` has the cryptographic operations. ``key_tokens`` and ``handover`` seal and open suspended keys. ``hsm_keys``
uses keys that exist only in devices, and ``rsa_keys`` generates RSA keys in a thread.
"""
