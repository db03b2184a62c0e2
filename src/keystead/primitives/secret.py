"""Memory for secrets: kept out of swap and core dumps where the host allows it, and wiped after use.

Python's ``bytes`` cannot be overwritten, and its allocator leaves copies behind. A ``Secret`` therefore lives in an
arena that this file maps itself: ``memfd_secret`` memory, which not even the kernel maps, or else locked memory. The
arena hands out blocks whose sizes are powers of two, and reuses them after they are wiped. For the ``bytes`` that a
library returns, ``erase`` overwrites the object in place. Library calls may leave other copies that this file cannot
reach (L2). On macOS and Windows, where only client commands run, the arena is ordinary memory.

Example::

    with Secret.random(32, randomness) as key:
        cipher = AESGCM(key.view)
    # key.view is wiped here
"""

import ctypes
import hmac
import mmap
import os
import sys
from types import TracebackType
from typing import Final, NoReturn, Protocol, Self, TypeAlias

_SYS_MEMFD_SECRET: Final = 447
"""Number of the system call, the same on every architecture."""
_MIN_ALLOCATION_BYTES: Final = 32
_MAX_CHUNK_BYTES: Final = 64 * 1024

Buffer: TypeAlias = bytes | bytearray | memoryview
_BYTES_OBJECT_HEADER_SIZE: Final = bytes.__basicsize__ - 1

