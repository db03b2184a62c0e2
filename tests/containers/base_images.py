"""The files of substitutes for the official images, because tests cannot reach a registry.

They are kept between runs, because creating them takes minutes.
"""

import fcntl
import subprocess
import sys
from pathlib import Path

from tests.acceptance.service import REPOSITORY

PYTHON_IMAGE = "python:3.14-slim-trixie"
PROGRAM_PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
TRUSTED_CERTIFICATES = "/etc/trusted.pem"
"""For pip: the certificate authorities that this machine trusts."""
_CACHE = REPOSITORY / "build" / "containers"
_PYTHON_PACKAGES = "ca-certificates,netbase,tzdata,libffi8,libsqlite3-0,patchelf"


def build_debian_archive() -> Path:
    """Return the files of ``debian:trixie-slim``, with PostgreSQL."""
    return _bootstrap_once("trixie", "--include=postgresql")


def build_python_archive() -> Path:
    """Return the files of ``PYTHON_IMAGE``."""
    python = "--customize-hook=" + " && ".join(
        (
            'folder="$(mktemp --directory)"',
            f"cd {REPOSITORY}",
            f'{sys.executable} -m tools.install_conda_packages --replace="$folder" --final-path=/usr/local python=3.14',
            'tests/containers/add-python "$1" "$folder"',
            'rm --recursive "$folder"',
        )
    )
    return _bootstrap_once(PYTHON_IMAGE.replace(":", "-"), f"--include={_PYTHON_PACKAGES}", python)


def _bootstrap_once(name: str, *additions: str) -> Path:
    archive, unfinished = _CACHE / f"{name}.tar", _CACHE / f"{name}.unfinished.tar"
    options = ("--quiet", "--variant=apt", "--dpkgopt=force-unsafe-io", *additions)
    trusting = f"--customize-hook=upload /etc/ssl/certs/ca-certificates.crt {TRUSTED_CERTIFICATES}"
    _CACHE.mkdir(parents=True, exist_ok=True)
    with (_CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not archive.exists():
            subprocess.run(["unshare", "--mount", "mmdebstrap", *options, trusting, "trixie", unfinished], check=True)
            unfinished.rename(archive)
    return archive
