"""The page on continuous backup, typed into a host under systemd."""

import json
from contextlib import closing
from pathlib import Path

import boto3
import pytest
from botocore.config import Config

from tests import object_store
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import pages
from tests.hosts.machines import Machine
from tests.hosts.one_host import PUBLIC_LISTEN_OPTIONS, set_up_host
from tests.hosts.replacement import replace_lost_host
from tests.hosts.site import CLIENT_ADDRESS, Ciphertext, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]
PAGE = "docs/reference/backups.md"
DATA_OPTION = "--data /var/lib/keystead"


def read_report(host: Machine) -> dict:
    """Return what ``status`` says of the continuous backup; nothing while the host is starting."""
    return (
        json.loads(host.try_run(f"keystead status --json {DATA_OPTION}").stdout or "{}").get("continuous_backup") or {}
    )


def create_user_and_wait_for_backup(host: Machine, user: str, target: str) -> None:
    """Create a user, and return once a restore has it and all keys."""
    host.run(f"runuser -u keystead-authentication -- keystead principal put user/{user} {DATA_OPTION}")
    check = f"rm -rf drill && keystead restore --from {target} --recovery-key recovery.key --data drill"
    wait_until(lambda: user in host.run(f"{check} && keystead principal list --data drill"))


def test_a_lost_host_is_restored_with_its_later_changes_from_a_directory(site: Site) -> None:
    host = set_up_host(site)
    host.run("mkdir -p /mnt/backup")
    site.type_command(host, pages.read_backup_setup())
    host.lose_power()
    host.boot()
    site.wait_until_served()
    assert "proved" in retry_until_success(lambda: host.run("keystead backup now"))
    assert "proved" in host.run("keystead backup drill --recovery-key recovery.key")
    assert "PrivateNetwork=yes" in host.run("systemctl show keystead-backup.service")
    for secret in ("backup-writer/keys", "module-1/module.sealed"):
        assert host.try_run(f"runuser -u keystead-coordinator -- cat /var/lib/keystead/{secret}").returncode
    assert "keep the earlier ones" in host.run("keystead backup recipient add --recovery-key second.key")
    assert not host.run("find /var/lib/keystead/authentication /var/lib/keystead/coordinator -user root")
    later = Ciphertext(site)
    create_user_and_wait_for_backup(host, "alice", "/mnt/backup")
    wait_until(lambda: read_report(host).get("failing") is False and not read_report(host)["needs_full_backup"])
    copies = "/run/keystead/register-copies/authentication"
    assert host.run(f"ls {copies}").split() == ["credentials.sealed"]
    assert host.try_run(f"runuser -u keystead-cryptography -- cat {copies}/credentials.sealed").returncode

    host.run("systemctl stop keystead-register-copy-authentication")
    wait_until(lambda: read_report(host).get("failing"))
    host.run(f"keystead backup continuous --off {DATA_OPTION}")
    assert not host.run(
        "find /etc/systemd/system -name '*register-copy*' -o -name 'continuous-backup*' -o -name '*.path'"
    )

    host = replace_lost_host(site, host, "recovery.key", "/mnt/backup")
    host.run("mkdir -p /mnt && mv mnt/backup /mnt/")
    restoring, starting = pages.find_commands("restore.md", "Restore a production host", "/mnt/backup", "init")
    site.type_command(host, restoring)
    site.type_command(host, starting + PUBLIC_LISTEN_OPTIONS)
    site.add_serving_host(host)
    later.require_decrypted()
    assert "alice" in host.run(f"runuser -u keystead-authentication -- keystead principal list {DATA_OPTION}")


def test_the_coordinator_reaches_a_bucket_from_its_sandbox(site: Site, tmp_path: Path) -> None:
    with object_store.running_object_store(tmp_path / "store", CLIENT_ADDRESS):
        host = set_up_host(site)
        endpoint = f"http://{CLIENT_ADDRESS}:{object_store.PORT}"
        values = {"ACCESS-KEY-ID": object_store.ACCESS_KEY, "SECRET-ACCESS-KEY": object_store.SECRET}
        settings = pages.read_listings(PAGE, "To an S3 bucket", "toml")[0]
        host.write("s3.toml", pages.substitute(settings, values | {"https://s3.example": endpoint}), 0o600)
        credentials = {"aws_access_key_id": object_store.ACCESS_KEY, "aws_secret_access_key": object_store.SECRET}
        with closing(
            boto3.client("s3", "us-east-1", endpoint_url=endpoint, config=Config(proxies={}), **credentials)
        ) as s3:
            retry_until_success(lambda: s3.create_bucket(Bucket="backups"))
        site.type_command(host, f"{pages.read_commands(PAGE, 'To an S3 bucket')[0]} {DATA_OPTION}")
        create_user_and_wait_for_backup(host, "alice", "s3://backups/keystead --s3-settings s3.toml")
