"""Follows ``production.md`` on Debian 12's own kernel, with a TPM, and without adding an option to any command."""

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.hosts import images, pages
from tests.hosts.virtual_machines import VirtualMachine, build_root_disk

pytestmark = [pytest.mark.slow, pytest.mark.timeout(7_200)]

PAGE = "production.md"
KEY_DISK_BYTES = 10 * 1000**3
PREREQUISITES = """
apt-get --quiet install grub2-common
mkdir -p /boot/grub /mnt/backup /mnt/archive
echo '/dev/vdc /mnt/backup ext4 defaults' >> /etc/fstab
echo '/dev/vdd /mnt/archive ext4 defaults' >> /etc/fstab
echo '127.0.0.1 localhost keys.example' > /etc/hosts
"""


def read_script(heading: str) -> str:
    return "\n".join(pages.read_commands(PAGE, heading))


@pytest.fixture
def system() -> Iterator[Path]:
    """Return a directory with a system disk on which Keystead is installed, and the storage that survives a host."""
    with TemporaryDirectory(prefix="keystead-vm-") as name:
        build_root_disk(Path(name), PREREQUISITES + read_script("Install the tools"))
        for disk in ("backup.img", "archive.img"):
            subprocess.run(["mkfs.ext4", "-q", disk, "4G"], cwd=name, check=True)
        yield Path(name)


@contextmanager
def create_host(system: Path) -> Iterator[VirtualMachine]:
    with TemporaryDirectory(prefix="keystead-vm-") as name:
        host = VirtualMachine(Path(name), system, KEY_DISK_BYTES)
        host.further_disks = [system / "backup.img", system / "archive.img"]
        try:
            yield host
        finally:
            host.lose_power()


def enable_secret_memory(host: VirtualMachine) -> str:
    """Return the kernel's options from GRUB's new menu. QEMU takes the place of GRUB, and loads the kernel."""
    host.run(pages.substitute(read_script("On Debian 12"), {"reboot": "sync"}))
    _, _, *options = host.run(r"grep --max-count=1 '^\s*linux\s' /boot/grub/grub.cfg").split()
    host.lose_power()
    host.boot("own", " ".join(options))
    return " ".join(options)


def require_strict_modules(host: VirtualMachine) -> None:
    host.run("grep -x 'strict = true' /etc/keystead/module-1.toml")
    host.run("grep -q secretmem /proc/$(systemctl show --property=MainPID --value keystead-module@1)/maps")


def test_the_production_guide_works_as_written(system: Path) -> None:
    with create_host(system) as host:
        host.boot("own")
        assert host.run("uname --kernel-release").startswith("6.1.")
        status, refusal = host.try_run(read_script("3. Set up the host"))
        assert status
        assert "secretmem.enable=1" in refusal
        assert not host.run("find /etc /var/lib /root -name 'keystead*' -o -name operator_key")

        kernel_options = enable_secret_memory(host)
        host.run(read_script("Create the volume"))
        host.run(read_script("3. Set up the host"))
        require_strict_modules(host)

        digest = host.run("sha256sum operator_key").split()[0]
        removing = pages.substitute(read_script("4. Take the secrets off the host"), {"DIGEST": digest})
        assert "missing:" not in host.run(removing)
        host.run("mv /run/payroll-app.profile .\n".join(pages.read_blocks(PAGE, "5. Give an application a key")))
        host.run(read_script("6. Rehearse a restore"))
        host.run(f"cd {images.CHECKOUT}\n{pages.read_upgrade_script()}")
        kept = host.run("sync; tar --create --gzip recovery.key payroll-app.profile salaries.encrypted | base64")

    with create_host(system) as host:
        host.boot("own", kernel_options)
        host.run(read_script("Create the volume"))
        host.run(f"echo {shlex.quote(kept)} | base64 --decode | tar --extract --gzip")
        host.run(pages.read_restore_script())
        require_strict_modules(host)
        for command in pages.find_commands(PAGE, "5. Give an application a key", "import payroll-app", "decrypt "):
            host.run(command)
        assert host.run("cat salaries.decrypted") == "salaries\n"
