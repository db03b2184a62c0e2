"""Marks the secrets of real security modules. Python loads this file if PYTHONPATH names its directory.

In the process of a security module, random bytes for a secret begin with a mark for their purpose. The file named by
KEYSTEAD_MARKED gets a line for each. The product does not know about this.
"""

import os
import sys
from types import FrameType

MASK = 0x5A
MASKED_MARKS = {
    "root": "112f2e6bf03c7d5b2a363b342e",
    "key": "112f2e6bf13c7e5b2a363b342e",
    "session": "112f2e6bf23c795b2a363b342e",
    "released": "112f2e6bf33c785b2a363b342e",
}
"""The marks in hexadecimal, each byte XOR ``MASK``, because loading this file must not put a mark in memory."""
PURPOSES = {
    "save_under_new_root_secret": "root",
    "replace_sealing_key": "root",
    "issue_token": "key",
    "generate_encrypted_key_material": "key",
    "open_state_store": "key",
    "create_session": "session",
    "generate_random": "released",
}
"""The purpose of a secret, by the function that generates it."""


def get_mark(name: str) -> bytes:
    """Return the mark for a purpose."""
    return bytes(byte ^ MASK for byte in bytes.fromhex(MASKED_MARKS[name]))


def find_purpose(frame: FrameType | None) -> str | None:
    """Return the purpose of random bytes, from the innermost known caller."""
    while frame is not None:
        known = PURPOSES.get(frame.f_code.co_name)
        if known is not None and "security_module" in frame.f_code.co_filename:
            return known
        frame = frame.f_back
    return None


def install_marks() -> None:
    """Mark secrets from now on."""
    from keystead.primitives.randomness import SystemRandomness  # noqa: PLC0415 -- only in the modules' processes

    fill = SystemRandomness.fill
    marks = {name: get_mark(name) for name in MASKED_MARKS}

    def fill_with_mark(self: SystemRandomness, buffer: bytearray | memoryview) -> None:
        fill(self, buffer)
        found = find_purpose(sys._getframe(1))  # noqa: SLF001 -- the caller determines the mark
        if found is not None and len(buffer) >= 32:
            buffer[: len(marks[found])] = marks[found]
            with open(os.environ["KEYSTEAD_MARKED"], "a") as record:  # noqa: PTH123 -- avoids importing pathlib at startup
                record.write(f"{found}\n")

    SystemRandomness.fill = fill_with_mark  # type: ignore[method-assign]


if "serve module" in " ".join(sys.orig_argv):
    install_marks()
