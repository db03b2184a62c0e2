"""Generates the vectors of ``spec/module-files.md``, section 1, for files with a passphrase."""

from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import seal, stretch_passphrase
from tools.sealed_vectors import Vector, derive_bytes, flip_bit, overwrite_bytes

_PASSPHRASE = "six words that dice have chosen, \N{LATIN SMALL LETTER U WITH DIAERESIS} too".encode()


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    generation, secret = 1, derive_bytes("passphrase slot secret", 32)
    header = b"\x01" + generation.to_bytes(8, "big") + derive_bytes("passphrase slot salt", 16)
    nonce = derive_bytes("passphrase slot nonce", 16)
    with stretch_passphrase(_PASSPHRASE, header[-16:]) as key:
        file = header + nonce + seal(key.view, DomainSeparationLabel.PASSPHRASE_SLOT, nonce, secret, header)

    def wrong(name: str, content: bytes, passphrase: bytes = _PASSPHRASE) -> Vector:
        return {"name": name, "outcome": "refused", "passphrase": passphrase.hex(), "file": content.hex()}

    right = wrong("ok", file) | {"outcome": "ok", "generation": generation, "secret": secret.hex()}
    return [
        right,
        wrong("another passphrase", file, _PASSPHRASE + b"\n"),
        wrong("truncated by one byte", file[:-1]),
        wrong("trailing byte", file + b"\x00"),
        wrong("next format", overwrite_bytes(file, 0, b"\x02")),
        wrong("flipped bit in the generation", flip_bit(file, 8)),
        wrong("flipped bit in the salt", flip_bit(file, 9)),
        wrong("flipped bit in the nonce", flip_bit(file, 25)),
        wrong("flipped bit in the ciphertext", flip_bit(file, 41)),
    ]
