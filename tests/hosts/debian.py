"""Disk images with a minimal Debian release, prepared for the built-in PostgreSQL cluster as the docs describe.

Unlike the disks of ``images``, they contain no program of the test machine, so a package that the docs omit is missing.
Only the installation uses the test machine's network, for apt, micromamba and pip.
"""

import fcntl
import re
import shutil
import subprocess
from hashlib import sha256
from itertools import takewhile
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.acceptance.service import REPOSITORY
from tests.hosts import images, own_database, pages
from tests.hosts.machines import ControlGroup, Disk

CODENAMES = {12: "bookworm", 13: "trixie"}
_CACHE = REPOSITORY / "build" / "hosts"
_BASE_PACKAGES = "systemd,systemd-sysv,dbus,python3,python3-venv,curl,procps,iproute2"
"""Debian's Python is too old for this version. It runs earlier revisions, and the agent of ``virtual_machines``."""
_MICROMAMBA = "/run/micromamba"
INSTALL_PYTHON_SCRIPT = "\n".join(pages.read_commands("install.md", "Python"))
_TRUSTED_CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
_PREPARE_SYSTEM_SCRIPT = """
truncate --size=0 /etc/machine-id
systemctl mask console-getty getty-static systemd-logind apt-daily.timer apt-daily-upgrade.timer
echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/assume-yes
apt-get --quiet update
apt-get --quiet install --no-install-recommends haproxy
systemctl disable haproxy
"""
"""HAProxy is for the one machine that becomes the load balancer."""


def build_image(folder: Path, release: int, revision: str | None = None) -> Disk:
    """Return a disk in a new directory, with the program of a Git revision, or else of this checkout."""
    codename = CODENAMES[release]
    _CACHE.mkdir(parents=True, exist_ok=True)
    with (_CACHE / f"{codename}.lock").open("w") as lock, TemporaryDirectory(prefix="keystead-source-") as temporary:
        fcntl.flock(lock, fcntl.LOCK_EX)
        system = bootstrap(codename)
        source = REPOSITORY if revision is None else _export(revision, Path(temporary))
        commands = f"{INSTALL_PYTHON_SCRIPT}\n{_read_installation_commands(source)}"
        # Other commands get another disk, which has no packages left over from these.
        name = sha256(f"{revision} {commands}".encode()).hexdigest()[:12]
        disk = images.open_cached_disk(_CACHE / f"{codename}-{name}", system)
        checkout, stamp = disk.files / images.CHECKOUT.lstrip("/"), disk.folder / images.STAMP_FILE
        if revision is None:
            digest = images.copy_checkout(checkout)
        else:
            shutil.rmtree(checkout, ignore_errors=True)
            shutil.copytree(source, checkout)
            digest = resolve_revision(revision)
        if not stamp.exists() or stamp.read_text() != digest:
            stamp.unlink(missing_ok=True)
            run_with_network(disk, f"{_PREPARE_SYSTEM_SCRIPT}\ncd {images.CHECKOUT}\n{commands}")
            stamp.write_text(digest)
        subprocess.run(["cp", "--archive", disk.folder, folder], check=True)
    return Disk(folder, system=system)


def resolve_revision(revision: str) -> str:
    """Return the abbreviated ID of the commit that a Git revision names."""
    command = ["git", "rev-parse", "--short", "--verify", "--end-of-options", f"{revision}^{{commit}}"]
    return subprocess.check_output(command, cwd=REPOSITORY, text=True).strip()


def bootstrap(codename: str) -> Path:
    """Return the cached root file system of a minimal Debian release."""
    _CACHE.mkdir(parents=True, exist_ok=True)
    system, unfinished = _CACHE / codename, _CACHE / f"{codename}.unfinished"
    with (_CACHE / f"{codename}.bootstrap.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not system.exists():
            options = ("--quiet", "--variant=apt", f"--include={_BASE_PACKAGES}", "--dpkgopt=force-unsafe-io")
            subprocess.run(["rm", "--recursive", "--force", "--one-file-system", unfinished], check=True)
            subprocess.run(["unshare", "--mount", "mmdebstrap", *options, codename, unfinished], check=True)
            unfinished.rename(system)
    return system


def _export(revision: str, target: Path) -> Path:
    archive = subprocess.check_output(["git", "archive", resolve_revision(revision)], cwd=REPOSITORY)
    subprocess.run(["tar", "--extract", "--directory", target], input=archive, check=True)
    return target


def _read_installation_commands(source: Path) -> str:
    """Return what the pages of a version have operators type on each host before the first ``keystead`` command."""
    page = str(source / "docs" / "how-to" / own_database.PAGE)
    with_arguments = re.search(r"`(deploy/systemd/install [^`]+)`", pages.read_section(page, "Set it up"))
    installation = with_arguments[1] if with_arguments else "deploy/systemd/install"
    preparation = takewhile(lambda command: not command.startswith("keystead "), pages.read_commands(page, "Set it up"))
    # One on each line, because `bash -e` ignores a failure before `&&`.
    return "\n".join([installation, *preparation]).replace(" && ", "\n")


def run_with_network(disk: Disk, commands: str) -> None:
    """Run commands on a disk, with the network of the test machine, and with micromamba."""
    micromamba = images.install_from_conda_forge("micromamba", _MICROMAMBA)
    group = ControlGroup()
    container = disk.build_container_command(
        "--resolv-conf=replace-host",
        f"--bind-ro={_TRUSTED_CERTIFICATES}:/run/trusted.pem",
        "--setenv=PIP_CERT=/run/trusted.pem",
        "--setenv=MAMBA_SSL_VERIFY=/run/trusted.pem",
        f"--bind-ro={micromamba}:{_MICROMAMBA}",
        "--setenv=DEBIAN_FRONTEND=noninteractive",
        "--pipe",
        "--as-pid2",
        # Machines reach no name server, and must not wait for one.
        *("bash", "-e", "-c", f"PATH+=:{_MICROMAMBA}/bin\n{commands}\ntruncate --size=0 /etc/resolv.conf"),
    )
    try:
        subprocess.run(group.wrap_command(container), stdin=subprocess.DEVNULL, check=True)
    finally:
        group.remove()
