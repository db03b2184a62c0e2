"""The file format of encrypted backups: an age file with a description and tags (``spec/encrypted-backups.md``)."""

import hashlib
import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from keystead.backup.full import archive
from keystead.backup.full.archive import Manifest
from keystead.backup.full.recovery_keys import Recipient, derive_tag_key
from keystead.backup.state.state_files import RestoreStartingPoint
from keystead.core.journal import Checkpoint
from keystead.errors import FormatError, SealError, SignatureError
from keystead.host.safe_paths import EXCLUSIVE_CREATE_FLAGS
from keystead.primitives import age, sealing
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness

_DESCRIPTION_STANZA: Final = ("keystead-backup",)
_TAG_STANZA: Final = ("keystead-tag",)
_PREDECESSORS_STANZA: Final = ("keystead-follows",)
_DOMAIN_STANZA: Final = ("keystead-domain",)
DOMAIN_PREFIX_CHARACTERS: Final = 8
_LABEL: Final = DomainSeparationLabel.BACKUP_DESCRIPTION


class Description(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The facts by which a restore chooses a backup, without reading all of it."""

    name: str
    taken: int
    domain: str
    domain_version: int
    region: str
    manifest_digest: bytes
    checkpoint: Checkpoint
    start: RestoreStartingPoint | None
    """None if no continuous backup follows this one."""
    predecessors: dict[str, int] = {}
    """The last segment of each other stream, as of when this host was restored or copied, or left it."""
    regions: dict[str, str] = {}
    """The domain of each region of the host, beginning with the first region; empty if written below format level 6."""


class Claims(NamedTuple):
    """What a header says in the clear. Anyone who can delete the file can also forge this."""

    predecessors: dict[str, int]
    domain_prefix: str
    """Empty if written below format level 6."""


class OpenedHeader(NamedTuple):
    """The authentic header of a backup, with the key to the rest."""

    description: Description
    header: age.Header
    file_key: bytes

    def __repr__(self) -> str:
        return f"<header of {self.description.name}>"


def hash_manifest(manifest: Manifest) -> bytes:
    """Return the digest that ties a manifest, and so every file, to the description."""
    return sha256(msgspec.json.encode(manifest))


def build_header(description: Description, recipients: Sequence[Recipient]) -> OpenedHeader:
    """Return the header of a new backup, with a new file key."""
    randomness = SystemRandomness()
    key_buffer = bytearray(age.FILE_KEY_BYTES)
    randomness.fill(key_buffer)
    file_key = bytes(key_buffer)
    nonce = randomness.generate_bytes(sealing.NONCE_BYTES)
    sealed = nonce + sealing.seal(sha256(file_key), _LABEL, nonce, msgspec.json.encode(description), b"")
    stanzas = [
        *(age.wrap_file_key(file_key, recipient.public_key) for recipient in recipients),
        age.Stanza(_DESCRIPTION_STANZA, sealed),
        *(
            age.Stanza(_TAG_STANZA, recipient.salt + Mac(recipient.tag_key).compute_tag(sealed))
            for recipient in recipients
        ),
        age.Stanza(_PREDECESSORS_STANZA, msgspec.json.encode(description.predecessors)),
    ]
    if description.regions:
        stanzas.append(age.Stanza(_DOMAIN_STANZA, description.domain[:DOMAIN_PREFIX_CHARACTERS].encode()))
    return OpenedHeader(description, age.build_header(file_key, stanzas), file_key)


def write_file(path: Path, opened: OpenedHeader, plaintext: Iterable[bytes]) -> str:
    """Durably write a new encrypted file, and return its SHA-256 in hexadecimal; raises OSError."""
    payload = age.encrypt_payload(opened.file_key, SystemRandomness().generate_bytes(age.NONCE_BYTES), plaintext)
    digest = hashlib.sha256()
    with os.fdopen(os.open(path, EXCLUSIVE_CREATE_FLAGS, 0o600), "wb") as file:
        for piece in chain([opened.header.encode()], payload):
            digest.update(piece)
            file.write(piece)
        file.flush()
        os.fsync(file.fileno())
    return digest.hexdigest()


def read_claims(start: bytes) -> Claims | None:
    """Return what a header says without a recovery key; None if it is damaged."""
    with suppress(FormatError, msgspec.DecodeError, UnicodeDecodeError):
        stanzas = age.parse_header(start).stanzas
        content = b"".join(body for arguments, body in stanzas if arguments == _PREDECESSORS_STANZA)
        domain = b"".join(body for arguments, body in stanzas if arguments == _DOMAIN_STANZA)
        return Claims(msgspec.json.decode(content, type=dict[str, int]), domain.decode())
    return None


def open_header(start: bytes, identity: age.Identity) -> OpenedHeader:
    """Decrypt and authenticate the header at the start of a file; raises FormatError, SealError, SignatureError."""
    header = age.parse_header(start)
    file_key = identity.unwrap_file_key(header)
    sealed = b"".join(body for arguments, body in header.stanzas if arguments == _DESCRIPTION_STANZA)
    # Anyone who knows the recipient can write a valid age file, for example with a user of their own in it.
    _verify_tag(header, sealed, identity)
    nonce = sealed[: sealing.NONCE_BYTES]
    content = sealing.unseal(sha256(file_key), _LABEL, nonce, sealed[sealing.NONCE_BYTES :], b"")
    try:
        return OpenedHeader(msgspec.json.decode(content, type=Description), header, file_key)
    except msgspec.DecodeError:
        raise FormatError("a newer version of Keystead wrote the file") from None


def _verify_tag(header: age.Header, sealed: bytes, identity: age.Identity) -> None:
    for arguments, body in header.stanzas:
        if arguments == _TAG_STANZA:
            salt, tag = body[: sealing.SALT_BYTES], body[sealing.SALT_BYTES :]
            with suppress(SignatureError):
                Mac(derive_tag_key(identity, salt)).verify(tag, sealed)
                return
    raise SignatureError("the file is forged: no host that was set up with this recovery key wrote it")


def unpack_file(pieces: Iterable[bytes], opened: OpenedHeader, directory: Path, database: Path | None) -> Manifest:
    """Decrypt a whole file into an empty directory; raises FormatError, SealError, and OSError if the disk is full.

    If ``database`` is given, the database is stored there, and the directory gets a link to it.
    """
    file = age.join_pieces(pieces)
    header = opened.header.encode()
    if file.read(len(header)) != header:
        raise SealError("the file changed while it was being read")
    plaintext = age.join_pieces(age.decrypt_payload(opened.file_key, file))
    manifest = archive.unpack_stream(plaintext, directory, database)
    _verify_manifest(manifest, opened.description)
    return manifest


def _verify_manifest(manifest: Manifest, description: Description) -> None:
    # Another recipient knows the file key, and could otherwise put its own archive behind a genuine header.
    if hash_manifest(manifest) != description.manifest_digest:
        raise SealError("the archive is not the one that the header describes")
