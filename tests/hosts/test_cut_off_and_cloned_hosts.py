"""Two hosts that must not act for the domain: one that is cut off from the others, and a clone."""

import json
import subprocess
from typing import Any
from uuid import uuid4

import pytest

from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import joining, own_database, pages
from tests.hosts.machines import Disk, Machine
from tests.hosts.site import Ciphertext, Site
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]

IDENTITY_PORT = 7690
SERVICE_OPTIONS = " --identity --audit-archive /mnt/archive"
SHARING_SERVICES = ("audit", "authentication", "coordinator", "cryptography", "database", "link")
CUT_OFF_WORDS = "reaches neither the database's primary"


def set_up_hosts(site: Site) -> None:
    """Set up three hosts with the built-in database and an identity service. Each archives on its own disk."""
    first, *others = [own_database.create_machine(site, name) for name in joining.HOST_NAMES]
    _, founding, inviting, _ = pages.read_commands(own_database.PAGE, "Set it up")
    for host in (first, *others):
        host.run("mkdir -p /mnt/archive")
    site.type_command(first, founding + SERVICE_OPTIONS)
    site.add_serving_host(first)
    fingerprint = joining.find_fingerprint(site.type_command(first, inviting))
    for host in others:
        own_database.join(site, host, first, fingerprint, SERVICE_OPTIONS)
    for host in site.hosts.values():
        site.trust_certificate(host, "/etc/keystead/identity.pem")


def create_client(site: Site, host: Machine, service: str) -> Any:
    return site.create_client(host.name, service, IDENTITY_PORT, retries=SINGLE_ATTEMPT_RETRIES)


def write_trust_policy(effect: str, user: str) -> str:
    statement = {"Effect": effect, "Principal": {"AWS": user}, "Action": "sts:AssumeRole"}
    return json.dumps({"Version": "2012-10-17", "Statement": statement})


def read_identity_health(host: Machine) -> str:
    return host.try_run("keystead health --config /etc/keystead/identity.toml").stdout


def require_no_sessions_from_a_cut_off_host(site: Site) -> None:
    servers = own_database.wait_for_healthy_cluster(site)
    primary, stray = servers["primary"], servers["standby"]
    iam = create_client(site, primary, "iam")
    user = retry_until_success(lambda: iam.create_user(UserName="alice"))["User"]["Arn"]
    role = iam.create_role(RoleName="job", AssumeRolePolicyDocument=write_trust_policy("Allow", user))["Role"]["Arn"]
    key = iam.create_access_key(UserName="alice")["AccessKey"]
    root = site.credentials
    site.credentials = root | {"aws_access_key_id": key["AccessKeyId"], "aws_secret_access_key": key["SecretAccessKey"]}
    sts = create_client(site, stray, "sts")
    site.credentials = root

    def assume_role() -> str:
        return get_outcome(sts.assume_role, RoleArn=role, RoleSessionName="job")

    wait_until(lambda: assume_role() == "served")
    stray.network.drop("INPUT", "OUTPUT", peers=[host.address for host in site.hosts.values() if host is not stray])
    iam.update_assume_role_policy(RoleName="job", PolicyDocument=write_trust_policy("Deny", user))
    early = sts.assume_role(RoleArn=role, RoleSessionName="early")["Credentials"]
    wait_until(lambda: CUT_OFF_WORDS in read_identity_health(stray))
    assert assume_role() == "ServiceUnavailable"
    assert get_outcome(create_client(site, stray, "iam").list_users) == "ServiceUnavailable"

    stray.run("systemctl restart keystead-authentication")
    wait_until(lambda: CUT_OFF_WORDS in read_identity_health(stray))
    assert assume_role() == "ServiceUnavailable"

    assert "issues sessions" in stray.run("keystead host emergency on --yes")

    def run(*words):
        return stray.try_run(f"keystead {' '.join(words)} 2>/dev/null")

    run_twice(run, "host emergency on", "--yes")
    assert assume_role() == "served"
    run_twice(run, "host emergency off")
    assert assume_role() == "ServiceUnavailable"

    stray.network.stop_dropping()
    outcomes: list[str] = []
    wait_until(lambda: outcomes.append(assume_role()) or outcomes[-1] != "ServiceUnavailable")
    assert outcomes[-1] == "AccessDenied"

    site.credentials = root | {
        "aws_access_key_id": early["AccessKeyId"],
        "aws_secret_access_key": early["SecretAccessKey"],
        "aws_session_token": early["SessionToken"],
    }
    identify = create_client(site, primary, "sts").get_caller_identity
    site.credentials = root
    assert get_outcome(identify) == "served"
    primary.run("keystead principal end-sessions role/job")
    wait_until(lambda: get_outcome(identify) != "served")


def boot_clone(site: Site, original: Machine, disk: Disk) -> Machine:
    """Start a copy of a host's disk beside that host, with a new machine ID and its own address."""
    original.lose_power()
    for part in ("files", "usr"):
        subprocess.run(["cp", "--archive", original.disk.folder / part, disk.folder], check=True)
    (disk.files / "etc" / "machine-id").write_text(f"{uuid4().hex}\n")
    original.boot()
    return site.create_machine("clone", disk)


def wait_until_services_wait(clone: Machine) -> None:
    for service in SHARING_SERVICES:
        probe = f"keystead health --config /etc/keystead/{service}.toml"
        wait_until(lambda probe=probe: "may be a clone" in clone.try_run(probe).stdout)


def require_no_changes_from_a_clone(site: Site, disk: Disk) -> None:
    ciphertext = Ciphertext(site)
    original = own_database.wait_for_healthy_cluster(site)["standby"]
    clone = boot_clone(site, original, disk)
    list_archive = "find /mnt/archive -type f | sort"
    archived = clone.run(list_archive)
    wait_until_services_wait(clone)
    for command in ("status", "access grant tester --job admin", "upgrade finish"):
        refused = clone.try_run(f"keystead {command}")
        assert refused.returncode
        assert "keystead take-over" in refused.stdout
    assert "may be a clone" in clone.run("keystead upgrade host")
    wait_until_services_wait(clone)
    assert {"etcd", "patroni", "postgres"}.isdisjoint(clone.run("ps -e -o comm=").split())
    assert not clone.run("ss --no-header --tcp state connected")
    assert clone.run(list_archive) == archived
    ciphertext.require_decrypted()
    assert "tester" not in original.run("keystead principal list")
    own_database.wait_for_healthy_cluster(site)

    # A host that only got a new ID looks the same, and takes over.
    clone.lose_power()
    original.run("; ".join([*pages.read_commands("disaster-recovery.md", "Copies and clones"), "sync"]))
    original.lose_power()
    original.boot()
    wait_until_services_wait(original)
    original.run(
        joining.find_printed_command(original.try_run("keystead status").stdout, "keystead take-over") + " --yes"
    )
    ciphertext.require_decrypted()
    own_database.wait_for_healthy_cluster(site)
    assert "may be a clone" not in original.try_run("keystead status").stdout


def test_neither_a_cut_off_host_nor_a_clone_acts_for_the_domain(
    site: Site, image: Disk, tmp_path_factory: pytest.TempPathFactory
) -> None:
    set_up_hosts(site)
    require_no_sessions_from_a_cut_off_host(site)
    require_no_changes_from_a_clone(site, Disk(tmp_path_factory.mktemp("clone") / "disk", image))
