"""The file format of backups: a tar archive that starts with a manifest."""

import hashlib
import io
import os
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import IO, Final

import msgspec

from keystead.errors import ForbiddenError, FormatError, NotFoundError
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.service_names import ROOT_SECRET_FILE_PATTERN
from keystead.primitives import age, presence

MANIFEST_FILE: Final = "manifest.json"
BACKUP_FORMAT_VERSION: Final = 1
_FILE_MODE: Final = 0o600
_MAX_MANIFEST_BYTES: Final = 16 * 1024 * 1024
"""Also limits every tar header."""
_COPY_CHUNK_BYTES: Final = 1024 * 1024


class _BoundedReader(io.BufferedReader):
    """A reader that limits the size of each read, because tarfile trusts any length that a header claims."""

    def read(self, size: int | None = -1) -> bytes:
        """Read up to ``size`` bytes; raises ValueError if that exceeds the limit or the read fails."""
        if size is None or not 0 <= size <= _MAX_MANIFEST_BYTES:
            raise ValueError("a tar header in the archive is too long")
        try:
            return super().read(size)
        except OSError as error:
            raise ValueError(f"the archive cannot be read: {error.strerror}") from None


class _BoundedHeader(tarfile.TarInfo):
    """Limits extended headers, which newer Pythons collect from many small reads."""

    def _proc_member(self, archive: tarfile.TarFile) -> object:
        if not self.isfile() and self.size > _MAX_MANIFEST_BYTES:
            raise ValueError("a tar header in the archive is too long")
        return super()._proc_member(archive)  # type: ignore[misc]  # tarfile's hook for subclasses has no stub


