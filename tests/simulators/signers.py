"""Clients that sign with a private key, as AWS Signature Version 4A does.

``tests/unit/services/authentication/test_authenticator_asymmetric_keys.py`` shows that AWS's own client signs
in the same way.
"""

from datetime import UTC, datetime

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX, KMS_TARGET_PREFIX
from keystead.core.protocols.sigv4.client_signature import CLIENT_SIGNATURE_CODEC, ClientSignature
from keystead.primitives.digest import sha256

SIGNED_HEADERS = ("host", "x-amz-date", "x-amz-region-set", "x-amz-target")


class Signer:
    """The owner of an asymmetric access key."""

    def __init__(self, number: int = 1) -> None:
        """Derive a deterministic key from ``number``."""
        self._private = ec.derive_private_key(number + 1, ec.SECP256R1())
        self.public = self._private.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        self.digest = sha256(self.public)

    def sign(self, action: str, body_digest: bytes, now: int, region: str, **changed: bytes) -> bytes:
        """Return a request's signature in the format used in proofs; ``changed`` overrides header values."""
        timestamp = datetime.fromtimestamp(now // 1000, UTC).strftime("%Y%m%dT%H%M%SZ")
        target = action if action.startswith(KEYSTEAD_TARGET_PREFIX) else f"{KMS_TARGET_PREFIX}{action}"
        sent = dict(
            zip(SIGNED_HEADERS, (b"localhost", timestamp.encode(), region.encode(), target.encode()), strict=True)
        )
        return self.sign_headers(sent | {name.replace("_", "-"): value for name, value in changed.items()}, body_digest)

    def sign_headers(self, headers: dict[str, bytes], body_digest: bytes, service: str = "kms") -> bytes:
        """Return the signature over these headers, which are sorted by name, in the format used in proofs."""
        names = ";".join(headers)
        lines = b"".join([b"%b:%b\n" % (name.encode(), value) for name, value in headers.items()])
        canonical = b"POST\n/\n\n%b\n%b\n%b" % (lines, names.encode(), body_digest.hex().encode())
        timestamp = headers["x-amz-date"].decode()
        scope = f"{timestamp[:8]}/{service}/aws4_request"
        text = f"AWS4-ECDSA-P256-SHA256\n{timestamp}\n{scope}\n{sha256(canonical).hex()}".encode()
        signature = self._private.sign(text, ec.ECDSA(SHA256(), deterministic_signing=True))
        return CLIENT_SIGNATURE_CODEC.encode(ClientSignature(self.public, signature, names, tuple(headers.values())))

    def make_authorization_header(self, access_key_id: str, headers: dict[str, bytes], body_digest: bytes) -> bytes:
        """Return the header with the signature over these headers."""
        signature = CLIENT_SIGNATURE_CODEC.decode(self.sign_headers(headers, body_digest))
        credential = f"{access_key_id}/{headers['x-amz-date'].decode()[:8]}/kms/aws4_request"
        signed = f"SignedHeaders={signature.names}, Signature={signature.signature.hex()}"
        return f"AWS4-ECDSA-P256-SHA256 Credential={credential}, {signed}".encode()
