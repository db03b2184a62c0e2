"""Formats credentials as shell ``export`` lines, or as JSON for the ``credential_process`` setting of AWS clients."""

from typing import Final

import msgspec
from msgspec import UNSET, UnsetType

from keystead.host.terminal import format_export_commands

_ENVIRONMENT_VARIABLES: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")


class ProcessCredentials(msgspec.Struct, frozen=True, rename="pascal"):
    """Output for the ``credential_process`` setting of AWS clients. ``repr`` omits secrets."""

    access_key_id: str
    secret_access_key: str
    session_token: str | UnsetType = UNSET
    expiration: str | UnsetType = UNSET
    version: int = 1

    def __repr__(self) -> str:
        return f"ProcessCredentials({self.access_key_id})"


def format_credentials(credentials: ProcessCredentials) -> list[str]:
    """Return lines for a shell to evaluate."""
    values = (credentials.access_key_id, credentials.secret_access_key, credentials.session_token)
    pairs = zip(_ENVIRONMENT_VARIABLES, values, strict=True)
    return format_export_commands({name: value for name, value in pairs if isinstance(value, str)})
