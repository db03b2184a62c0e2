"""Generates the vectors of ``spec/links.md``."""

import msgspec

from keystead.core.protocols import links
from keystead.identifiers import DomainId

Vector = dict[str, str]
_HASH = bytes(range(32))
_MEMBER = bytes(range(16))
_HOST = links.HostAddress("host-b.example:7601", ("module-1",))


def generate() -> list[Vector]:
    """Return a vector for each message and each invalid case."""
    forward, newest = (
        links.OPENING_MESSAGE_CODEC.encode(links.ForwardConnectionRequest("module-1")),
        links.MESSAGE_CODEC.encode(links.LatestDomainVersionNotice(7, _HASH)),
    )
    return [
        _make_vector("ok: forward", "link", "ok", forward),
        _make_vector(
            "ok: longest name",
            "link",
            "ok",
            links.OPENING_MESSAGE_CODEC.encode(links.ForwardConnectionRequest("a" * 64)),
        ),
        _make_vector(
            "ok: exchange documents",
            "link",
            "ok",
            links.OPENING_MESSAGE_CODEC.encode(links.StartDomainSyncRequest(DomainId(_HASH))),
        ),
        _make_vector("ok: newest version", "exchange", "ok", newest),
        _make_vector(
            "ok: fetch", "exchange", "ok", links.MESSAGE_CODEC.encode(links.DomainVersionRequest(8, (_MEMBER,)))
        ),
        _make_vector(
            "ok: documents",
            "exchange",
            "ok",
            links.MESSAGE_CODEC.encode(links.DomainVersionResponse(8, b"token", (b"promise",))),
        ),
        _make_vector(
            "ok: hosts", "exchange", "ok", links.MESSAGE_CODEC.encode(links.HostList(_HOST, (("host-b", _HOST),)))
        ),
        _make_vector("empty", "link", "FormatError", b""),
        _make_vector("truncated by one byte", "link", "FormatError", forward[:-1]),
        _make_vector("trailing byte", "link", "FormatError", forward + b"\x00"),
        _make_vector("longer form of a length", "link", "FormatError", forward.replace(b"\xa8", b"\xd9\x08")),
        _make_vector("unknown kind", "link", "FormatError", msgspec.msgpack.encode([3])),
        _make_vector("extra element", "link", "FormatError", msgspec.msgpack.encode([1, "module-1", 0])),
        *(
            _make_vector(f"service named {name!r}", "link", "FormatError", msgspec.msgpack.encode([1, name]))
            for name in ("", "a" * 65, "Module-1", "../module-1", "module-1\n", "-1")
        ),
        _make_vector("domain of another size", "link", "FormatError", msgspec.msgpack.encode([2, _HASH[1:]])),
        _make_vector("an opening", "exchange", "FormatError", forward),
        _make_vector("hash of another size", "exchange", "FormatError", msgspec.msgpack.encode([1, 7, _HASH[1:]])),
        *(
            _make_vector(
                f"host at {address!r}", "exchange", "FormatError", msgspec.msgpack.encode([4, [address, []], []])
            )
            for address in (
                "b.example",
                "b.example:0",
                "b.example:65536",
                "b .example:7601",
                ":7601",
                "b\0:7601",
                "b\x7f:7601",
            )
        ),
        _make_vector(
            "security module with a long name",
            "exchange",
            "FormatError",
            msgspec.msgpack.encode([4, ["b.example:7601", ["a" * 17]], []]),
        ),
        _make_vector("negative version", "exchange", "FormatError", msgspec.msgpack.encode([1, -1, _HASH])),
    ]


def _make_vector(name: str, to: str, outcome: str, message: bytes) -> Vector:
    return {"name": name, "to": to, "message": message.hex(), "outcome": outcome}
