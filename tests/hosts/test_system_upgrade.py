"""A host with the built-in database survives the upgrade from Debian 12 to 13, and a change of its Python."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import debian, images, pages
from tests.hosts.one_host import set_up_host
from tests.hosts.site import Ciphertext, Site

INSTALL_COMMAND, UPGRADE_COMMAND = pages.read_commands("install.md", "Change to another Python")
UPGRADE_SCRIPT = """
sed --in-place s/bookworm/trixie/g /etc/apt/sources.list
apt-get --quiet update
apt-get --quiet --no-install-recommends --option Dpkg::Options::=--force-confold full-upgrade
apt-get --quiet autoremove
"""


def run_while_off(outside, host, commands):
    """Machines reach no mirror, so their disk is changed from a thread outside the site's network."""
    host.run("systemctl stop 'keystead-*'")
    host.lose_power()
    outside.submit(debian.run_with_network, host.disk, commands).result()
    host.boot()


def require_keys_usable(site, ciphertext):
    ciphertext.require_decrypted()
    retry_until_success(lambda: Ciphertext(site)).require_decrypted()


def install_other_python(outside, host):
    """Debian 13 has no Python that is new enough, so a second one from conda-forge stands in for it."""
    installing = debian.INSTALL_PYTHON_SCRIPT.replace(images.PYTHON_PREFIX, "/opt/other")
    run_while_off(outside, host, f"{installing}\ncd {images.CHECKOUT}\n{INSTALL_COMMAND}")


def test_the_host_keeps_running_and_then_moves_to_the_new_python():
    with TemporaryDirectory(prefix="keystead-site-") as folder, ThreadPoolExecutor(1) as outside, ExitStack() as stack:
        image = outside.submit(debian.build_image, Path(folder) / "image", 12).result()
        site = Site(Path(folder), image, stack)
        host = set_up_host(site, " --own-database --name host-a --address host-a.example:7601")
        ciphertext = Ciphertext(site)

        *updating, restarting = pages.read_commands("install.md", "Update Python")
        run_while_off(outside, host, "\n".join([UPGRADE_SCRIPT, *updating]))
        assert host.run("cat /etc/debian_version").startswith("13")
        require_keys_usable(site, ciphertext)
        assert "keystead-module@1.service is ready" in host.run(restarting)

        install_other_python(outside, host)
        require_keys_usable(site, ciphertext)
        host.run(UPGRADE_COMMAND)
        run_while_off(outside, host, f"rm -r {images.PYTHON_PREFIX}")
        require_keys_usable(site, ciphertext)


def test_a_host_whose_python_was_removed_is_repaired():
    with TemporaryDirectory(prefix="keystead-site-") as folder, ThreadPoolExecutor(1) as outside, ExitStack() as stack:
        site = Site(Path(folder), outside.submit(debian.build_image, Path(folder) / "image", 12).result(), stack)
        host = set_up_host(site)
        ciphertext = Ciphertext(site)
        install_other_python(outside, host)
        # Only after the boot, which does not finish while units keep failing.
        host.run(f"rm -r {images.PYTHON_PREFIX} && systemctl --no-block restart keystead.target")
        retry_until_success(lambda: host.run("journalctl --unit keystead-cryptography | grep 203/EXEC"))
        host.run(UPGRADE_COMMAND)
        require_keys_usable(site, ciphertext)
