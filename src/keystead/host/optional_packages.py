"""Builds the command that installs packages which only some installations need.

The command names the packages themselves, because ``keystead[...]`` could fetch a stranger's package from an index.
"""

import shlex
import sys
from pathlib import Path

from keystead.primitives import presence


def format_install_command(extra: str, *packages: str) -> str:
    """Return the command that installs a group of optional dependencies (an extra) into this Python environment."""
    environment = Path(sys.prefix)
    if presence.is_file(environment / "pipx_metadata.json"):
        return shlex.join(("pipx", "inject", environment.name, *packages))
    lock = environment.parent / "requirements" / f"{extra}.lock"  # exists in a checkout of the source
    requirements = ("--require-hashes", "-r", str(lock)) if presence.is_file(lock) else packages
    if _is_created_by_uv(environment):  # such an environment has no pip
        return shlex.join(("uv", "pip", "install", "--python", sys.executable, *requirements))
    return shlex.join((sys.executable, "-P", "-m", "pip", "install", *requirements))


def _is_created_by_uv(environment: Path) -> bool:
    settings = environment / "pyvenv.cfg"
    return presence.is_file(settings) and any(line.startswith(b"uv = ") for line in settings.read_bytes().splitlines())
