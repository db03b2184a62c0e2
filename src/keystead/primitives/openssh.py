"""Operators' keys and signatures in OpenSSH's formats (SSHSIG).

Private key files, public key lines and signatures (PROTOCOL.sshsig) are compatible with ``ssh-keygen``. The key types
are ``ssh-ed25519`` (RFC 8709) and, for verification only, ``sk-ssh-ed25519@openssh.com`` of FIDO security keys
(PROTOCOL.u2f), which must have been touched. Only canonical encodings are accepted.

Signatures are part of hashed documents, so nobody but the signer must be able to change any of their bytes.
Verification therefore covers the hash algorithm and the reserved field, which are both signed. ``ssh-keygen`` ignores
the latter and would accept any value.
"""

import base64
import binascii
import hashlib
import struct
from typing import Final, Literal, NamedTuple

import msgspec
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_ssh_private_key

from keystead.errors import FormatError, SignatureError
from keystead.primitives.digest import Mac
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import derive_key_material
from keystead.primitives.secret import RandomSource, Secret

KeyType = Literal["ssh-ed25519", "sk-ssh-ed25519@openssh.com"]
ED25519_KEY_TYPE: Final[KeyType] = "ssh-ed25519"
FIDO_KEY_TYPE: Final[KeyType] = "sk-ssh-ed25519@openssh.com"
_MAGIC: Final = b"SSHSIG"
_SSHSIG_VERSION: Final = 1
_SHA512: Final = b"sha512"
_HASHES: Final = {b"sha256": hashlib.sha256, _SHA512: hashlib.sha512}
_ED25519_KEY_BYTES: Final = 32
_ED25519_SIGNATURE_BYTES: Final = 64
_FIDO_TRAILER_BYTES: Final = 5
_USER_PRESENT_FLAG: Final = 0x01
_ARMOR_BEGIN: Final = "-----BEGIN SSH SIGNATURE-----"
_ARMOR_END: Final = "-----END SSH SIGNATURE-----"
_ARMOR_WIDTH: Final = 70


def encode_ssh_string(content: bytes) -> bytes:
    """Encode bytes as a length-prefixed ``string`` (RFC 4251, section 5)."""
    return struct.pack(">I", len(content)) + content


class SshReader:
    """Parses the encodings of RFC 4251, section 5; raises FormatError."""

    def __init__(self, encoded: bytes) -> None:
        """Start at the first byte."""
        self._encoded = encoded
        self._position = 0

    def read_bytes(self, size: int) -> bytes:
        """Return the next ``size`` bytes."""
        taken = self._encoded[self._position : self._position + size]
        if len(taken) != size:
            raise FormatError("the SSH encoding is truncated")
        self._position += size
        return taken

    def read_string(self) -> bytes:
        """Return the next string."""
        return self.read_bytes(int.from_bytes(self.read_bytes(4), "big"))

    def read_text(self) -> str:
        """Return the next string as UTF-8."""
        try:
            return self.read_string().decode()
        except UnicodeDecodeError:
            raise FormatError("the SSH encoding holds text that is not UTF-8") from None

    def read_remaining(self) -> bytes:
        """Return the remaining bytes."""
        return self.read_bytes(len(self._encoded) - self._position)

    def expect_end(self) -> None:
        """Raise FormatError unless all bytes have been read."""
        if self._position != len(self._encoded):
            raise FormatError("bytes follow the end of the SSH encoding")


def decode_base64(text: str) -> bytes:
    """Decode strict base64 (RFC 4648, section 4); raises FormatError."""
    try:
        return base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:
        raise FormatError("the SSH key or signature is not valid base64") from None


