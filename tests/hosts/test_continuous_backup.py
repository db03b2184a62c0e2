"""The page on continuous backup, typed into a host under systemd."""

import json
from contextlib import closing
from pathlib import Path

import boto3
import pytest
from botocore.config import Config

from tests import object_store
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import patiently
from tests.hosts import images, pages
from tests.hosts.machines import Machine
from tests.hosts.one_host import SERVING, founded
from tests.hosts.site import CLIENTS, Ciphertext, Site
from tests.hosts.test_one_host import replaced

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]
PAGE = "continuous-backup.md"
DATA = "--data /var/lib/keystead"


def read_report(host: Machine) -> dict:
    """Return what ``status`` says of the continuous backup; nothing while the host is starting."""
    return json.loads(host.attempt(f"keystead status --json {DATA}").stdout or "{}").get("continuous_backup") or {}


def wait_for_user(host: Machine, user: str, target: str) -> None:
    """Create a user, and return once a restore has it and all keys."""
    host.run(f"runuser -u keystead-authentication -- keystead principal put user/{user} {DATA}")
    check = f"rm -rf drill && keystead restore keystead.backup --changes-from {target} --data drill"
    wait_until(lambda: user in host.run(f"{check} && keystead principal list --data drill"))


def test_a_lost_host_is_restored_with_its_later_changes_from_a_directory(site: Site) -> None:
    host = founded(site)
    host.run("mkdir -p /mnt/backup")
    site.follow(host, PAGE, "Under systemd")
    host.lose_power()
    host.boot()
    site.wait_until_served()
    later = Ciphertext(site)
    wait_for_user(host, "alice", "/mnt/backup")
    wait_until(lambda: read_report(host).get("failing") is False and not read_report(host)["needs_full_backup"])
    copies = "/run/keystead/register-copies/authentication"
    assert host.run(f"ls {copies}").split() == ["credentials.sealed"]
    assert host.attempt(f"runuser -u keystead-cryptography -- cat {copies}/credentials.sealed").returncode

    host.run("systemctl stop keystead-register-copy-authentication")
    wait_until(lambda: read_report(host).get("failing"))
    host.run(f"keystead backup continuous --off {DATA}")
    assert not host.run("find /etc/systemd/system -name '*register-copy*' -o -name 'continuous-backup*'")

    host = replaced(site, host, "keystead.backup", "/mnt/backup")
    host.run("mkdir -p /mnt && mv mnt/backup /mnt/")
    restoring, starting = pages.commands(PAGE, "Restore")
    site.type(host, restoring)
    site.type(host, starting + SERVING)
    site.serve_from(host)
    later.require_decrypted()
    assert "alice" in host.run(f"runuser -u keystead-authentication -- keystead principal list {DATA}")


def test_the_coordinator_reaches_a_bucket_from_its_sandbox(site: Site, tmp_path: Path) -> None:
    with object_store.running_object_store(tmp_path / "store", CLIENTS):
        host = founded(site)
        site.type(host, f"cd {images.CHECKOUT} && {pages.quoted(PAGE, 'To an S3 bucket', 'deploy/systemd/install')}")
        endpoint = f"http://{CLIENTS}:{object_store.PORT}"
        values = {"ACCESS-KEY-ID": object_store.ACCESS_KEY, "SECRET-ACCESS-KEY": object_store.SECRET}
        settings = pages.listings(PAGE, "To an S3 bucket", "toml")[0]
        host.write("s3.toml", pages.filled(settings, values | {"https://s3.example": endpoint}), 0o600)
        credentials = {"aws_access_key_id": object_store.ACCESS_KEY, "aws_secret_access_key": object_store.SECRET}
        with closing(
            boto3.client("s3", "us-east-1", endpoint_url=endpoint, config=Config(proxies={}), **credentials)
        ) as s3:
            patiently(lambda: s3.create_bucket(Bucket="backups"))
        site.type(host, f"{pages.commands(PAGE, 'To an S3 bucket')[0]} {DATA}")
        site.type(host, pages.BACKUP)
        wait_for_user(host, "alice", "s3://backups/keystead --s3-settings s3.toml")
