"""Sets up the optional storage service of a production host, for ``keystead init`` and ``keystead join``."""

from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from keystead.admin.domain import files
from keystead.errors import ForbiddenError, UsageError
from keystead.host import object_store, production, roles
from keystead.host.system import HostDisk


class ObjectStoreAccess(msgspec.Struct, frozen=True):
    """The URL and credentials of the S3-compatible store behind the storage service."""

    url: str
    credentials: Path
    """File with two lines: the access key ID and the secret access key."""


def chosen(url: str | None, credentials: Path | None) -> ObjectStoreAccess | None:
    """Return the object store that the options name; raises UsageError if only one of them is given."""
    if url is None and credentials is None:
        return None
    if url is None or credentials is None:
        raise UsageError(
            "the storage service needs an object store and an access key for it",
            "give both --object-store and --object-store-credentials",
        )
    return ObjectStoreAccess(url, credentials)


def check(store: ObjectStoreAccess) -> None:
    """Raise OperatorError if the storage service could not use this object store."""
    parts = urlsplit(store.url)
    if parts.scheme not in {"http", "https"} or not parts.hostname:
        raise UsageError(f"{store.url} is not the URL of an object store", "write one such as https://s3.example")
    object_store.require_packages()
    _read(store)


def prepare(store: ObjectStoreAccess, incoming: Path, state: Path) -> None:
    """Give the storage service its access key; raises ForbiddenError if the domain does not list the service."""
    places = incoming / roles.STORAGE, state / roles.STORAGE  # an interrupted command may have moved it
    if not any((place / roles.OPERATOR_KEY).exists() for place in places):
        raise ForbiddenError(
            "this data directory has a domain already, which does not list the storage service",
            "omit --object-store, and add the service later: docs/how-to/store-objects.md",
        )
    HostDisk(places[0]).write(production.OBJECT_STORE_CREDENTIALS, _read(store))


def _read(store: ObjectStoreAccess) -> bytes:
    content = files.read(store.credentials)
    if len(content.split()) != 2:  # noqa: PLR2004 - identifier and secret
        raise UsageError(
            f"{store.credentials} does not contain an access key", "write the access key ID and the secret on two lines"
        )
    return content