class OperatorPublicKey(msgspec.Struct, frozen=True, kw_only=True):
    """An operator's public key."""

    kind: KeyType
    ed25519: bytes
    """The raw public key, 32 bytes."""
    application: str = ""
    """The application of a FIDO key, such as ``ssh:``; empty for other keys."""

    def to_wire(self) -> bytes:
        """Return the binary encoding, which a public key line contains in base64."""
        key = encode_ssh_string(self.kind.encode()) + encode_ssh_string(self.ed25519)
        return key + encode_ssh_string(self.application.encode()) if self.kind == FIDO_KEY_TYPE else key

    def to_line(self, comment: str = "") -> str:
        """Return the line of a ``.pub`` or ``authorized_keys`` file, without a line feed."""
        return f"{self.kind} {base64.b64encode(self.to_wire()).decode()} {comment}".rstrip()

    @classmethod
    def from_wire(cls, wire: bytes) -> OperatorPublicKey:
        """Decode a public key from the SSH wire format; raises FormatError."""
        reader = SshReader(wire)
        kind = reader.read_string()
        ed25519 = reader.read_string()
        if len(ed25519) != _ED25519_KEY_BYTES:
            raise FormatError("not an Ed25519 public key")
        if kind == ED25519_KEY_TYPE.encode():
            reader.expect_end()
            return cls(kind=ED25519_KEY_TYPE, ed25519=ed25519)
        if kind == FIDO_KEY_TYPE.encode():
            application = reader.read_text()
            reader.expect_end()
            return cls(kind=FIDO_KEY_TYPE, ed25519=ed25519, application=application)
        raise FormatError("not a supported type of operator key (ssh-ed25519, sk-ssh-ed25519@openssh.com)")

    @classmethod
    def from_line(cls, line: str) -> OperatorPublicKey:
        """Return the public key of a ``.pub`` line; raises FormatError."""
        fields = line.split(maxsplit=2)  # at any whitespace: text copied from a web page may have other spaces
        if len(fields) < 2:  # noqa: PLR2004  # kind and key; a comment may follow
            raise FormatError("not an OpenSSH public key line")
        public = cls.from_wire(decode_base64(fields[1]))
        if public.kind != fields[0]:
            raise FormatError("the type in the public key line does not match its key")
        return public


class OperatorKey:
    """An operator's private key from a file. It stays in memory as long as the object."""

    __slots__ = ("_key", "comment", "public_key")

    public_key: OperatorPublicKey

    def __init__(self, key: Ed25519PrivateKey, comment: str) -> None:
        """Use ``generate`` or ``load``."""
        self._key = key
        self.comment = comment
        self.public_key = OperatorPublicKey(kind=ED25519_KEY_TYPE, ed25519=key.public_key().public_bytes_raw())

    def __repr__(self) -> str:
        return f"<OperatorKey {self.comment!r}>"

    @classmethod
    def generate(cls, randomness: RandomSource, comment: str) -> OperatorKey:
        """Generate a key and run a pairwise consistency test; raises SignatureError if the test fails."""
        with Secret.random(_ED25519_KEY_BYTES, randomness) as seed:
            key = cls(Ed25519PrivateKey.from_private_bytes(seed.view), comment)
        _verify_ed25519(key.ed25519, b"", key._key.sign(b""))
        return key

    @classmethod
    def load(cls, pem: bytes, comment: str = "") -> OperatorKey:
        """Load the key from an unencrypted OpenSSH private key file; raises FormatError."""
        try:
            key = load_ssh_private_key(pem, password=None)
        except ValueError, TypeError, UnsupportedAlgorithm:
            raise FormatError("not an OpenSSH private key file without a passphrase") from None
        if not isinstance(key, Ed25519PrivateKey):
            raise FormatError("not an Ed25519 key")
        return cls(key, comment)

    def dump(self) -> bytes:
        """Return an OpenSSH private key file without a passphrase. Store it with mode 0600."""
        return self._key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())

    @property
    def private_key(self) -> Ed25519PrivateKey:
        """The Ed25519 private key. Only code in the ``primitives`` package may use it."""
        return self._key

    @property
    def ed25519(self) -> bytes:
        """The raw public key, 32 bytes."""
        return self.public_key.ed25519

    @property
    def openssh_public_key(self) -> str:
        """The line of the ``.pub`` file, without a line feed."""
        return self.public_key.to_line(self.comment)

    def sign(self, namespace: str, message: bytes) -> bytes:
        """Return an SSHSIG signature without armor. The namespace, which must not be empty, names its purpose."""
        wire = encode_ssh_string(self.public_key.kind.encode()) + encode_ssh_string(
            self._key.sign(build_signed_data(namespace, message))
        )
        return encode_sshsig(self.public_key, namespace, wire)

    def derive_mac(self, label: DomainSeparationLabel) -> Mac:
        """Return an HMAC object whose key is derived from this private key and ``label``."""
        with Secret.zeros(_ED25519_KEY_BYTES) as key:
            derive_key_material(self._key.private_bytes_raw(), label, b"", key.view)
            return Mac(key.view)

    def sign_ed25519(self, label: DomainSeparationLabel, message: bytes) -> bytes:
        """Return the raw 64-byte Ed25519 signature of ``label || 0x00 || message``."""
        return self._key.sign(label.value + b"\x00" + message)


class _SshSignature(NamedTuple):
    """The parts of an SSHSIG signature."""

    signer: bytes
    """The signer's public key in wire format."""
    reserved: bytes
    algorithm: bytes
    """Name of the hash algorithm."""
    wire: bytes
    """The bytes after the name of the signature algorithm."""


