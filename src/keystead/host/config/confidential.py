"""Keeps the URLs of webhooks, which often contain a password, out of the files that every user can read.

A service's file with such a URL belongs to that service alone. Settings for others have a digest in its place.
"""

import os
import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.errors import NotFoundError
from keystead.host.config import production
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.service_table import SERVICES
from keystead.host.config.settings_file import has_database_password
from keystead.host.system import HostDisk

_DIGEST_PREFIX: Final = "hidden:"
_WEBHOOK_FIELD: Final = re.compile(r"""\bnotify["']?\s*=""")


def hide_url(url: str) -> str:
    """Return the digest that stands for a URL. A digest stays as it is."""
    from keystead.primitives.digest import sha256  # noqa: PLC0415 - few supervisors need the library

    return url if url.startswith(_DIGEST_PREFIX) else _DIGEST_PREFIX + sha256(url.encode())[:8].hex()


def list_webhooks(settings: HostSettings) -> list[str]:
    """Return the URLs of all coordinators' webhooks."""
    return [url for table in settings.overrides.values() for url in table.get("notify", ())]


def replace_webhooks[Settings: HostSettings](settings: Settings, convert: Callable[[str], str] = hide_url) -> Settings:
    """Return the settings with another value for each webhook, by default its digest."""
    overrides = {
        key: {field: [*map(convert, value)] if field == "notify" else value for field, value in table.items()}
        for key, table in settings.overrides.items()
    }
    return replace(settings, overrides=overrides)


def write_service_file(directory: Path, name: str, content: bytes) -> None:
    """Write a service's file, or a copy of one. Every user can read it, unless it may have a secret."""
    text = content.decode(errors="replace")
    if _WEBHOOK_FIELD.search(text) or has_database_password(text):
        HostDisk(directory, owner=_find_service_user(directory / name)).write(name, content)
    else:
        HostDisk(directory, public=True).write(name, content)


def _find_service_user(file: Path) -> int | None:
    """Return the user who must read a file; None if that is this one, as under ``keystead up``."""
    service = SERVICES.get(file.stem.partition("-")[0]) if file.suffix == ".toml" else None
    parts = production.CONFIGURATION_DIRECTORY.parts[1:]
    directory = next((parent for parent in file.parents[:2] if parent.parts[-len(parts) :] == parts), None)
    if service is None or directory is None or os.geteuid() != 0:
        return None
    with suppress(NotFoundError, KeyError):  # the image of the containers has no such users
        return production.read_unix_accounts(directory.parents[1]).users[service.user]
    return production.CONTAINER_ACCOUNTS.users.get(service.user)
