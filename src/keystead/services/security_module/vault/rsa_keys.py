"""Generates RSA keys in advance, because one takes as long as thousands of other operations (``docs/adr/0014``).

After the first request for a key size, a background thread at the lowest priority keeps a pool of such keys filled.
They wait in secret memory, protected like domain keys. If the pool is empty, the caller retries while another thread
generates a key.
"""

import os
import threading
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from queue import SimpleQueue
from time import monotonic
from types import MappingProxyType
from typing import Final, TypeAlias

from keystead.errors import NotReady
from keystead.primitives import private_keys
from keystead.primitives.digest import sha256
from keystead.primitives.secret import Buffer, Secret, wipe

PREGENERATED_KEY_COUNT_BY_SPEC: Final[Mapping[str, int]] = MappingProxyType(
    {"RSA_2048": 8, "RSA_3072": 4, "RSA_4096": 2}
)
"""Number of keys to generate in advance for each spec, once it has been requested."""
_MAX_PRIVATE_KEY_BYTES: Final = 2560
_BACKGROUND_THREAD_NICENESS: Final = 19
ON_DEMAND_THREAD_NICENESS: Final = 5
"""Niceness of the thread that generates keys for waiting callers.

At the lowest priority, a busy host would starve it.
"""

_COOLDOWN_TO_VALIDATION_TIME_RATIO: Final = 4
"""After validating a key, wait this many times as long as it took before validating another."""
_MAX_CACHED_KEY_VALIDATIONS: Final = 64
"""Number of validated keys whose digest is cached, so that they need no second check."""

Job: TypeAlias = Callable[[], None]


class KeyGenerationThread:
    """Runs jobs one by one in a daemon thread."""

    def __init__(self, priority: int = _BACKGROUND_THREAD_NICENESS) -> None:
        """Start the thread."""
        self._priority = priority
        self._jobs: SimpleQueue[Job] = SimpleQueue()
        threading.Thread(target=self._work, name="rsa keys", daemon=True).start()

    def __call__(self, job: Job) -> None:
        """Queue a job."""
        self._jobs.put(job)

    def _work(self) -> None:
        with suppress(PermissionError):  # a process that already has a lower priority, or a sandbox, refuses this
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), self._priority)
        while True:
            self._jobs.get()()


class RsaKeyPool:
    """Pools of unused RSA keys. Owned by the event loop; a background job only fills the buffer that it was given."""

    def __init__(
        self, background: Callable[[Job], None] | None = None, awaited: Callable[[Job], None] | None = None
    ) -> None:
        """Generate keys in ``background``; without it, generate each key when it is taken.

        ``awaited`` runs the jobs that callers wait for; by default ``background`` does.
        """
        self._background = background
        self._awaited = awaited or background
        self._pools: dict[str, deque[tuple[Secret, int]]] = {}
        """The pool of each spec that has been requested."""
        self._urgent_specs: set[str] = set()
        self._next_check = 0.0
        self._validated_digests: dict[bytes, None] = {}

    def take_key(self, spec: str) -> Secret:
        """Return the material of an unused key. Raises NotReady if there is none, and starts to generate one."""
        if self._background is None or self._awaited is None:
            return Secret.from_buffer(private_keys.generate_rsa(spec))
        if spec not in self._pools:
            self._pools[spec] = deque()
            for _ in range(PREGENERATED_KEY_COUNT_BY_SPEC[spec]):
                self._schedule_generation(self._background, spec)
        try:
            buffer, size = self._pools[spec].popleft()
        except IndexError:
            if spec not in self._urgent_specs:
                self._urgent_specs.add(spec)
                self._schedule_generation(self._awaited, spec)
            raise NotReady("no RSA key of this size is ready") from None
        if spec in self._urgent_specs:
            self._urgent_specs.remove(spec)  # the extra key that a caller waited for has replaced it
        else:
            self._schedule_generation(self._background, spec)
        with buffer:
            material = Secret.zeros(size)
            material.view[:] = buffer.view[:size]
        return material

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

    def _schedule_generation(self, background: Callable[[Job], None], spec: str) -> None:
        buffer, ready = Secret.zeros(_MAX_PRIVATE_KEY_BYTES), self._pools[spec]

        def fill() -> None:
            key = private_keys.generate_rsa(spec)
            buffer.view[: len(key)] = key
            wipe(key)
            ready.append((buffer, len(key)))

        background(fill)
