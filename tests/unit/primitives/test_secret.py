"""Secrets do not leak by accident, and are wiped."""

import copy
import os
import pickle  # noqa: TID251 - shown to be refused
import subprocess
import sys

import pytest

from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.secret import Secret, get_arena, wipe

MATERIAL = bytes(range(1, 33))


def test_a_secret_shows_only_its_size() -> None:
    """This holds for repr, str and format."""
    secret = Secret.from_buffer(bytearray(MATERIAL))
    assert repr(secret) == str(secret) == f"{secret}" == "<Secret of 32 bytes>"
    assert len(secret) == 32


def test_a_secret_cannot_be_copied_by_accident() -> None:
    """Comparing, hashing, copying and pickling raise TypeError."""
    secret = Secret.zeros(32)
    with pytest.raises(TypeError):
        assert secret == Secret.zeros(32)
    with pytest.raises(TypeError):
        hash(secret)
    for accident in (copy.copy, copy.deepcopy, pickle.dumps):
        with pytest.raises(TypeError):
            accident(secret)
    with pytest.raises(TypeError):
        bytes(secret)  # type: ignore[call-overload]


def test_from_buffer_wipes_the_buffer() -> None:
    """The buffer contains only zeros afterwards."""
    source = bytearray(MATERIAL)
    secret = Secret.from_buffer(source)
    assert source == bytes(32)
    assert secret.view == MATERIAL


def test_from_result_erases_the_result() -> None:
    """The original bytes object contains only zeros afterwards."""
    result = bytes(bytearray(MATERIAL))
    secret = Secret.from_bytes_erasing_original(result)
    assert result == bytes(32)
    assert secret.view == MATERIAL


def test_a_with_block_wipes_the_secret() -> None:
    """Using it afterwards raises ValueError."""
    with Secret.from_buffer(bytearray(MATERIAL)) as secret:
        piece = secret.view[:]
    assert piece == bytes(32)
    with pytest.raises(ValueError, match="released"):
        secret.view[0]
    secret.wipe()


def test_an_unreferenced_secret_is_wiped() -> None:
    """The caller does not have to call ``wipe``."""
    secret = Secret.from_buffer(bytearray(MATERIAL))
    piece = secret.view[:]
    del secret
    assert piece == bytes(32)


@pytest.mark.parametrize("size", [0, 1, 31, 32, 33, 96, 4096, 100_000])
def test_a_new_secret_is_zero(size: int) -> None:
    """This also holds if an earlier secret used the same memory."""
    for _ in range(3):
        with Secret.random(size, SystemRandomness()) as secret:
            assert len(secret.view) == size
        with Secret.zeros(size) as secret:
            assert secret.view == bytes(size)


def test_two_secrets_share_no_memory() -> None:
    """Writing one does not change another."""
    secrets = [Secret.zeros(48) for _ in range(100)]
    for number, secret in enumerate(secrets):
        secret.view[:] = bytes([number]) * 48
    assert all(secret.view == bytes([number]) * 48 for number, secret in enumerate(secrets))


def test_equals_compares_content() -> None:
    """Secrets of different lengths are not equal."""
    secret = Secret.from_buffer(bytearray(MATERIAL))
    assert secret.equals(Secret.from_buffer(bytearray(MATERIAL)))
    assert not secret.equals(Secret.zeros(32))
    assert not secret.equals(Secret.zeros(31))


def test_wipe_overwrites_in_place() -> None:
    """This works for a bytearray, and for a memoryview of one."""
    buffer = bytearray(MATERIAL)
    wipe(memoryview(buffer)[:16])
    assert buffer == bytes(16) + MATERIAL[16:]
    wipe(buffer)
    assert buffer == bytes(32)


def test_a_forked_child_does_not_inherit_secrets() -> None:
    """The child can release the parent's secrets, and create its own."""
    secret = Secret.from_buffer(bytearray(MATERIAL))
    child = os.fork()
    if child == 0:
        try:
            secret.wipe()
            with Secret.from_buffer(bytearray(MATERIAL)) as own:
                os._exit(0 if own.view == MATERIAL else 1)
        finally:
            os._exit(2)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
    assert secret.view == MATERIAL


def test_memory_is_at_least_locked() -> None:
    """The arena reports its protection."""
    Secret.zeros(32)
    assert get_arena().is_locked


_LOCKED_MEMORY_PROGRAM = """
from keystead.primitives import secret as arena
arena._map_secret_memory = lambda size: None
from keystead.primitives.memory_files import create_memory_file
from keystead.primitives.secret import Secret, get_arena
with Secret.from_buffer(bytearray(b"x" * 100)) as secret:
    assert secret.view == b"x" * 100
print(get_arena().is_secret_memory, get_arena().is_locked)
"""


def test_without_memfd_secret_memory_is_locked() -> None:
    """Older kernels lack memfd_secret. The arena then reports that its memory is only locked."""
    done = subprocess.run([sys.executable, "-c", _LOCKED_MEMORY_PROGRAM], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["False", "True"]


_WITHHELD_PAGES_PROGRAM = """
import mmap, os
real = mmap.mmap
def withheld(descriptor, size, flags):
    if descriptor < 0:
        return real(descriptor, size, flags)
    file = create_memory_file("shrinking")
    os.ftruncate(file, size)
    mapping = real(file, size, flags)
    os.ftruncate(file, 0)
    return mapping
mmap.mmap = withheld
"""


def test_the_process_survives_if_the_kernel_cannot_supply_secret_pages() -> None:
    """The kernel withholds pages when other processes of the same user have reached the memory limit.

    The test imitates this with pages beyond the end of a file, which fail in the same way.
    """
    program = _LOCKED_MEMORY_PROGRAM.replace("arena._map_secret_memory = lambda size: None", _WITHHELD_PAGES_PROGRAM)
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["False", "True"]


_DROP_DURING_FORK_PROGRAM = """
import os
secrets = []
os.register_at_fork(after_in_child=secrets.clear)
from keystead.primitives.memory_files import create_memory_file
from keystead.primitives.secret import Secret
secrets.append(Secret.zeros(32))
if os.fork() == 0:
    os._exit(0)
print(os.waitstatus_to_exitcode(os.wait()[1]))
"""


def test_a_child_survives_dropping_a_secret_in_an_earlier_fork_hook() -> None:
    """The garbage collector can do that in the hook of ``threading``, when the parent's memory is already unmapped."""
    done = subprocess.run([sys.executable, "-c", _DROP_DURING_FORK_PROGRAM], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["0"]
