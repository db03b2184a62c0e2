"""Disk images with the program installed, from which test machines boot.

Machines reach no package index. So the locked packages are downloaded here, and pip finds them on the disk.
"""

import fcntl
import shutil
import subprocess
import sys
from hashlib import sha256
from pathlib import Path

from tests.acceptance.service import REPOSITORY
from tests.hosts.machines import ControlGroup, Disk
from tests.postgresql import find_program_directory
from tests.release_files import find_last_release_file

CHECKOUT = "/srv/keystead"
"""The path of this version's source files on each machine."""
NEWER_POSTGRESQL = "/opt/postgresql"
PYTHON_VERSION = (REPOSITORY / ".python-version").read_text().strip()
PYTHON_PREFIX = f"/opt/python{PYTHON_VERSION}"
"""Where machines have conda-forge's Python, as ``install.md`` says. That of the tests may be outside ``/usr``."""
PYTHON = f"{PYTHON_PREFIX}/bin/python{PYTHON_VERSION}"
STAMP_FILE = "installed"
"""Names what is installed in a cached directory. It is missing during an installation."""
_CACHE = REPOSITORY / "build" / "hosts"
"""Caches the packages and the last disk, because installing them takes a minute."""
_CHECKOUT_PATHS = ("LICENSE", "NOTICE", "README.md", "pyproject.toml", ".ci", "deploy", "docs", "requirements", "src")
_CHECKOUT_PATHS += (".python-version",)
_LOCKS = ("run", "build", "hsm", "storage", "patroni")
_PIP_CONFIGURATION = "[global]\nno-index = true\nfind-links = /opt/packages\n"
_RELEASE_INSTALLER = "/srv/release"
_INSTALL_RELEASE_SCRIPT = f"""
rm -r /opt/keystead-*
cd {_RELEASE_INSTALLER}
export PIP_FIND_LINKS=$PWD/packages
$python -m venv /opt/keystead
/opt/keystead/bin/pip --quiet install --require-hashes -r requirements/run.lock
tar -xf /program.tar.xz -C /opt/keystead/lib/python*/site-packages
/opt/keystead/bin/python -m compileall -q /opt/keystead/lib/python*/site-packages/keystead
{{ echo '#!/opt/keystead/bin/python'; cat /opt/keystead/lib/python*/site-packages/keystead/__main__.py; }} |
    install /dev/stdin /opt/keystead/bin/keystead
ln -sf /opt/keystead/bin/keystead /usr/local/bin/
tar -xf /units.tar.xz -C /opt/keystead/lib/python*/site-packages/keystead --one-top-level=units  # as in a wheel
tar -xf /units.tar.xz -C /etc/systemd/system
mv /etc/systemd/system/keystead.sysusers.conf /usr/lib/sysusers.d/keystead.conf
mv /etc/systemd/system/keystead.tmpfiles.conf /usr/lib/tmpfiles.d/keystead.conf
systemd-sysusers
chmod 0700 /root  # as on Debian
"""
_LAST_RELEASE_ON_DEBIANS_PYTHON = "11"
"""Earlier releases accept its locked packages."""


def open_cached_disk(folder: Path, system: Path | None = None) -> Disk:
    """Return a cached disk, or a new one if its installation was interrupted, after which apt would refuse to run."""
    if not (folder / STAMP_FILE).exists():
        subprocess.run(["rm", "--recursive", "--force", "--one-file-system", folder], check=True)
    return Disk(folder, system=system)


