"""Finds keys, certificates and signatures in text that a password manager, a mail program or a shell has reformatted.

Only the layout is repaired, which OpenSSL, ssh-keygen and the cryptography library do not do. They still check the
content, and get it unchanged if nothing is recognized. Every repair must stay, because a copy that needs it may be the
only key to a backup. Passphrases and payloads must not pass through here, because each of their bytes counts.
"""

import re
from base64 import b64decode, b64encode
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from keystead.core.text import decode_text
from keystead.errors import FormatError

if TYPE_CHECKING:
    from keystead.primitives.openssh import OperatorPublicKey

_INVISIBLE_CHARACTERS: Final = dict.fromkeys(map(ord, "\u00ad\u200b\u200e\u200f\u2060\ufeff"))
_ESCAPED_LINE_END_PATTERN: Final = re.compile(r"\\[rn]")
_PEM_BEGIN: Final = "-----BEGIN"
_PEM_BLOCK_PATTERN: Final = re.compile(
    r"-----BEGIN\s([A-Z0-9\s]{1,64})-----([A-Za-z0-9+/=\s]*+)-----END\s[A-Z0-9\s]{1,64}-----"
)
_COMMENTED_BLOCK_PATTERN: Final = re.compile(r"^[#;].*-----BEGIN", re.MULTILINE)
_PEM_LINE_CHARACTERS: Final = 64
_OPENSSH_LINE_CHARACTERS: Final = 70
_DER_SEQUENCE_TAG: Final = b"\x30"
_MIN_ENCODED_CHARACTERS: Final = 48
"""No key or signature is shorter, but a few words can be valid Base64."""
_FIRST_ENCODED_LINE_PATTERN: Final = re.compile(r"^[\"']?[A-Za-z0-9+/]{32}", re.MULTILINE)
_OPENSSH_KEY_TYPE_PATTERN: Final = re.compile(r"^(?=(?:sk-)?(?:ssh|ecdsa)-)", re.MULTILINE)
_MAX_LINES_OF_PUBLIC_KEY: Final = 16
_AGE_IDENTITY_PATTERN: Final = re.compile(r"AGE-SECRET-KEY-PQ-1[02-9AC-HJ-NP-Z]{58}")


def normalize_key(content: bytes, label: str = "") -> bytes:
    """Return the PEM blocks of a file in their standard layout, or else its one value in binary.

    With a ``label``, such as ``CERTIFICATE``, a value in DER is returned as a PEM block too.
    """
    text = _clean_text(content)
    if _PEM_BEGIN not in text:
        content = _decode_value(text) or content
        text = _clean_text(content)  # a Kubernetes secret is PEM in Base64
    if _PEM_BEGIN not in text:
        is_der = content.startswith(_DER_SEQUENCE_TAG)
        return format_pem(label, b64encode(content).decode()) if label and is_der else content
    blocks = _PEM_BLOCK_PATTERN.findall(text)
    # Leaving out a damaged block would silently shorten a certificate chain, and repairing a block that is commented
    # out would trust a retired authority again.
    if len(blocks) != text.count(_PEM_BEGIN) or _COMMENTED_BLOCK_PATTERN.search(text):
        return decode_text(content, "replace").encode()
    return b"".join(format_pem(" ".join(name.split()), "".join(body.split())) for name, body in blocks)


def decode_binary_value(content: bytes) -> bytes:
    """Return the signature or key in a file as binary. Of several PEM blocks, the first public key counts.

    The library's PEM loader is not used, because a key's algorithm must be checked first (``primitives.public_keys``).
    """
    normalized = normalize_key(content)
    blocks = _PEM_BLOCK_PATTERN.findall(normalized.decode("latin-1"))
    bodies = [body for label, body in blocks if label in ("PUBLIC KEY", "SIGNATURE")]
    return _decode_value(bodies[0]) if bodies else normalized


def parse_openssh_public_key(content: bytes) -> OperatorPublicKey:
    """Return the first key in a ``.pub`` file; raises FormatError."""
    from keystead.primitives.openssh import OperatorPublicKey  # noqa: PLC0415 - slow to import

    text = _OPENSSH_KEY_TYPE_PATTERN.split(_clean_text(content), maxsplit=1)[-1]
    words = text.split(maxsplit=_MAX_LINES_OF_PUBLIC_KEY)
    # Only the key's own length tells its wrapped lines from the comment that follows.
    for end in range(2, len(words) + 1):
        with suppress(FormatError):
            return OperatorPublicKey.from_line(f"{words[0]} {''.join(words[1:end])}")
    return OperatorPublicKey.from_line(text)


def find_age_identities(content: bytes) -> set[str]:
    """Return the secret lines of an age identity file, whose checksums have yet to be verified."""
    text = _clean_text(content).upper()
    uncommented = "".join(line for line in text.splitlines() if not line.startswith("#"))
    # If the file has become one line, its first comment includes the key.
    searched = uncommented if "AGE-SECRET-KEY-" in uncommented else text
    return set(_AGE_IDENTITY_PATTERN.findall("".join(searched.split())))


def format_pem(label: str, encoded: str) -> bytes:
    """Return a PEM block (RFC 7468) for a value in Base64."""
    width = _OPENSSH_LINE_CHARACTERS if "SSH" in label else _PEM_LINE_CHARACTERS
    lines = [encoded[start : start + width] for start in range(0, len(encoded), width)]
    return "\n".join((f"-----BEGIN {label}-----", *lines, f"-----END {label}-----", "")).encode()


def _clean_text(content: bytes) -> str:
    """Return the text without indentation, the quoting of mail programs, and invisible characters."""
    try:
        text = decode_text(content)
    except FormatError:  # binary, or in a Windows code page, whose no-break spaces and soft hyphens must be recognized
        text = content.decode("latin-1")
    text = _ESCAPED_LINE_END_PATTERN.sub("\n", text.translate(_INVISIBLE_CHARACTERS))
    return "\n".join(line.lstrip("> \t").strip() for line in text.splitlines())


def _decode_value(text: str) -> bytes:
    """Decode hexadecimal or Base64, also below a title. Empty for anything else."""
    if first_line := _FIRST_ENCODED_LINE_PATTERN.search(text):
        text = text[first_line.start() :]
    encoded = "".join(text.split()).strip("\"'").rstrip("=")
    if len(encoded) < _MIN_ENCODED_CHARACTERS:
        return b""
    with suppress(ValueError):
        return bytes.fromhex(encoded)
    with suppress(ValueError):
        return decode_any_base64(encoded)
    return b""


def decode_any_base64(text: str) -> bytes:
    """Decode the standard or the URL-safe alphabet, with or without padding; raises ValueError."""
    standard = text.replace("-", "+").replace("_", "/")
    return b64decode(standard + "=" * (-len(text) % 4), validate=True)
