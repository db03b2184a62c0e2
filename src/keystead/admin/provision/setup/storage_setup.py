"""Sets up the optional storage service of a production host, for ``keystead init`` and ``keystead join``."""

from pathlib import Path
from urllib.parse import urlsplit

from keystead.admin.domain import files
from keystead.errors import ForbiddenError, UsageError
from keystead.host import object_store, service_names
from keystead.host.config import production
from keystead.host.config.host_settings import HostSettings
from keystead.host.system import HostDisk
from keystead.primitives import presence


def check_object_store(settings: HostSettings) -> None:
    """Raise OperatorError if the storage service could not use the object store."""
    parts = urlsplit(settings.object_store or "")
    if parts.scheme not in {"http", "https"} or not parts.hostname:
        raise UsageError(
            f"{settings.object_store} is not the URL of an object store", "specify a URL such as https://s3.example"
        )
    object_store.require_packages()


def install_object_store_credentials(file: Path | None, incoming: Path, state: Path) -> None:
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
    HostDisk(directories[0]).write(production.OBJECT_STORE_CREDENTIALS_FILE, read_credentials_file(file))


def read_credentials_file(file: Path | None) -> bytes:
    """Return the access key for the object store; raises OperatorError."""
    if file is None:
        raise UsageError(
            "the storage service needs an access key for the object store",
            "give --object-store-credentials, or set object_store_credentials",
        )
    content = files.read_document(file)
    if len(content.split()) != 2:  # noqa: PLR2004 - identifier and secret
        raise UsageError(
            f"{file} does not contain an access key", "write the access key ID and the secret on two lines"
        )
    return content
