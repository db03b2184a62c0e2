"""Builds the command that installs packages which only some installations need.

The command names the packages themselves, because ``keystead[...]`` could fetch a stranger's package from an index.
"""

import shlex
import sys
from pathlib import Path


def format_install_command(extra: str, *packages: str) -> str:
    """Return the command that installs the packages of an extra into the environment of this process."""
    environment, package_names = Path(sys.prefix), " ".join(packages)
    lock = environment.parent / "requirements" / f"{extra}.lock"
    if lock.is_file():  # a checkout of the source
        return f"{shlex.quote(sys.executable)} -P -m pip install --require-hashes -r {shlex.quote(str(lock))}"
    if (environment / "pipx_metadata.json").is_file():
        return f"pipx inject keystead {package_names}"
    return f"{shlex.quote(sys.executable)} -P -m pip install {package_names}"