def verify_sshsig(public: OperatorPublicKey, namespace: str, message: bytes, signature: bytes) -> None:
    """Raise SignatureError unless this key made the SSHSIG signature over this namespace and message."""
    try:
        parsed = _parse_signature(namespace, signature)
    except FormatError as error:
        raise SignatureError(str(error)) from None
    if parsed.signer != public.to_wire():
        raise SignatureError("the signature was made with another key")
    signed, wire = build_signed_data(namespace, message, parsed.algorithm, parsed.reserved), parsed.wire
    if public.kind == FIDO_KEY_TYPE:
        signed, wire = _rebuild_fido_message(public, signed, wire)
    _verify_ed25519(public.ed25519, signed, wire)


def armor(signature: bytes) -> str:
    """Encode an SSH signature as the ASCII-armored text of a ``.sig`` file."""
    text = base64.b64encode(signature).decode()
    lines = [text[start : start + _ARMOR_WIDTH] for start in range(0, len(text), _ARMOR_WIDTH)]
    return "\n".join((_ARMOR_BEGIN, *lines, _ARMOR_END, ""))


def dearmor(text: str) -> bytes:
    """Return the signature in a ``.sig`` file; raises FormatError."""
    lines = text.split()
    begin, end = _ARMOR_BEGIN.split(), _ARMOR_END.split()
    if lines[: len(begin)] != begin or lines[-len(end) :] != end:
        raise FormatError("not an armored SSH signature")
    return decode_base64("".join(lines[len(begin) : -len(end)]))


def _parse_signature(namespace: str, signature: bytes) -> _SshSignature:
    """Split an SSHSIG signature into its fields; raises FormatError."""
    reader = SshReader(signature)
    if reader.read_bytes(len(_MAGIC)) != _MAGIC or reader.read_bytes(4) != struct.pack(">I", _SSHSIG_VERSION):
        raise FormatError("not an SSH signature of version 1")
    signer = reader.read_string()
    # Stops a signature that the operator made for another purpose, such as a Git commit, from counting here.
    if reader.read_string() != namespace.encode():
        raise FormatError("the signature is for another namespace")
    reserved, algorithm = reader.read_string(), reader.read_string()
    if algorithm not in _HASHES:
        raise FormatError("the signature uses a hash other than SHA-256 or SHA-512")
    inner = SshReader(reader.read_string())
    reader.expect_end()
    if inner.read_string() != OperatorPublicKey.from_wire(signer).kind.encode():
        raise FormatError("the signature is of another type than its key")
    wire = inner.read_string()
    rest = inner.read_remaining()
    if len(wire) != _ED25519_SIGNATURE_BYTES or len(rest) not in {0, _FIDO_TRAILER_BYTES}:
        raise FormatError("not an Ed25519 signature")
    return _SshSignature(signer, reserved, algorithm, wire + rest)


def _rebuild_fido_message(public: OperatorPublicKey, signed: bytes, wire: bytes) -> tuple[bytes, bytes]:
    """Return the message that a FIDO security key signed, and the raw Ed25519 signature; raises SignatureError."""
    signature, trailer = wire[:_ED25519_SIGNATURE_BYTES], wire[_ED25519_SIGNATURE_BYTES:]
    # Stops malware on the operator's computer from signing with a security key that is merely plugged in.
    if len(trailer) != _FIDO_TRAILER_BYTES or not trailer[0] & _USER_PRESENT_FLAG:
        raise SignatureError("the security key was not touched for this signature")
    application = hashlib.sha256(public.application.encode()).digest()
    return application + trailer + hashlib.sha256(signed).digest(), signature


def build_signed_data(namespace: str, message: bytes, algorithm: bytes = _SHA512, reserved: bytes = b"") -> bytes:
    """Return the bytes to sign for an SSHSIG signature over the message."""
    parts = (namespace.encode(), reserved, algorithm, _HASHES[algorithm](message).digest())
    return _MAGIC + b"".join(map(encode_ssh_string, parts))


def encode_sshsig(public: OperatorPublicKey, namespace: str, wire: bytes) -> bytes:
    """Wrap a raw signature in the SSHSIG format, without armor."""
    head = _MAGIC + struct.pack(">I", _SSHSIG_VERSION)
    return head + b"".join(map(encode_ssh_string, (public.to_wire(), namespace.encode(), b"", _SHA512, wire)))


def read_signer_public_key(namespace: str, signature: bytes) -> OperatorPublicKey:
    """Return the public key that an SSHSIG signature names; raises FormatError. Does not verify the signature."""
    return OperatorPublicKey.from_wire(_parse_signature(namespace, signature).signer)


def _verify_ed25519(public: bytes, message: bytes, signature: bytes) -> None:
    try:
        Ed25519PublicKey.from_public_bytes(public).verify(signature, message)
    except InvalidSignature, ValueError:
        raise SignatureError("the operator's signature does not verify") from None
