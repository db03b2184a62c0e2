"""Checks the TLS options of a production host, so that a service does not fail at its next start."""

import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from keystead.admin.common import systemd_units
from keystead.admin.provision import existing_host
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import ForbiddenError, UsageError
from keystead.host import listener
from keystead.host.config.service_table import SERVICES
from keystead.host.endpoint import warn_of_unreadable_ca_bundle
from keystead.host.service_user import act_as_user

_TLS_NAME_PATTERN: Final = re.compile(r"(\*\.)?[A-Za-z0-9._-]+|[0-9A-Fa-f.]*(?::[0-9A-Fa-f.]*){2,8}")
_MAX_COMMON_NAME_CHARACTERS: Final = 64


def check_tls_options(certificate: Path | None, key: Path | None, names: Sequence[str], root: Path) -> None:
    """Raise OperatorError unless the options give a usable certificate with its key, valid names, or neither."""
    if (certificate is None) != (key is None):
        raise UsageError("TLS needs a certificate and its key", "give both --tls-cert and --tls-key")
    if certificate is not None and names:
        raise UsageError("--tls-cert and --tls-name cannot be used together", "give either --tls-cert or --tls-name")
    check_tls_names(names)
    if certificate is not None and key is not None:
        check_certificate_files(certificate, key, root)


def check_tls_names(names: Sequence[str]) -> None:
    """Raise UsageError unless a certificate can have these names."""
    for name in names:
        if _TLS_NAME_PATTERN.fullmatch(name) is None:
            raise UsageError(f"{name!r} is not a host name or address", "give --tls-name no scheme, port or path")
    if names and len(names[0]) > _MAX_COMMON_NAME_CHARACTERS:
        raise UsageError(
            f"{names[0]!r} has more than {_MAX_COMMON_NAME_CHARACTERS} characters", "give a shorter --tls-name first"
        )


def check_certificate_files(certificate: Path, key: Path, root: Path) -> None:
    """Raise OperatorError unless the files are a certificate and its key, at absolute paths."""
    if not (certificate.is_absolute() and key.is_absolute()):
        raise UsageError(
            "relative paths do not work, because the services run in another directory",
            "give absolute paths for the certificate and key",
        )
    listener.load_tls_context(str(prepend_root_directory(root, certificate)), str(prepend_root_directory(root, key)))
    warn_of_unreadable_ca_bundle(prepend_root_directory(root, certificate))


def require_readable_by_service(service: str, paths: Iterable[Path | str | None], root: Path) -> None:
    """Raise ForbiddenError if a service's unit could not read a file. Only a real systemd host can be checked."""
    if root != Path("/") or existing_host.is_in_containers(root):
        return
    user = SERVICES[service].user
    for path in (Path(path) for path in paths if path is not None):
        if systemd_units.is_hidden_from_units(path) or systemd_units.is_hidden_from_units(path.resolve()):
            raise ForbiddenError(
                f"{path} is in a directory that the services cannot see", "move the file, for example to /etc/ssl"
            )
        with act_as_user(user):
            is_readable = os.access(path, os.R_OK, effective_ids=True)
        if not is_readable:
            raise ForbiddenError(
                f"the user {user}, who runs the {service} service, cannot read {path}",
                f"let that user read the file and enter its directory, as with: setfacl -m u:{user}:r FILE",
            )
