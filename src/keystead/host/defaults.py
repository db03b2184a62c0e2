"""Defaults that client commands need too, so this module works on every operating system."""

from pathlib import Path
from typing import Final

DEFAULT_DATA_DIRECTORY: Final = Path("keystead-data")
SHELL_DATA_VARIABLE: Final = "KEYSTEAD_SHELL_DATA"
"""The data directory that ``keystead env`` has selected for a shell."""
OPTIONS_BY_SWITCH: Final = {
    "--no-tls": ("--tls-cert", "--tls-key", "--tls-name"),
    "--no-audit-archive": ("--audit-archive",),
    "--no-identity-name": ("--identity-name",),
    "--no-issuer-host": ("--issuer-host",),
    "--no-request-quota": ("--request-quota",),
}
"""The options that ``keystead up`` keeps by default, each under the one that turns it off."""
