"""POSIX access control lists without setfacl."""

import struct


def encode_access_list(user: int) -> bytes:
    """Return Linux's encoding of a list that lets the owner, this user and the group read and write."""
    entries = ((0x01, 6, -1), (0x02, 6, user), (0x04, 6, -1), (0x10, 6, -1), (0x20, 0, -1))
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
