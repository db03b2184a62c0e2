"""A Debian 12 machine for 64-bit Arm under QEMU, without a disk or a network. Building it runs no Arm code."""

import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from tests.acceptance.service import REPOSITORY
from tests.hosts.images import PYTHON, PYTHON_PREFIX, PYTHON_VERSION

_PACKAGES = "libstdc++6,busybox-static,linux-image-cloud-arm64"
_WHEEL_PLATFORMS = ("manylinux2014_aarch64", *(f"manylinux_2_{minor}_aarch64" for minor in range(17, 37)))
_INIT_SCRIPT = """#!/bin/busybox sh
export PATH=/usr/bin:/usr/sbin:/bin:/sbin LANG=C.UTF-8
busybox mount -t proc proc /proc
busybox --install -s
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mkdir /dev/shm
mount -t tmpfs shm /dev/shm
mount -t tmpfs tmp /tmp
ip link set lo up
hostname localhost
cp -a /job /tmp/job
chown -R tester:tester /tmp/job
ulimit -l unlimited
su tester -c 'cd && /opt/keystead/bin/python -u job.py; echo "$(uname -m) exit status: $?"' 2>&1 | cat
poweroff -f
"""
_FILES = {
    "init": _INIT_SCRIPT,
    "etc/passwd": "root:x:0:0::/:/bin/sh\ntester:x:1000:1000::/tmp/job:/bin/sh\n",
    "etc/group": "root:x:0:\ntester:x:1000:\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    "opt/keystead/pyvenv.cfg": f"home = {PYTHON_PREFIX}/bin\n",
}


def run_on_arm(job: Path, folder: Path) -> None:
    """Run ``job.py`` in a copy of its directory, as a user who may lock memory, and require that it succeeds."""
    root = folder / "root"
    _unpack_debian(root)
    _install_keystead(root)
    shutil.copytree(job, root / "job")
    next(root.glob("boot/vmlinuz-*")).rename(folder / "vmlinuz")
    subprocess.run(["sh", "-c", "find . | cpio --quiet --create --format=newc > ../initrd"], cwd=root, check=True)
    # With -icount, the guest's clock counts instructions, so that slow emulation causes no timeouts.
    command = (
        "qemu-system-aarch64 -machine virt -cpu neoverse-n1 -accel tcg -icount shift=0 -m 4G -nodefaults -nic none"
        " -display none -no-reboot -serial file:console.log -kernel vmlinuz -initrd initrd"
        " -append 'console=ttyAMA0 quiet panic=-1 mitigations=off cryptomgr.notests secretmem.enable=1'"
    )
    subprocess.run(shlex.split(command), cwd=folder, check=True)
    console = (folder / "console.log").read_text()
    assert "aarch64 exit status: 0" in console, console


def _unpack_debian(root: Path) -> None:
    options = ("--quiet", "--variant=extract", "--architectures=arm64", f"--include={_PACKAGES}")
    subprocess.run(["unshare", "--mount", "mmdebstrap", *options, "bookworm", root], check=True)
    shutil.rmtree(root / "lib/modules")
    for name in ("dev", "proc", "sys", "tmp", "opt/keystead/bin"):
        (root / name).mkdir(parents=True, exist_ok=True)
    for name, text in _FILES.items():
        (root / name).write_text(text)
    (root / "init").chmod(0o755)


def _install_keystead(root: Path) -> None:
    python, library = root / PYTHON_PREFIX.lstrip("/"), f"lib/python{PYTHON_VERSION}"
    conda = [sys.executable, "-m", "tools.install_conda_packages", "--platform=linux-aarch64", f"--replace={python}"]
    subprocess.run([*conda, f"--final-path={PYTHON_PREFIX}", f"python={PYTHON_VERSION}"], cwd=REPOSITORY, check=True)
    packages = root / "opt/keystead" / library / "site-packages"
    command = [sys.executable, "-m", "pip", "--quiet", "install", "--no-compile", f"--target={packages}"]
    command += ["--only-binary=:all:", f"--python-version={PYTHON_VERSION}"]
    command += [f"--platform={name}" for name in _WHEEL_PLATFORMS]
    subprocess.run([*command, "--require-hashes", "-r", REPOSITORY / "requirements/run.lock"], check=True)
    shutil.copytree(REPOSITORY / "src/keystead", packages / "keystead", ignore=shutil.ignore_patterns("__pycache__"))
    (root / "opt/keystead/bin/python").symlink_to(PYTHON)
    # Bytecode is the same on all processors, and compiling it under emulation would take many minutes.
    subprocess.run([sys.executable, "-m", "compileall", "-q", packages, python / library], check=True)
