"""Fixed RSA keys from files, because generating them is slow.

Use them as the key of a suspended key's owner, and wherever a test needs an RSA key but not a new one.
"""

from functools import cache
from pathlib import Path

from keystead.core.keys.metadata import Suspension
from keystead.primitives.private_keys import derive_public_key, validate_material
from keystead.primitives.secret import Buffer

SUSPENSION = Suspension(since=1_790_000_000_000, holder=bytes(32), lock=bytes(384), domain_key=bytes(16))
"""The suspension field in the metadata of a suspended key."""

_KEY_DIRECTORY = Path(__file__).parent / "rsa_keys"
_cached_check = cache(validate_material)


def check_once(spec: str, private: Buffer) -> None:
    """Validate a private key of this spec; skip keys that were validated before."""
    _cached_check(spec, bytes(private))


def load_fixed_private_key(owner: str = "alice", spec: str = "RSA_3072") -> bytes:
    """Return the owner's private key as PKCS #8 in DER."""
    return (_KEY_DIRECTORY / f"{owner}.{spec}.der").read_bytes()


def load_fixed_public_key(owner: str = "alice", spec: str = "RSA_3072") -> bytes:
    """Return the owner's public key as SubjectPublicKeyInfo in DER."""
    return derive_public_key(spec, load_fixed_private_key(owner, spec))
