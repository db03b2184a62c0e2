"""The entry point of the process that opens the keys of a backup. It can use nothing but its standard streams.

Its input is a ``ProofInput`` and then batches of key records, each as MessagePack after a length of 8 bytes.
It answers each batch in the same form with the material IDs that it has found, and ends with a ``ProofOutput``.
"""

import resource
from collections.abc import Iterator
from typing import IO, Final

import msgspec

from keystead.core.keys.record import KeyRecord
from keystead.host.system import HostClock
from keystead.primitives import process_hardening, seccomp, self_test
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.backup_proof import MaterialIdSink, ProofInput, open_keys

COMMAND: Final = "open-backup-keys"
_LENGTH_BYTES: Final = 8


def encode_frame(content: object) -> bytes:
    """Return one part of this process's input or output."""
    encoded = msgspec.msgpack.encode(content)
    return len(encoded).to_bytes(_LENGTH_BYTES) + encoded


def run() -> int:
    """Open the keys on standard input, and write a ``ProofOutput`` to standard output."""
    self_test.run_self_tests()
    randomness = SystemRandomness()
    with open(0, "rb", closefd=False) as source, open(1, "wb", closefd=False) as sink:
        confine_process()
        frames = read_frames(source)
        given = msgspec.msgpack.decode(next(frames), type=ProofInput)
        ids: MaterialIdSink = {}
        output = open_keys(given, _exchange_batches(frames, ids, sink), randomness, HostClock().now(), ids)
        sink.write(encode_frame(output))
    return 0


def _exchange_batches(frames: Iterator[bytes], ids: MaterialIdSink, sink: IO[bytes]) -> Iterator[tuple[str, KeyRecord]]:
    for frame in frames:
        yield from msgspec.msgpack.decode(frame, type=list[tuple[str, KeyRecord]])
        sink.write(encode_frame(list(ids.items())))
        sink.flush()
        ids.clear()


def confine_process() -> None:
    """Apply the protections of a security module, and forbid new files and sockets as well."""
    process_hardening.harden_process(strict=False)
    # The system call filter then stops even root from raising this limit.
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))
    seccomp.install_filter()


def read_frames(source: IO[bytes]) -> Iterator[bytes]:
    """Yield the content of each frame."""
    while length := source.read(_LENGTH_BYTES):
        yield source.read(int.from_bytes(length))
