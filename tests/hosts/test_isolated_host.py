"""Follows ``install.md`` on a minimal Debian that reaches no package index, and whose root has umask 027."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.acceptance.probes import wait_until
from tests.hosts import debian, images, pages
from tests.hosts.machines import Disk, Machine, can_lock_memory
from tests.hosts.site import Ciphertext, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]

PAGE = "install.md"
*DOWNLOAD_COMMANDS, UNPACK_COMMAND, INSTALL_COMMAND = pages.read_commands(PAGE, "Without internet access")
IN_CHECKOUT = f"umask 027; cd {images.CHECKOUT}"
FIND_OWN_FILES = "find /etc /opt /usr/local /var/lib -path '*keystead*' ! -path /var/lib/keystead"


@pytest.fixture
def image() -> Iterator[Disk]:
    """Return a disk with nothing but the checkout that a connected computer has prepared."""
    system, checkout = debian.bootstrap(debian.CODENAMES[12]), images.CHECKOUT.lstrip("/")
    with TemporaryDirectory(prefix="keystead-image-") as folder:
        connected, isolated = (Disk(Path(folder, name), system=system) for name in ("connected", "isolated"))
        images.copy_checkout(connected.files / checkout)
        debian.run_with_network(connected, "\n".join([IN_CHECKOUT, debian.INSTALL_PYTHON_SCRIPT, *DOWNLOAD_COMMANDS]))
        shutil.copytree(connected.files / checkout, isolated.files / checkout)
        images.run_on_disk(isolated, "truncate --size=0 /etc/resolv.conf; systemctl mask console-getty systemd-logind")
        yield isolated


def set_up_with_closed_directories(site: Site, host: Machine) -> None:
    host.run("umask 027; mkdir -p /mnt/backup /mnt/share/archive")
    initializing, backing_up = pages.read_commands("production.md", "3. Set up the host")
    if not can_lock_memory():
        assert "lift the limit of locked memory" in host.try_run(initializing).stdout
    printed = site.type_command(host, pages.substitute(initializing, {"/mnt/archive": "/mnt/share/archive"}))
    printed += host.try_run(backing_up).stdout
    cures = re.findall(r"chmod .*", printed)
    assert cures == ["chmod go+x /mnt/share", "chmod go+x /mnt/backup"], printed
    host.run("\n".join([*cures, backing_up]))


def test_an_isolated_host_is_installed_upgraded_and_uninstalled(site: Site) -> None:
    host = site.create_machine("keys")
    assert "install.md#python" in host.try_run(f"{IN_CHECKOUT}; {INSTALL_COMMAND}").stdout
    host.run(f"{IN_CHECKOUT}; {UNPACK_COMMAND}")
    failure = host.try_run(f"{IN_CHECKOUT}; PIP_NO_INDEX=1 deploy/systemd/install")
    assert failure.returncode
    assert "install.md#without-internet-access" in failure.stdout
    host.run(f"{IN_CHECKOUT}; {INSTALL_COMMAND}; /opt/keystead-patroni/bin/patroni --version")
    set_up_with_closed_directories(site, host)
    site.add_serving_host(host)
    old = Ciphertext(site)

    host.run(f"""{IN_CHECKOUT}; sed -i '/^__version__/s/"$/+next"/' src/keystead/__init__.py; {INSTALL_COMMAND}""")
    host.run("keystead upgrade host")
    assert "+next" in host.run("ps -ww -o args -u keystead-module")
    old.require_decrypted()
    wait_until(lambda: host.run("find /mnt/share/archive -name '*.log.gz'"))
    site.type_section(host, "production.md", "6. Rehearse a restore")

    site.type_section(host, PAGE, "Uninstall")
    assert not host.run(FIND_OWN_FILES)
    assert "keystead" not in host.run("cat /etc/passwd /etc/group")
    assert not host.run("systemctl list-units --no-legend --state=active,activating 'keystead*'")
    assert host.run("ls /mnt/backup")
