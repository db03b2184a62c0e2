"""Under systemd, the coordinator and the archiver start whatever the state of their shares, and then go on."""

import pytest

from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.hosts.one_host import set_up_host
from tests.hosts.site import Ciphertext, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]
UNITS = "keystead-coordinator keystead-audit"
FSTAB = """\
/dev/absent /mnt auto noauto 0 0
/srv/share/backup /mnt/backup none bind,nofail 0 0
/srv/share/archive /mnt/archive none bind,nofail 0 0
"""
GO_STALE = (
    "[ -e /dev/fuse ] || mknod /dev/fuse c 10 229; for point in /mnt/backup /mnt/archive; do "
    "mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other gone $point 3<>/dev/fuse; done"
)
"""Covers both shares with a file system whose server is gone."""


def test_backups_and_archives_go_on_after_a_stale_and_a_late_mount(site: Site) -> None:
    host = set_up_host(site)
    host.write("/etc/fstab", FSTAB)
    host.run("mkdir -p /srv/share/backup /srv/share/archive /mnt/backup /mnt/archive")
    host.run("mount /mnt/backup && mount /mnt/archive")
    host.run("keystead host add-service audit --audit-archive /mnt/archive")
    host.run("keystead backup setup --to /mnt/backup --recovery-key recovery.key")

    host.run(GO_STALE)
    assert host.try_run("stat /mnt/backup").returncode
    host.run(f"systemctl restart {UNITS}")
    retry_until_success(lambda: Ciphertext(site))

    host.run(f"umount --lazy /mnt/backup /mnt/archive /mnt/backup /mnt/archive && systemctl restart {UNITS}")
    wait_until(lambda: "not mounted" in host.run("journalctl -u keystead-audit"))
    assert not host.run("find /mnt -mindepth 2")

    host.run("rm -rf /srv/share/archive/* && mount /mnt/backup && mount /mnt/archive")
    assert "proved" in retry_until_success(lambda: host.run("keystead backup now"))
    wait_until(lambda: host.run("find /srv/share/archive -type f"))
