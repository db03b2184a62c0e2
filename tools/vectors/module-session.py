"""Generates the vectors of ``spec/module-session.md``: hellos, and sequences of frames with the outcome of the last.

An accept has no vectors, because HPKE encapsulations are random.
"""

import hashlib
from typing import Any

import msgspec

from keystead.core.protocols.module_session.frame import ConnectionIdentity, Direction, FrameSender
from keystead.core.protocols.module_session.handshake import MAX_CLOCK_SKEW_MS, HelloMessage, create_hello
from keystead.core.protocols.module_session.messages import Greeting
from keystead.identifiers import DomainId, ModuleId, OperatorId
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey

Vector = dict[str, Any]
_NOW = 1_790_000_000_000
_SESSION_KEY = bytes(range(32))


class _SeededRandomness:
    """Randomness derived from a name."""

    def __init__(self, seed: str) -> None:
        self._seed = seed.encode()

    def fill(self, buffer: bytearray | memoryview) -> None:
        buffer[:] = hashlib.shake_256(self._seed).digest(len(buffer))


def _derive_bytes(name: str, size: int = 16) -> bytes:
    return hashlib.shake_256(name.encode()).digest(size)


_KEY = OperatorKey.generate(_SeededRandomness("operator"), "front end")
_OPERATOR = OperatorId(_derive_bytes("operator id"))
_DOMAIN = DomainId(_derive_bytes("domain", 32))
_GREETING = Greeting(
    module=ModuleId(_derive_bytes("module")),
    incarnation=_derive_bytes("incarnation"),
    connection_nonce=_derive_bytes("connection nonce"),
    domain=_DOMAIN,
    version=3,
    token_hash=_derive_bytes("token hash", 32),
)
_ROUTE = ConnectionIdentity.from_greeting(_GREETING, _derive_bytes("client nonce"))


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    return [*_generate_hello_vectors(), *_generate_frame_vectors()]


def _generate_hello_vectors() -> list[Vector]:
    ephemeral = RecipientKey.generate(_SeededRandomness("ephemeral"))
    hello = create_hello(_KEY, _OPERATOR, _DOMAIN, _GREETING, ephemeral, _derive_bytes("hello nonce"), _NOW).hello
    fields = HelloMessage(
        operator=_OPERATOR,
        domain=_DOMAIN,
        module=_GREETING.module,
        incarnation=_GREETING.incarnation,
        connection_nonce=_GREETING.connection_nonce,
        ephemeral=ephemeral.public_key,
        nonce=_derive_bytes("hello nonce"),
        issued=_NOW,
    )
    changed = msgspec.structs.replace
    return [
        _make_hello_vector("ok", "ok", hello),
        _make_hello_vector("ok: as late as may be", "ok", hello, _NOW + MAX_CLOCK_SKEW_MS),
        _make_hello_vector("stale", "HelloRefused", hello, _NOW + MAX_CLOCK_SKEW_MS + 1),
        _make_hello_vector("from the future", "HelloRefused", hello, _NOW - MAX_CLOCK_SKEW_MS - 1),
        _make_hello_vector(
            "unknown operator", "UnknownOperator", _sign_hello(changed(fields, operator=OperatorId(bytes(16))))
        ),
        _make_hello_vector("other domain", "WrongDomain", _sign_hello(changed(fields, domain=DomainId(bytes(32))))),
        _make_hello_vector("other module", "WrongModule", _sign_hello(changed(fields, module=ModuleId(bytes(16))))),
        _make_hello_vector(
            "other incarnation", "WrongIncarnation", _sign_hello(changed(fields, incarnation=bytes(16)))
        ),
        _make_hello_vector(
            "other connection", "WrongConnection", _sign_hello(changed(fields, connection_nonce=bytes(16)))
        ),
        _make_hello_vector("flipped bit in the signature", "SignatureError", hello[:-1] + bytes((hello[-1] ^ 1,))),
        _make_hello_vector("other version", "FormatError", b"\x02" + hello[1:]),
        _make_hello_vector("trailing byte before the signature", "FormatError", hello[:-64] + b"\x00" + hello[-64:]),
        _make_hello_vector("empty", "FormatError", b""),
    ]


