"""Derives the keys of AWS Signature Version 4A from secret access keys (``spec/signed-requests.md``, section 1).

Only commands on the key owner's machine use this file. The service has only the public keys.
"""

from typing import Final

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.kbkdf import KBKDFHMAC, CounterLocation, Mode
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from keystead.errors import FormatError

_SIGV4A_KDF_LABEL: Final = b"AWS4-ECDSA-P256-SHA256"
_MAX_DERIVATION_ATTEMPTS: Final = 254
_P256_ORDER: Final = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


def derive_public_key(access_key_id: str, secret_access_key: bytes) -> bytes:
    """Derive the public key of an access key, as SubjectPublicKeyInfo in DER."""
    for number in range(1, _MAX_DERIVATION_ATTEMPTS + 1):
        derivation = KBKDFHMAC(
            algorithm=SHA256(),
            mode=Mode.CounterMode,
            length=32,
            rlen=4,
            llen=4,
            location=CounterLocation.BeforeFixed,
            label=_SIGV4A_KDF_LABEL,
            context=access_key_id.encode("ascii") + bytes((number,)),
            fixed=None,
        )
        candidate = int.from_bytes(derivation.derive(b"AWS4A" + secret_access_key), "big")
        if candidate <= _P256_ORDER - 2:
            public = ec.derive_private_key(candidate + 1, ec.SECP256R1()).public_key()
            return public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    raise FormatError("cannot derive a key from this secret access key")
