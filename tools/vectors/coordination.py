"""Generates the vectors of ``spec/coordination.md``."""

import msgspec

from keystead.core.protocols.coordination import (
    REQUEST_CODEC,
    RESPONSE_CODEC,
    AbandonDomainTokenRequest,
    AcceptedResponse,
    DomainStatus,
    DomainStatusRequest,
    ErrorResponse,
    InstallDomainTokenRequest,
    InstalledDomainVersion,
    ModuleStatus,
    WaitForDomainVersionRequest,
)
from keystead.errors import QuorumNotMet
from keystead.identifiers import DomainId, ModuleId, OperatorId

Vector = dict[str, str]
_HASH = bytes(range(32))
_INSTALL = InstallDomainTokenRequest(b"token", OperatorId(bytes(range(16))), b"signature")
_MODULE = ModuleStatus(ModuleId(bytes(16)), "module-1", reachable=True, incarnation=bytes(16), version=3)
_UNREACHABLE_MODULE = ModuleStatus(
    ModuleId(bytes(16)), "module-2", reachable=False, trouble="the module was never reached"
)
_STATUS = DomainStatus(DomainId(_HASH), 3, _HASH, 4, "accepted", (_MODULE, _UNREACHABLE_MODULE), 1_700_000_000_000)


def generate() -> list[Vector]:
    """Return a vector for each message and each invalid case."""
    install, status = REQUEST_CODEC.encode(_INSTALL), RESPONSE_CODEC.encode(_STATUS)
    return [
        _make_vector("ok: install", "coordinator", "ok", install),
        _make_vector(
            "ok: await installation", "coordinator", "ok", REQUEST_CODEC.encode(WaitForDomainVersionRequest(4))
        ),
        _make_vector("ok: read status", "coordinator", "ok", REQUEST_CODEC.encode(DomainStatusRequest())),
        _make_vector(
            "ok: abandon an installation",
            "coordinator",
            "ok",
            REQUEST_CODEC.encode(AbandonDomainTokenRequest(b"approved")),
        ),
        _make_vector("ok: accepted", "operator", "ok", RESPONSE_CODEC.encode(AcceptedResponse(4))),
        _make_vector("ok: installed", "operator", "ok", RESPONSE_CODEC.encode(InstalledDomainVersion(4, _HASH))),
        _make_vector(
            "ok: denied",
            "operator",
            "ok",
            RESPONSE_CODEC.encode(ErrorResponse(QuorumNotMet.number, "one signature is missing")),
        ),
        _make_vector("ok: status", "operator", "ok", status),
        _make_vector("empty", "coordinator", "FormatError", b""),
        _make_vector("truncated by one byte", "coordinator", "FormatError", install[:-1]),
        _make_vector("trailing byte", "coordinator", "FormatError", install + b"\x00"),
        _make_vector("one element more", "coordinator", "FormatError", msgspec.msgpack.encode([2, 4, None])),
        _make_vector("a version in a longer form", "coordinator", "FormatError", b"\x92\x02\xcd\x00\x04"),
        _make_vector("a negative version", "coordinator", "FormatError", msgspec.msgpack.encode([2, -1])),
        _make_vector("unknown kind", "coordinator", "FormatError", msgspec.msgpack.encode([9])),
        _make_vector("an answer", "coordinator", "FormatError", status),
        _make_vector(
            "submitter of another size", "coordinator", "FormatError", msgspec.msgpack.encode([1, b"", b"x", b""])
        ),
        _make_vector("token hash of another size", "operator", "FormatError", msgspec.msgpack.encode([2, 4, b"short"])),
        _make_vector(
            "a status without its modules", "operator", "FormatError", msgspec.msgpack.encode([4, _HASH, 3, _HASH])
        ),
    ]


def _make_vector(name: str, to: str, outcome: str, message: bytes) -> Vector:
    return {"name": name, "to": to, "message": message.hex(), "outcome": outcome}