if sys.platform == "linux":
    _libc = ctypes.CDLL(None, use_errno=True)
    _explicit_bzero: Final = ctypes.PYFUNCTYPE(None, ctypes.c_void_p, ctypes.c_size_t)(
        ("explicit_bzero", ctypes.PyDLL(None))
    )
    """explicit_bzero(3), called without releasing the GIL, which would take longer."""

    def has_secret_memory() -> bool:
        """Whether the kernel offers ``memfd_secret``, whatever this process's limit of locked memory is."""
        descriptor: int = _libc.syscall(_SYS_MEMFD_SECRET, os.O_CLOEXEC)
        if descriptor >= 0:
            os.close(descriptor)
        return descriptor >= 0

    def _map_secret_memory(size: int) -> mmap.mmap | None:
        descriptor = _libc.syscall(_SYS_MEMFD_SECRET, os.O_CLOEXEC)
        if descriptor < 0:
            return None
        try:
            os.ftruncate(descriptor, size)
            mapping = mmap.mmap(descriptor, size, mmap.MAP_SHARED)
        except OSError:  # the limit of locked memory is reached
            return None
        finally:
            os.close(descriptor)
        if not _can_allocate_all_pages(mapping):
            mapping.close()
            return None
        mapping[:] = bytes(size)
        return mapping

    def _can_allocate_all_pages(mapping: mmap.mmap) -> bool:
        """Return whether the kernel can provide every page of the mapping. The check leaves nonzero bytes in the pages.

        Newer kernels charge a page to the user's memory limit only when it is first written. Beyond that limit, a
        direct write would kill this process with SIGBUS. The check therefore writes through a system call, which
        returns an error instead.
        """
        address = ctypes.addressof(ctypes.c_char.from_buffer(mapping))
        pages = range(address, address + len(mapping), mmap.PAGESIZE)
        return all(_libc.sigprocmask(0, None, ctypes.c_void_p(page)) == 0 for page in pages)

    def _map_locked_memory(size: int) -> tuple[mmap.mmap, bool]:
        mapping = mmap.mmap(-1, size, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        mapping.madvise(mmap.MADV_DONTDUMP)
        address = ctypes.addressof(ctypes.c_char.from_buffer(mapping))
        return mapping, _libc.mlock(ctypes.c_void_p(address), ctypes.c_size_t(size)) == 0

else:

    def _explicit_bzero(address: int, size: int) -> None:
        ctypes.memset(address, 0, size)


class ProtectedMemoryArena:
    """Allocates blocks of protected memory. There is one arena per process, and it is not thread-safe."""

    def __init__(self) -> None:
        """Start empty. Memory is mapped at the first allocation."""
        self._free: dict[int, list[memoryview]] = {}
        self._next_size: dict[int, int] = {}
        """The size of the next mapping, by block size. It starts at one page, because locked memory is limited, and
        doubles so that few mappings are needed.
        """
        self.is_secret_memory = True
        """Whether all memory so far is ``memfd_secret`` memory."""
        self.is_locked = True
        """Whether all memory so far is at least locked."""
        self.mapped_bytes = 0
        """The amount of memory mapped so far. It is never returned to the kernel."""
        self.owner_pid = 0
        """The process that has the memory mapped; 0 until it first forks, which saves a system call per wipe."""

    def allocate(self, size: int) -> memoryview:
        """Return a zeroed block of at least ``size`` bytes."""
        block_size = max(_MIN_ALLOCATION_BYTES, 1 << (size - 1).bit_length())
        blocks = self._free.get(block_size)
        if not blocks:
            blocks = self._add_blocks(block_size)
        return blocks.pop()

    def free(self, block: memoryview) -> None:
        """Make a block available again. The caller must have wiped it."""
        self._free[len(block)].append(block)

    def _add_blocks(self, block_size: int) -> list[memoryview]:
        size = self._next_size.get(block_size, mmap.PAGESIZE)
        self._next_size[block_size] = min(2 * size, _MAX_CHUNK_BYTES)
        chunk = memoryview(self._map_memory(max(block_size, size)))
        blocks = [chunk[start : start + block_size] for start in range(0, len(chunk), block_size)]
        self._free[block_size] = blocks
        return blocks

    def _map_memory(self, size: int) -> mmap.mmap:
        if sys.platform == "linux":
            mapping = _map_secret_memory(size)
            if mapping is None:
                self.is_secret_memory = False
                mapping, locked = _map_locked_memory(size)
                self.is_locked = self.is_locked and locked
            mapping.madvise(mmap.MADV_DONTFORK)
        else:
            mapping = mmap.mmap(-1, size)
            self.is_secret_memory = self.is_locked = False
        self.mapped_bytes += size
        return mapping


class RandomSource(Protocol):
    """A source of secret bytes, such as ``keystead.core.ports.Randomness``."""

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer with random bytes, without another copy in memory."""


def wipe(buffer: bytearray | memoryview) -> None:
    """Overwrite the buffer with zeros."""
    buffer[:] = bytes(len(buffer))


def erase(result: bytes) -> None:
    """Overwrite bytes that a library call returned.

    The caller must hold the only reference. Objects of less than two bytes are shared by CPython and stay unchanged.
    """
    if len(result) > 1:
        _explicit_bzero(id(result) + _BYTES_OBJECT_HEADER_SIZE, len(result))


def move_to_buffer(result: bytes) -> bytearray:
    """Return the result of a library call in a buffer that can be wiped, and ``erase`` the original."""
    buffer = bytearray(result)
    erase(result)
    return buffer


class Secret:
    """Secret bytes of a fixed size, in the arena.

    The bytes are accessible only through ``view``: a secret cannot be printed, pickled, copied, compared with ``==`` or
    hashed. It is wiped by ``wipe``, at the end of a ``with`` block, or when its last reference goes away. Using
    ``view`` then raises ValueError.
    """

    __slots__ = ("_arena", "_piece", "_size", "_wiped", "view")

    view: memoryview
    """The bytes, writable. Release slices of it before the secret is wiped."""

    def __init__(self, size: int) -> None:
        """Use ``zeros``, ``random`` or ``from_buffer``."""
        self._wiped = True
        self._arena = _arena
        self._size = size
        self._piece = _arena.allocate(size)
        self._wiped = False
        self.view = self._piece[:size]

    @classmethod
    def zeros(cls, size: int) -> Secret:
        """Return a zero-filled secret, to be written through ``view``."""
        return cls(size)

    @classmethod
    def random(cls, size: int, source: RandomSource) -> Secret:
        """Return a secret of random bytes."""
        secret = cls(size)
        source.fill(secret.view)
        return secret

    @classmethod
    def from_buffer(cls, buffer: bytearray | memoryview) -> Secret:
        """Return a secret with the buffer's bytes, and wipe the buffer."""
        secret = cls(len(buffer))
        secret.view[:] = buffer
        wipe(buffer)
        return secret

    @classmethod
    def from_bytes_erasing_original(cls, result: bytes) -> Secret:
        """Copy a ``bytes`` object, such as the output of a cipher, into a new secret, and erase the original object.

        The caller must hold the only reference to ``result``. ``result`` must be at least two bytes long, because
        CPython uses one global object for each shorter value.
        """
        return cls.from_buffer(move_to_buffer(result))

    def wipe(self) -> None:
        """Overwrite the bytes. Calling this again has no effect."""
        if self._wiped:
            return
        self._wiped = True
        self.view.release()
        # A forked child can drop secrets before it gets its own arena, when an earlier fork hook collects garbage.
        if self._arena is _arena and (not _arena.owner_pid or _arena.owner_pid == os.getpid()):
            block = self._piece
            block[:] = bytes(len(block))
            _arena.free(block)

    def equals(self, other: Secret) -> bool:
        """Return whether this secret and ``other`` contain the same bytes, comparing them in constant time."""
        return hmac.compare_digest(self.view, other.view)

    def __len__(self) -> int:
        return self._size

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.wipe()

    def __del__(self) -> None:
        self.wipe()

    def __repr__(self) -> str:
        return f"<Secret of {self._size} bytes>"

    def __eq__(self, other: object) -> bool:
        raise TypeError("compare secrets with equals(), which takes constant time")

    __hash__ = None  # type: ignore[assignment]

    def __reduce_ex__(self, protocol: object) -> NoReturn:
        raise TypeError("a secret cannot be copied or pickled")


_arena = ProtectedMemoryArena()


def get_arena() -> ProtectedMemoryArena:
    """Return this process's allocator of protected memory, so that callers can report which protections it has."""
    return _arena


def _record_owner_before_fork() -> None:
    _arena.owner_pid = os.getpid()


def _reset_arena_after_fork() -> None:
    # A forked child does not have these pages. It must not touch inherited secrets, and gets an arena of its own.
    global _arena  # noqa: PLW0603 - a process has one arena, and a fork makes another process
    _arena = ProtectedMemoryArena()


if sys.platform == "linux":
    os.register_at_fork(before=_record_owner_before_fork, after_in_child=_reset_arena_after_fork)
