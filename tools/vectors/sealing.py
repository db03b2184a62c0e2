"""Generates the vectors of ``spec/sealing.md``."""

import hashlib

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import COMMITMENT_BYTES, OVERHEAD_BYTES, derive_key_material, seal

_LABEL = DomainSeparationLabel.KEY_HEAD
_SALAMANDER = "two keys: the tag fits another key than the commitment"


def generate() -> list[dict[str, str]]:
    """Return a vector for each valid or invalid case."""
    key, other_key, nonce = _derive_bytes("key", 32), _derive_bytes("other key", 32), _derive_bytes("nonce", 16)
    plaintext, aad = b"sixty-four bytes of a plaintext, neither more of them nor fewer.", b"what it is bound to"
    sealed = seal(key, _LABEL, nonce, plaintext, aad)
    ciphertext, tag, commitment = len(plaintext) // 2, len(plaintext) + 3, len(sealed) - COMMITMENT_BYTES // 2

    def vector(name: str, outcome: str, **changed: bytes | DomainSeparationLabel) -> dict[str, str]:
        fields = {"key": key, "label": _LABEL, "nonce": nonce, "aad": aad, "sealed": sealed} | changed
        content = {"plaintext": plaintext.hex()} if outcome == "ok" else {}
        return {"name": name, "outcome": outcome} | {field: value.hex() for field, value in fields.items()} | content

    short, long = nonce[:-1], nonce + b"\x00"
    empty = vector("ok: nothing sealed, bound to nothing", "ok", aad=b"", sealed=seal(key, _LABEL, nonce, b"", b""))
    return [
        vector("ok", "ok"),
        empty | {"plaintext": ""},
        vector("empty", "refused", sealed=b""),
        vector("truncated by one byte", "refused", sealed=sealed[:-1]),
        vector("truncated to less than tag and commitment", "refused", sealed=sealed[: OVERHEAD_BYTES - 1]),
        vector("trailing byte", "refused", sealed=sealed + b"\x00"),
        vector("nonce of 15 bytes", "refused", nonce=short, sealed=seal(key, _LABEL, short, plaintext, aad)),
        vector("nonce of 17 bytes", "refused", nonce=long, sealed=seal(key, _LABEL, long, plaintext, aad)),
        vector("other key", "refused", key=other_key),
        vector("other label", "refused", label=DomainSeparationLabel.KEY_TOKEN),
        vector("other associated data", "refused", aad=aad + b"."),
        vector("no associated data", "refused", aad=b""),
        vector("flipped bit in the nonce", "refused", nonce=_flip_bit(nonce, 0)),
        vector("flipped bit in the ciphertext", "refused", sealed=_flip_bit(sealed, ciphertext)),
        vector("flipped bit in the tag", "refused", sealed=_flip_bit(sealed, tag)),
        vector("flipped bit in the commitment", "refused", sealed=_flip_bit(sealed, commitment)),
        vector(_SALAMANDER, "refused", sealed=_encrypt(other_key, nonce, plaintext, aad) + sealed[-COMMITMENT_BYTES:]),
        vector(
            "two keys: opened with the key that the tag fits",
            "refused",
            key=other_key,
            sealed=_encrypt(other_key, nonce, plaintext, aad) + sealed[-COMMITMENT_BYTES:],
        ),
    ]


def _derive_bytes(name: str, size: int) -> bytes:
    return hashlib.shake_256(b"keystead vectors sealing " + name.encode()).digest(size)


def _flip_bit(value: bytes, position: int) -> bytes:
    return value[:position] + bytes((value[position] ^ 1,)) + value[position + 1 :]


def _encrypt(key: bytes, nonce: bytes, plaintext: bytes, aad: bytes) -> bytes:
    """Return a valid ciphertext and tag under the key derived from this one."""
    derived = bytearray(64)
    derive_key_material(key, _LABEL, nonce, derived)
    return AESGCM(bytes(derived[:32])).encrypt(bytes(12), plaintext, aad)