class ManifestEntry(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Path, size and digest of one file in a backup."""

    path: str
    size: int
    sha256: str


class Manifest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The manifest: what a backup contains, and what is needed to restore it."""

    format: int
    id: str
    """A random ID, in hexadecimal."""
    taken: int
    """Start of the backup, in milliseconds since the Unix epoch; it contains everything written before."""
    domain: str
    """Hexadecimal id of the domain."""
    version: int
    """Version of the domain."""
    domain_keys: list[str]
    """Hexadecimal IDs of the domain keys that the backup's key records need.

    Older backups also list keys that only shredded records need, so readers recompute the list from the records.
    """
    root_slots: bool
    """Whether the backup was taken with ``--with-root-slots``."""
    files: list[ManifestEntry]

    @property
    def has_root_secrets(self) -> bool:
        """Whether the backup contains a module's root secret. Those in memory or in an HSM are never included."""
        return any(PurePosixPath(file.path).match(ROOT_SECRET_FILE_PATTERN) for file in self.files)


def build_manifest_entry(path: str, file: Path) -> ManifestEntry:
    """Return the manifest's entry for a file."""
    with file.open("rb") as content:
        digest = hashlib.file_digest(content, "sha256")
    return ManifestEntry(path, file.stat().st_size, digest.hexdigest())


def generate_archive(manifest: Manifest, source: Path) -> Iterator[bytes]:
    """Yield an archive of the files in the manifest, piece by piece."""
    encoded = msgspec.json.encode(manifest)
    yield _build_tar_header(MANIFEST_FILE, len(encoded)) + encoded + bytes(-len(encoded) % tarfile.BLOCKSIZE)
    for entry in manifest.files:
        yield _build_tar_header(entry.path, entry.size)
        with (source / entry.path).open("rb") as content:
            while chunk := content.read(_COPY_CHUNK_BYTES):
                yield chunk
        yield bytes(-entry.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)


def unpack_stream(file: IO[bytes], directory: Path, database: Path | None) -> Manifest:
    """Unpack an archive that can be read only once, and read it to its end; raises FormatError, OSError.

    If ``database`` is given, the database is stored there, and the directory gets a link to it.
    """
    try:
        with tarfile.open(fileobj=file, mode="r|", tarinfo=_BoundedHeader) as tar:
            manifest = _extract_and_verify(tar, directory, database)
    except (tarfile.TarError, msgspec.DecodeError, ValueError, EOFError) as error:
        raise FormatError(str(error)) from None
    while file.read(_COPY_CHUNK_BYTES):
        pass
    if database is not None:
        (directory / SQLITE_FILE).symlink_to(database)
    return manifest


def unpack_archive(archive: Path, directory: Path) -> Manifest:
    """Unpack a backup into an empty directory, and return its manifest.

    Raises OperatorError if a file is missing, added or changed, OSError if the disk is full.
    """
    try:
        content = io.FileIO(archive)
    except OSError as error:
        raise NotFoundError(f"cannot read {archive}: {error.strerror}", "check the path of the backup") from None
    try:
        with _BoundedReader(content) as file:
            if file.read(len(age.VERSION_LINE)) == age.VERSION_LINE:
                raise ForbiddenError(
                    f"{archive} is encrypted",
                    "use keystead backup drill or keystead restore with --from and --recovery-key",
                )
            file.seek(0)
            with tarfile.open(fileobj=file, mode="r:", tarinfo=_BoundedHeader) as tar:
                return _extract_and_verify(tar, directory)
    except (tarfile.TarError, msgspec.DecodeError, ValueError, EOFError) as error:
        raise ForbiddenError(
            f"{archive} is damaged, or not a backup: {error}", "use another copy, or an older backup"
        ) from None


def read_manifest_of_file(file: Path) -> Manifest | None:
    """Return the unverified manifest of an unencrypted backup; None for anything else."""
    with suppress(OSError, tarfile.TarError, msgspec.DecodeError, ValueError, EOFError):
        if presence.is_file(file):
            with (
                _BoundedReader(io.FileIO(file)) as content,
                tarfile.open(fileobj=content, mode="r:", tarinfo=_BoundedHeader) as tar,
            ):
                return _read_manifest(tar, iter(tar))
    return None


def find_unencrypted_files(directory: Path) -> dict[Path, Manifest]:
    """Return the unencrypted backups in a directory, whatever their names, oldest first; raises OSError."""
    files = [file for file in directory.iterdir() if file.suffix not in {".age", ".segment"}]
    found = [(file, manifest) for file in files if (manifest := read_manifest_of_file(file))]
    return dict(sorted(found, key=lambda item: item[1].taken))


def _extract_and_verify(tar: tarfile.TarFile, directory: Path, database: Path | None = None) -> Manifest:
    members = iter(tar)
    manifest = _read_manifest(tar, members)
    for entry in manifest.files:
        member = next(members, None)
        if member is None or (member.name, member.size, member.isreg()) != (entry.path, entry.size, True):
            raise ValueError(f"{entry.path} is missing")
        if member.issparse():
            raise ValueError(f"{entry.path} is a sparse file, which could expand beyond its size in the archive")
        path = PurePosixPath(entry.path)
        if path.is_absolute() or ".." in path.parts:
            raise ValueError("the archive contains a path that points outside the target directory")
        content = tar.extractfile(member)
        target = database if database is not None and entry.path == SQLITE_FILE.name else directory / path
        if content is None or _copy_and_hash(content, target) != entry.sha256:
            raise ValueError(f"{entry.path} does not match its checksum in the manifest")
    if next(members, None) is not None:
        raise ValueError("the archive contains files that its manifest does not list")
    return manifest


def _read_manifest(tar: tarfile.TarFile, members: Iterator[tarfile.TarInfo]) -> Manifest:
    first = next(members, None)
    if first is None or first.name != MANIFEST_FILE or first.size > _MAX_MANIFEST_BYTES:
        raise ValueError("the archive does not begin with a manifest")
    content = tar.extractfile(first)
    manifest = msgspec.json.decode(b"" if content is None else content.read(), type=Manifest)
    if manifest.format != BACKUP_FORMAT_VERSION:
        raise ValueError(f"this version does not support backup format {manifest.format}")
    return manifest


def _copy_and_hash(content: IO[bytes], target: Path) -> str:
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    digest = hashlib.sha256()
    descriptor = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, _FILE_MODE)
    with os.fdopen(descriptor, "wb") as file:
        while chunk := content.read(_COPY_CHUNK_BYTES):
            digest.update(chunk)
            file.write(chunk)
        file.flush()
        os.fsync(descriptor)
    return digest.hexdigest()


def _build_tar_header(path: str, size: int) -> bytes:
    member = tarfile.TarInfo(path)
    member.size, member.mode = size, _FILE_MODE
    return member.tobuf(tarfile.PAX_FORMAT)
