"""The library's own errors. Denials and outages remain the errors of boto3.

The attributes have defaults, so that an error survives pickling on its way out of a worker process.
"""

from collections.abc import Mapping


class NoKeyError(Exception):
    """The tenant has no key."""

    def __init__(self, message: str, *, tenant: str = "", erased: bool = False) -> None:
        super().__init__(message)
        self.tenant = tenant
        self.erased = erased
        """Whether Keystead has shown the tombstone of the value's key. False means unknown."""


class DecryptionError(Exception):
    """The value is damaged, or was encrypted with another key or context."""


class BatchError(Exception):
    """Some items have failed. Each position of the input is in either ``errors`` or ``results``."""

    def __init__(
        self, message: str, *, errors: Mapping[int, Exception] | None = None, results: Mapping[int, bytes] | None = None
    ) -> None:
        super().__init__(message)
        self.errors = dict(errors or {})
        self.results = dict(results or {})