def _sign_hello(fields: HelloMessage) -> bytes:
    stated = b"\x01" + msgspec.msgpack.encode(fields)
    return stated + _KEY.sign_ed25519(DomainSeparationLabel.SESSION_HELLO, stated)


def _make_hello_vector(name: str, outcome: str, hello: bytes, now: int = _NOW) -> Vector:
    return {
        "name": f"hello: {name}",
        "outcome": outcome,
        "operator": _OPERATOR.hex(),
        "operator_key": _KEY.ed25519.hex(),
        "domain": _DOMAIN.hex(),
        "module": _GREETING.module.hex(),
        "incarnation": _GREETING.incarnation.hex(),
        "connection_nonce": _GREETING.connection_nonce.hex(),
        "hello": hello.hex(),
        "now": now,
    }


def _make_sender(route: ConnectionIdentity = _ROUTE, direction: Direction = Direction.REQUEST) -> FrameSender:
    return FrameSender(route.derive_cipher(_SESSION_KEY, direction), route.build_header(direction))


def _generate_frame_vectors() -> list[Vector]:
    sender = _make_sender()
    first, second, third = (sender.seal(content) for content in (b"first", b"second", b"third"))
    reflected = _make_sender(direction=Direction.RESPONSE).seal(b"response")
    elsewhere = {
        "WrongModule": ConnectionIdentity(
            module=ModuleId(bytes(16)), incarnation=_ROUTE.incarnation, connection=_ROUTE.connection
        ),
        "WrongIncarnation": ConnectionIdentity(
            module=_ROUTE.module, incarnation=bytes(16), connection=_ROUTE.connection
        ),
        "WrongConnection": ConnectionIdentity(
            module=_ROUTE.module, incarnation=_ROUTE.incarnation, connection=bytes(32)
        ),
    }
    return [
        _make_frame_vector("ok", "ok", [first], b"first"),
        _make_frame_vector("ok: in order", "ok", [first, second, third], b"third"),
        _make_frame_vector("ok: no content", "ok", [_make_sender().seal(b"")], b""),
        _make_frame_vector("replayed", "ReplayedFrame", [first, first]),
        _make_frame_vector("left out", "ReorderedFrame", [first, third]),
        _make_frame_vector("reflected", "ReflectedFrame", [reflected]),
        *(
            _make_frame_vector(f"made elsewhere: {error}", error, [_make_sender(route).seal(b"x")])
            for error, route in elsewhere.items()
        ),
        _make_frame_vector(
            "flipped bit in the content", "ForgedFrame", [first[:75] + bytes((first[75] ^ 1,)) + first[76:]]
        ),
        _make_frame_vector("truncated tag", "ForgedFrame", [first[:-1]]),
        _make_frame_vector("header alone", "ForgedFrame", [first[:75]]),
        _make_frame_vector("truncated header", "FormatError", [first[:74]]),
        _make_frame_vector("other version", "FormatError", [first[:1] + b"\x02" + first[2:]]),
        _make_frame_vector("no direction", "FormatError", [first[:2] + b"\x00" + first[3:]]),
        _make_frame_vector("empty", "FormatError", [b""]),
    ]


def _make_frame_vector(name: str, outcome: str, frames: list[bytes], content: bytes | None = None) -> Vector:
    return {
        "name": f"frame: {name}",
        "outcome": outcome,
        "session_key": _SESSION_KEY.hex(),
        "module": _ROUTE.module.hex(),
        "incarnation": _ROUTE.incarnation.hex(),
        "connection": _ROUTE.connection.hex(),
        "frames": [frame.hex() for frame in frames],
        "content": None if content is None else content.hex(),
    }
