"""Generates RSA keys in a thread, because one takes as long as thousands of other operations (``docs/adr/0014``).

A key is generated only after its request has arrived, and is given to no other request. The front end repeats the
request until the key is ready. So a resumed memory snapshot holds no key for a later caller (L41).
"""

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from time import monotonic
from typing import Final, TypeAlias

from keystead.errors import NotReady
from keystead.primitives import private_keys
from keystead.primitives.digest import sha256
from keystead.primitives.secret import Buffer, Secret, wipe

MAX_WAITING_REQUESTS: Final = 32
_ABANDONED_AFTER_SECONDS: Final = 5.0
"""No key is generated for a request that has not been repeated for this long: another module has served it."""
_MAX_PRIVATE_KEY_BYTES: Final = 2560
_THREAD_NICENESS: Final = 5
"""At the lowest priority, a busy host would starve the thread."""

_COOLDOWN_TO_VALIDATION_TIME_RATIO: Final = 4
"""After validating a key, wait this many times as long as it took before validating another."""
_MAX_CACHED_KEY_VALIDATIONS: Final = 64
"""Number of validated keys whose digest is cached, so that they need no second check."""

Job: TypeAlias = Callable[[], None]


class KeyGenerationThread:
    """Runs jobs one by one in a daemon thread."""

    def __init__(self) -> None:
        """Start the thread."""
        self._jobs: SimpleQueue[Job] = SimpleQueue()
        threading.Thread(target=self._work, name="rsa keys", daemon=True).start()

    def __call__(self, job: Job) -> None:
        """Queue a job."""
        self._jobs.put(job)

    def _work(self) -> None:
        with suppress(PermissionError):  # a process that already has a lower priority, or a sandbox, refuses this
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), _THREAD_NICENESS)
        while True:
            self._jobs.get()()


class _Order:
    """The key for one request. The thread only fills the buffer, and then sets ``is_done``."""

    def __init__(self, spec: str) -> None:
        self._spec = spec
        self.buffer = Secret.zeros(_MAX_PRIVATE_KEY_BYTES)
        self.size_bytes = 0
        """Stays 0 if the request was abandoned."""
        self.is_done = False
        self.last_asked = monotonic()

    def fill(self) -> None:
        if monotonic() - self.last_asked < _ABANDONED_AFTER_SECONDS:
            key = private_keys.generate_rsa(self._spec)
            self.buffer.view[: len(key)] = key
            self.size_bytes = len(key)
            wipe(key)
        self.is_done = True


class RsaKeys:
    """Generates and validates RSA keys. Owned by the event loop."""

    def __init__(self, background: Callable[[Job], None] | None = None) -> None:
        """Generate keys in ``background``; without it, generate each key when it is taken."""
        self._background = background
        self.request_id = b""
        """The ID in the proof of the request that is being executed."""
        self._orders: dict[tuple[bytes, str], _Order] = {}
        self._next_check = 0.0
        self._validated_digests: dict[bytes, None] = {}

    def take_key(self, spec: str) -> Secret:
        """Return the material of the key for the current request. Raises NotReady until it has been generated."""
        if self._background is None:
            return Secret.from_buffer(private_keys.generate_rsa(spec))
        name = (self.request_id, spec)
        order = self._orders.get(name)
        if order is not None and order.is_done:
            del self._orders[name]
            with order.buffer:
                if order.size_bytes:
                    material = Secret.zeros(order.size_bytes)
                    material.view[:] = order.buffer.view[: order.size_bytes]
                    return material
            order = None
        if order is not None:
            order.last_asked = monotonic()
        elif self._make_room():
            order = self._orders[name] = _Order(spec)
            self._background(order.fill)
        raise NotReady("the RSA key for this request is not ready yet")

    def _make_room(self) -> bool:
        """Return whether another request can wait, if need be in place of the finished one that was silent longest."""
        if len(self._orders) < MAX_WAITING_REQUESTS:
            return True
        finished = [(order.last_asked, name) for name, order in self._orders.items() if order.is_done]
        if finished:
            self._orders.pop(min(finished)[1]).buffer.wipe()
        return bool(finished)

    def validate_key(self, spec: str, private: Buffer) -> None:
        """Raise FormatError unless this externally generated key is a valid RSA key of this spec.

        A check blocks the module for up to a second. A cooldown follows, during which this raises NotReady. Valid keys
        are cached, so a retried request does not need a second check.
        """
        digest = sha256(spec.encode(), private)
        if digest in self._validated_digests:
            return
        started = monotonic()
        # Stops a client (T2) from blocking the module with a stream of imports (L12).
        if started < self._next_check:
            raise NotReady("RSA key validation is rate-limited: try again shortly")
        try:
            private_keys.validate_material(spec, private)
        finally:
            if self._background is not None:
                ended = monotonic()
                self._next_check = ended + _COOLDOWN_TO_VALIDATION_TIME_RATIO * (ended - started)
        self._validated_digests[digest] = None
        if len(self._validated_digests) > _MAX_CACHED_KEY_VALIDATIONS:
            del self._validated_digests[next(iter(self._validated_digests))]
