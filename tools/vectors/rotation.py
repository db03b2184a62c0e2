"""Generates the vectors of ``spec/coordination.md``, section 3: rotation commands and the rotation status."""

import msgspec

from keystead.core.protocols.coordination import (
    REQUEST_CODEC,
    RESPONSE_CODEC,
    ROTATION_COMMAND_CODEC,
    DomainKeyUsageCounts,
    RotationAction,
    RotationCommand,
    RotationStatus,
    RotationStatusRequest,
    SignedRotationCommand,
)
from keystead.identifiers import DomainId, OperatorId

Vector = dict[str, str]
_DOMAIN = DomainId(bytes(range(32)))
_OLD, _NEW = bytes(16), bytes(range(16))
_ORDER = RotationCommand(1, _DOMAIN, 3, 2, RotationAction.THROTTLE, 500)
_STATUS = RotationStatus(
    domain=_DOMAIN,
    number=3,
    orders=2,
    stage="resealing",
    cause="age",
    begun=1_790_000_000_000,
    paused=False,
    limit=500,
    done=12_000,
    left=88_000,
    left_behind=3,
    rate=498,
    old=(_OLD,),
    new=_NEW,
    obstacles=("no backup is newer than the last key that was sealed anew",),
    trouble="",
    counts=(DomainKeyUsageCounts(_OLD, 70_000, 2), DomainKeyUsageCounts(_NEW, 31, 0)),
    obstacle_codes=("drop-needs-backup",),
)


def generate() -> list[Vector]:
    """Return a vector for each message and each invalid case."""
    written = ROTATION_COMMAND_CODEC.encode(_ORDER)
    request = REQUEST_CODEC.encode(SignedRotationCommand(written, OperatorId(bytes(16)), b"signature"))
    status = RESPONSE_CODEC.encode(_STATUS)
    return [
        _make_vector("ok: order", "signature", "ok", written),
        _make_vector("ok: order rotation", "coordinator", "ok", request),
        _make_vector("ok: read rotation", "coordinator", "ok", REQUEST_CODEC.encode(RotationStatusRequest())),
        _make_vector("ok: rotation status", "operator", "ok", status),
        _make_vector("order: empty", "signature", "FormatError", b""),
        _make_vector("order: truncated by one byte", "signature", "FormatError", written[:-1]),
        _make_vector("order: trailing byte", "signature", "FormatError", written + b"\x00"),
        _make_vector("order: another format", "signature", "FormatError", b"\x96\x02" + written[2:]),
        _make_vector("order: unknown action", "signature", "FormatError", _encode_command(9)),
        _make_vector("order: domain of another size", "signature", "FormatError", _encode_command(1, b"short")),
        _make_vector(
            "order: limit in a longer form", "signature", "FormatError", written[:-3] + b"\xce\x00\x00\x01\xf4"
        ),
        _make_vector(
            "operator of another size", "coordinator", "FormatError", msgspec.msgpack.encode([4, b"", b"x", b""])
        ),
        _make_vector("status truncated by one byte", "operator", "FormatError", status[:-1]),
    ]


def _encode_command(action: int, domain: bytes = _DOMAIN) -> bytes:
    return msgspec.msgpack.encode([1, domain, 3, 2, action, 0])


def _make_vector(name: str, to: str, outcome: str, message: bytes) -> Vector:
    return {"name": name, "to": to, "message": message.hex(), "outcome": outcome}
