"""Generates the vectors of ``spec/module-files.md``, sections 1 and 2, for root slots of the kind ``file``."""

import msgspec

from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import seal
from tools.sealed_vectors import Vector, derive_bytes, flip_bit, overwrite_bytes

_GENERATION = 3
_SLOT, _OTHER_SLOT, _FILE = "root-slot-1", "root-slot-0", "module.sealed"
_SECRET = derive_bytes("module file root secret", 32)
_SIGNING = derive_bytes("module file signing", 64)
_SEALING = derive_bytes("module file sealing", 96)
_OFFERED = derive_bytes("module file offered", 96)
_POSITION = msgspec.msgpack.encode([b"genesis", None, b"", b"", [], [], 1, b"", b"", b"", [], [], b"offer"])


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    slot, file = _make_slot(_GENERATION), _seal_file(_SIGNING + _SEALING + _OFFERED + _POSITION)
    blank = _seal_file(_SIGNING + _SEALING + bytes(96))
    good = _make_valid_vector(slot, file) | {"offered": _OFFERED.hex(), "position": _POSITION.hex()}
    return [
        good | {"name": "ok"},
        _make_valid_vector(slot, blank) | {"name": "ok: blank", "offered": "", "position": ""},
        _add_other_slot("ok: the next generation was prepared and not used", good, _make_slot(_GENERATION + 1)),
        _add_other_slot("ok: the generation before was not destroyed", good, _make_slot(_GENERATION - 1)),
        _add_other_slot("ok: the generation before was overwritten and not removed", good, bytes(40)),
        _make_invalid_vector("no root slot", {_FILE: file}),
        _make_invalid_vector(
            "root slot of another generation", {_OTHER_SLOT: _make_slot(_GENERATION + 1), _FILE: file}
        ),
        _make_invalid_vector("root slot truncated by one byte", {_SLOT: slot[:-1], _FILE: file}),
        _make_invalid_vector("root slot with a trailing byte", {_SLOT: slot + b"\x00", _FILE: file}),
        _make_invalid_vector("flipped bit in the generation of the root slot", {_SLOT: flip_bit(slot, 7), _FILE: file}),
        _make_invalid_vector("flipped bit in the secret", {_SLOT: flip_bit(slot, 8), _FILE: file}),
        _make_invalid_vector("empty", {_SLOT: slot, _FILE: b""}),
        _make_invalid_vector("zeros", {_SLOT: slot, _FILE: bytes(len(file))}),
        _make_invalid_vector("truncated by one byte", {_SLOT: slot, _FILE: file[:-1]}),
        _make_invalid_vector("trailing byte", {_SLOT: slot, _FILE: file + b"\x00"}),
        _make_invalid_vector("next format", {_SLOT: slot, _FILE: overwrite_bytes(file, 0, b"\x02")}),
        _make_invalid_vector("flipped bit in the generation", {_SLOT: slot, _FILE: flip_bit(file, 8)}),
        _make_invalid_vector("flipped bit in the nonce", {_SLOT: slot, _FILE: flip_bit(file, 9)}),
        _make_invalid_vector("flipped bit in the ciphertext", {_SLOT: slot, _FILE: flip_bit(file, 25)}),
        _make_invalid_vector("flipped bit in the commitment", {_SLOT: slot, _FILE: flip_bit(file, -1)}),
        _make_invalid_vector(
            "position of another version", {_SLOT: slot, _FILE: _seal_file(_SIGNING + _SEALING + _OFFERED + b"\x90")}
        ),
    ]


def _make_slot(generation: int) -> bytes:
    return generation.to_bytes(8, "big") + (
        _SECRET if generation == _GENERATION else derive_bytes(f"root {generation}", 32)
    )


def _seal_file(content: bytes) -> bytes:
    header, nonce = b"\x01" + _GENERATION.to_bytes(8, "big"), derive_bytes("module file nonce", 16)
    return header + nonce + seal(_SECRET, DomainSeparationLabel.ROOT_SLOT, nonce, content, header)


def _make_valid_vector(slot: bytes, file: bytes) -> Vector:
    files = {_SLOT: slot.hex(), _FILE: file.hex()}
    return {"name": "", "outcome": "ok", "files": files, "signing": _SIGNING.hex(), "sealing": _SEALING.hex()}


def _add_other_slot(name: str, good: Vector, other_slot: bytes) -> Vector:
    return good | {"name": name, "files": good["files"] | {_OTHER_SLOT: other_slot.hex()}}


def _make_invalid_vector(name: str, files: dict[str, bytes]) -> Vector:
    return {"name": name, "outcome": "refused", "files": {file: content.hex() for file, content in files.items()}}
