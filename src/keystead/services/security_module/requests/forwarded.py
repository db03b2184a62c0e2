"""Queues the key changes caused by requests that a service forwards for its customers (``spec/storage-service.md``).

Such a service may read the key repository, but not write to it. The module therefore queues these changes (new keys and
last-used times), and a coordinator stores them. Reading does not remove a change, because the reader is not
authenticated.
"""

from collections import OrderedDict
from typing import Final

from keystead.core.keys.record import KeyTransaction
from keystead.identifiers import KeyId

MAX_QUEUED_KEY_UPDATES: Final = 1_024
"""When the queue is full, the oldest change is dropped. The next use of that key queues a new change."""
_MAX_CHANGES_PER_RESPONSE: Final = 64


class PendingKeyUpdateQueue:
    """The newest forwarded change of each key, in order of arrival. Owned by the event loop."""

    def __init__(self) -> None:
        """Start with an empty queue."""
        self._changes: OrderedDict[KeyId, tuple[int, KeyTransaction]] = OrderedDict()
        self._last_number = 0

    def add(self, change: KeyTransaction) -> None:
        """Queue a transaction that creates or updates KMS keys, so that the coordinator can store it.

        An update of several keys' last-used times is split by key, so that a write conflict on one key does not lose
        the other updates.
        """
        is_new = any(not key.replaces for key in change.keys)
        for entry in [change] if is_new else [KeyTransaction((key,)) for key in change.keys]:
            key = entry.keys[0]
            known = self._changes.get(key.key_id)
            if known is not None and known[1].keys[0].replaces == key.replaces:
                continue  # many requests can use a key before its first use is stored
            self._last_number += 1
            self._changes.pop(key.key_id, None)
            self._changes[key.key_id] = self._last_number, entry
            if len(self._changes) > MAX_QUEUED_KEY_UPDATES:
                self._changes.popitem(last=False)

    def list_updates_after(self, number: int) -> tuple[tuple[KeyTransaction, ...], int]:
        """Return a page of the queued key updates that follow sequence number ``number``, oldest first.

        Also returns the sequence number at which the page ends.
        """
        found = [
            (sequence_number, change) for sequence_number, change in self._changes.values() if sequence_number > number
        ][:_MAX_CHANGES_PER_RESPONSE]
        return tuple([change for _, change in found]), found[-1][0] if found else number
