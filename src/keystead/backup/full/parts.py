"""The *parts* of a backup on Kubernetes: a volume's files, which its own pod has encrypted.

See ``spec/encrypted-backups.md``, section 8.
"""

import io
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Final, TypeAlias

import msgspec

from keystead.backup.full.archive import Manifest, build_manifest_entry
from keystead.errors import FormatError
from keystead.host.system import HostDisk
from keystead.primitives import age, presence
from keystead.primitives.randomness import SystemRandomness

PART_FILE: Final = "part.age"
"""In a service's directory, in place of its files."""
_FileName: TypeAlias = Annotated[str, msgspec.Meta(pattern=r"^\w[\w.-]*\Z")]
"""A compromised pod must not make a restore write outside of its own directory."""


def encrypt_part(files: Mapping[str, bytes], recipients: Sequence[str]) -> tuple[bytes, dict[str, bytes]]:
    """Return a part, and what decrypting it yields, for the test of the backup; raises Refusal."""
    randomness = SystemRandomness()
    key_buffer = bytearray(age.FILE_KEY_BYTES)
    randomness.fill(key_buffer)
    file_key = bytes(key_buffer)
    header = age.build_header(file_key, [age.wrap_file_key(file_key, recipient) for recipient in recipients])
    payload = age.encrypt_payload(file_key, randomness.generate_bytes(age.NONCE_BYTES), [msgspec.json.encode(files)])
    part = b"".join([header.encode(), *payload])
    return part, _decrypt_files(part, header, file_key)


def open_parts(directory: Path, manifest: Manifest, identity: age.Identity) -> Manifest:
    """Replace each part of an unpacked backup by its files, and add them to the manifest; raises Refusal, OSError."""
    entries = list(manifest.files)
    for path in sorted(presence.glob(directory, f"*/{PART_FILE}")):
        part = path.read_bytes()
        path.unlink()
        header = age.parse_header(part[: age.MAX_HEADER_BYTES])
        for name, content in _decrypt_files(part, header, identity.unwrap_file_key(header)).items():
            HostDisk(path.parent).write(name, content)
            entries.append(build_manifest_entry(f"{path.parent.name}/{name}", path.with_name(name)))
    return msgspec.structs.replace(manifest, files=entries)


def _decrypt_files(part: bytes, header: age.Header, file_key: bytes) -> dict[str, bytes]:
    plaintext = b"".join(age.decrypt_payload(file_key, io.BytesIO(part[len(header.encode()) :])))
    try:
        return msgspec.json.decode(plaintext, type=dict[_FileName, bytes])
    except msgspec.DecodeError:
        raise FormatError("the part of a pod is not a list of files with plain names") from None
