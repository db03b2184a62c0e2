"""Defaults that client commands need too, so this module works on every operating system."""

from pathlib import Path
from typing import Final

DEFAULT_DATA_DIRECTORY: Final = Path("keystead-data")
