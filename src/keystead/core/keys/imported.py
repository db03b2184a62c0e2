"""Expiry and removal of imported key material (``spec/imported-material.md``)."""

from typing import Any

from msgspec.structs import replace

from keystead.core.keys.metadata import PENDING_KEY_VERSION_NUMBER, KeyMetadata, KeyVersion
from keystead.identifiers import DomainKeyId


def has_all_material(metadata: KeyMetadata, now: int) -> bool:
    """Whether the key has at least one version, and no version's key material is missing or expired."""
    return bool(metadata.versions) and all(version.is_usable(now) for version in metadata.versions)


def get_earliest_expiry(metadata: KeyMetadata) -> int:
    """Return the earliest time at which a version's material expires; 0 if none expires."""
    return min((version.expires for version in metadata.versions if version.expires), default=0)


def find_expired_versions(metadata: KeyMetadata, time_ms: int) -> tuple[int, ...]:
    """Return the numbers of the versions whose material expires by ``time_ms`` and has not been removed yet."""
    return tuple(version.number for version in metadata.all_versions if 0 < version.expires <= time_ms)


def remove_expired_material(metadata: KeyMetadata, now: int, newest: DomainKeyId) -> KeyMetadata:
    """Return a copy of the metadata as if all material that has expired by ``now`` had been removed."""
    return replace(metadata, **remove_material(metadata, find_expired_versions(metadata, now), newest))


def insert_version(metadata: KeyMetadata, version: KeyVersion) -> dict[str, Any]:
    """Return the metadata changes that add ``version`` to a key, replacing any key version with the same number.

    Number 0 stands for the pending version, whose material becomes current at the next rotation.
    """
    if not version.number:
        return {"pending": version}
    before, after = metadata.versions[: version.number - 1], metadata.versions[version.number :]
    return {"versions": (*before, version, *after)}


def remove_material(metadata: KeyMetadata, numbers: tuple[int, ...], newest: DomainKeyId) -> dict[str, Any]:
    """Return the metadata changes that remove the key material of the key versions with these numbers.

    The versions stay listed, so that their material can be imported again.

    Each of these versions also records ``newest``, the domain key that currently encrypts new records. Old copies of
    the removed material, such as those in backups, can be encrypted only under that domain key or an earlier one.
    """
    emptied = {
        version.number: replace(version, expires=0, removed_from=newest)
        for version in metadata.all_versions
        if version.number in numbers
    }
    fields: dict[str, Any] = {"versions": tuple(emptied.get(version.number, version) for version in metadata.versions)}
    if PENDING_KEY_VERSION_NUMBER not in numbers:
        return fields
    # Removal at the primary key discards the pending version in all regions. Removal at a replica deletes only its own
    # copy of the material, and keeps the version listed so that it can be imported again.
    if metadata.is_replica:
        return fields | {"pending": emptied.get(PENDING_KEY_VERSION_NUMBER)}
    return fields | {"pending": None, "left_under": newest}
