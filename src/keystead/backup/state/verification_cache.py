"""Spares commands and backups the verification of domain versions that they have verified before (ADR 0109).

Every rotation adds three versions, and makes all later ones larger. Services do not use this cache.
"""

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead import __version__
from keystead.core.domain import lineage
from keystead.errors import OperatorError
from keystead.host.data_directory import DOMAIN_DIRECTORY, INSTALLATION_FILE
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import DomainDirectory, format_token_file_name, parse_file_version
from keystead.primitives.digest import sha256

CACHE_FILE: Final = "verified-domain"
MIN_CACHED_VERSION: Final = 16
"""A shorter history is verified in a few hundredths of a second."""


class _VerifiedHistory(msgspec.Struct, frozen=True):
    version: int
    digests: dict[str, bytes]
    """The SHA-256 of each file that proves this version, by name."""
    permanent_hashes: dict[int, bytes]
    authority_changes: tuple[int, ...] = ()

    def select_permanent_part(self) -> _VerifiedHistory:
        """Return the beginning of a bounded history, as far as pruning leaves it valid."""
        digests = {
            name: digest
            for name, digest in self.digests.items()
            if lineage.is_permanent(self.authority_changes, parse_file_version(name) or 0)
        }
        return _VerifiedHistory(max(self.authority_changes, default=self.version), digests, self.permanent_hashes)


class _StoredHistory(msgspec.Struct, frozen=True):
    scope: str
    history: _VerifiedHistory


_histories: Final[dict[bytes, _VerifiedHistory]] = {}
"""The last history that this process has accepted for each domain."""
_own_tokens: Final[dict[str, tuple[int, bytes | None, dict[int, bytes]]]] = {}
"""The newest version, its token, and the permanent hashes of each data directory that this process has read."""


class _HashingDisk(HostDisk):
    """Hashes the very bytes that are verified, because the coordinator can replace a file between two reads."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, public=True)
        self.digests: dict[str, bytes] = {}

    def read(self, name: str) -> bytes | None:
        content = super().read(name)
        if content is not None:
            self.digests[name] = sha256(content)
        return content


def open_domain(directory: Path, pin: DomainId) -> DomainDirectory:
    """Like ``DomainDirectory``, but skips the versions whose unchanged files this process has verified."""
    disk = _HashingDisk(directory)
    token = None
    if history := _histories.get(pin):
        token = _read_verified_token(disk, history) or _read_verified_token(disk, history.select_permanent_part())
    if token is None:
        disk.digests.clear()
    domain = DomainDirectory(disk, pin, token)
    if history and token:
        domain.permanent_hashes |= history.permanent_hashes
    if domain.state.version >= MIN_CACHED_VERSION:
        _histories[pin] = _VerifiedHistory(
            domain.state.version,
            dict(disk.digests),
            dict(domain.permanent_hashes),
            domain.state.lineage.authority_changes,
        )
    return domain


def open_own_domain(data: Path, pin: DomainId) -> DomainDirectory:
    """Like ``open_domain``, and shares what was verified with later commands. ``pin`` is that of the data directory."""
    # A cache that comes with a copy of the directory, or from a release with other checks, must not count.
    pin_file = (data / INSTALLATION_FILE).stat()
    scope = f"{__version__} {pin.hex()} {pin_file.st_ino} {pin_file.st_ctime_ns}"
    disk = HostDisk(data / DOMAIN_DIRECTORY, public=True)
    version, token, permanent_hashes = _own_tokens.get(scope, (0, None, {}))
    # Like a service, a command checks the earlier files only once.
    if token and disk.read(format_token_file_name(version)) == token:
        domain = DomainDirectory(disk, pin, token)
        domain.permanent_hashes |= permanent_hashes
    else:
        domain = _open_with_cache_file(data, pin, scope)
    if domain.state.version >= MIN_CACHED_VERSION:
        _own_tokens[scope] = (domain.state.version, domain.token, dict(domain.permanent_hashes))
    return domain


def _open_with_cache_file(data: Path, pin: DomainId, scope: str) -> DomainDirectory:
    is_private = _is_private(data) and _is_private(data / INSTALLATION_FILE)
    stored = _read_history(data / CACHE_FILE, scope) if is_private else None
    if stored is not None:
        _histories.setdefault(pin, stored)
    domain = open_domain(data / DOMAIN_DIRECTORY, pin)
    if is_private and _histories.get(pin) != stored:
        with suppress(OSError):  # the next command only takes longer
            HostDisk(data).write(CACHE_FILE, msgspec.json.encode(_StoredHistory(scope, _histories[pin])))
    return domain


def _read_verified_token(disk: _HashingDisk, history: _VerifiedHistory) -> bytes | None:
    """Return the last token of a history; None if any of its files is missing or has changed."""
    disk.digests.clear()
    token_name = format_token_file_name(history.version)
    token = disk.read(token_name)
    for name in history.digests.keys() - {token_name}:
        disk.read(name)
    return token if disk.digests == history.digests else None


def _read_history(file: Path, scope: str) -> _VerifiedHistory | None:
    with suppress(OSError, OperatorError, ValueError, msgspec.DecodeError):
        if _is_private(file):
            stored = msgspec.json.decode(read_regular_file(file), type=_StoredHistory)
            return stored.history if stored.scope == scope else None
    return None


def _is_private(path: Path) -> bool:
    """Whether only this user can write it. Forging the cache must take no less than replacing the pinned domain ID."""
    status = path.lstat()
    return status.st_uid == os.geteuid() and not status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
