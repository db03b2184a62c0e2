"""Sets up the optional storage service of a production host, for ``keystead init`` and ``keystead join``."""

from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

import msgspec

from keystead.admin.domain import files
from keystead.errors import ForbiddenError, UsageError
from keystead.host import object_store, service_names
from keystead.host.config import production
from keystead.host.config.setting_options import Option
from keystead.host.system import HostDisk
from keystead.primitives import presence


class ObjectStoreAccess(msgspec.Struct, frozen=True):
    """The URL and credentials of the S3-compatible store behind the storage service."""

    url: Annotated[str, Option("--object-store", service_names.STORAGE_SERVICE, "object_store")]
    credentials: Annotated[Path, Option("--object-store-credentials", service_names.STORAGE_SERVICE)]
    """File with two lines: the access key ID and the secret access key."""


def parse_object_store_options(url: str | None, credentials: Path | None) -> ObjectStoreAccess | None:
    """Combine the object store's URL and credentials file; raises UsageError if only one of the two is given."""
    if url is None and credentials is None:
        return None
    if url is None or credentials is None:
        raise UsageError(
            "the storage service needs an object store and an access key for it",
            "give both --object-store and --object-store-credentials",
        )
    return ObjectStoreAccess(url, credentials)


def check_object_store(store: ObjectStoreAccess) -> None:
    """Raise OperatorError if the storage service could not use this object store."""
    parts = urlsplit(store.url)
    if parts.scheme not in {"http", "https"} or not parts.hostname:
        raise UsageError(f"{store.url} is not the URL of an object store", "specify a URL such as https://s3.example")
    object_store.require_packages()
    _read_credentials_file(store)


def install_object_store_credentials(store: ObjectStoreAccess, incoming: Path, state: Path) -> None:
    """Write the object store's access key into the storage service's directory.

    Raises ForbiddenError if the domain was created without a storage service.
    """
    # An interrupted command may have moved the service's directory already.
    directories = (
        incoming / service_names.STORAGE_SERVICE,
        state / service_names.STORAGE_SERVICE,
    )
    if not any(presence.exists(directory / service_names.OPERATOR_KEY_FILE) for directory in directories):
        raise ForbiddenError(
            "the existing domain in this data directory was created without a storage service",
            "omit --object-store, and add the service later; see docs/how-to/store-objects.md",
        )
    HostDisk(directories[0]).write(production.OBJECT_STORE_CREDENTIALS_FILE, _read_credentials_file(store))


def _read_credentials_file(store: ObjectStoreAccess) -> bytes:
    content = files.read_document(store.credentials)
    if len(content.split()) != 2:  # noqa: PLR2004 - identifier and secret
        raise UsageError(
            f"{store.credentials} does not contain an access key", "write the access key ID and the secret on two lines"
        )
    return content