def build_current_image(folder: Path) -> Disk:
    """Return a disk in a new directory, after ``deploy/systemd/install`` of this checkout."""
    _CACHE.mkdir(parents=True, exist_ok=True)
    with (_CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        disk = open_cached_disk(_CACHE / "disk")
        stamp = disk.folder / STAMP_FILE
        checkout = disk.files / CHECKOUT.lstrip("/")
        digest = copy_checkout(checkout)
        if not stamp.exists() or stamp.read_text() != digest:
            stamp.unlink(missing_ok=True)
            download_packages(disk, checkout)
            python = install_from_conda_forge(f"python={PYTHON_VERSION}", PYTHON_PREFIX)
            subprocess.run(["cp", "--archive", "-T", python, disk.files / PYTHON_PREFIX.lstrip("/")], check=True)
            run_on_disk(disk, f"ln -sf {PYTHON} /usr/local/bin/\n{CHECKOUT}/deploy/systemd/install patroni")
            stamp.write_text(digest)
        subprocess.run(["cp", "--archive", disk.folder, folder], check=True)
    return Disk(folder)


def build_release_image(folder: Path, base: Disk, release: str = "*") -> Disk:
    """Return a disk with a release, by default the last, in place of this version. It needs the network.

    Only the last release has its own Patroni.
    """
    disk = Disk(folder, base)
    installer = disk.files / _RELEASE_INSTALLER.lstrip("/")
    is_last = release == "*"
    locks = find_last_release_file(f"{release if is_last else _LAST_RELEASE_ON_DEBIANS_PYTHON}/installer.tar.xz")
    shutil.unpack_archive(locks, installer)
    python = PYTHON if is_last else "/usr/bin/python3"
    _download_locked(sys.executable if is_last else python, installer, ("run", "patroni"), installer / "packages")
    for name in ("program", "units"):
        shutil.copy(find_last_release_file(f"{release}/{name}.tar.xz"), disk.files)
    run_on_disk(disk, f"python={python}{_INSTALL_RELEASE_SCRIPT}{'deploy/systemd/install-patroni' if is_last else ''}")
    return disk


def install_newer_postgresql() -> Path:
    """Return a directory with a newer PostgreSQL for ``NEWER_POSTGRESQL``, from conda-forge: Debian has one version."""
    return install_from_conda_forge(f"postgresql>={int(find_program_directory().parent.name) + 1}", NEWER_POSTGRESQL)


def install_from_conda_forge(wanted: str, final_path: str) -> Path:
    """Return a cached directory with a package, which runs once it is copied to ``final_path``."""
    _CACHE.mkdir(parents=True, exist_ok=True)
    folder = _CACHE / Path(final_path).name
    command = [sys.executable, "-m", "tools.install_conda_packages", f"--replace={folder}"]
    with (_CACHE / "conda-forge.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / STAMP_FILE).exists():
            subprocess.run([*command, f"--final-path={final_path}", wanted], cwd=REPOSITORY, check=True)
            (folder / STAMP_FILE).write_text(wanted)
    return folder


def copy_checkout(target: Path) -> str:
    """Replace a directory with the files of this checkout that an installation needs, and return their digest."""
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True)
    subprocess.run(["cp", "--archive", *_CHECKOUT_PATHS, target], cwd=REPOSITORY, check=True)
    for compiled in list(target.rglob("__pycache__")):
        shutil.rmtree(compiled)
    files = sorted(path for path in target.rglob("*") if path.is_file())
    return sha256(b"".join(bytes(path) + path.read_bytes() for path in files)).hexdigest()


def download_packages(disk: Disk, checkout: Path) -> None:
    """Download the packages that a checkout needs to where a disk's pip finds them."""
    (disk.files / "etc").mkdir(exist_ok=True)
    (disk.files / "etc" / "pip.conf").write_text(_PIP_CONFIGURATION)
    _download_locked(sys.executable, checkout, _LOCKS, disk.files / "opt" / "packages")


def _download_locked(python: str, checkout: Path, names: tuple[str, ...], target: Path) -> None:
    locks = [f"--requirement={checkout}/requirements/{name}.lock" for name in names]
    pip = [sys.executable, "-m", "pip", f"--python={python}", "--disable-pip-version-check", "--quiet"]
    subprocess.run([*pip, "download", "--require-hashes", *locks, "--dest", target], check=True)


def run_on_disk(disk: Disk, commands: str) -> None:
    """Run commands on a disk, without booting it."""
    group = ControlGroup()
    container = disk.build_container_command("--private-network", "--pipe", "--as-pid2", "bash", "-e", "-c", commands)
    try:
        subprocess.run(group.wrap_command(container), stdin=subprocess.DEVNULL, check=True)
    finally:
        group.remove()
