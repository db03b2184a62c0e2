"""The everyday jobs on a host of ``production.md``, where each service has its own user, and operators use sudo."""

import shlex

import pytest

from tests.hosts import own_database, pages
from tests.hosts.machines import Machine
from tests.hosts.site import Site
from tests.life.everyday_jobs import PLAINTEXT, Operator, run_everyday_jobs, shorten_retirement
from tests.life.story import retry_slowly
from tests.programs import require_program, require_root

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]

USER = "kms-operator"
PACKAGES_BY_PROGRAM = {
    "ip": "iproute2",
    "/usr/bin/dbus-daemon": "dbus",
    "/usr/bin/etcd": "etcd-server",
    "/usr/bin/pg_ctlcluster": "postgresql",
    "/usr/bin/sudo": "sudo",
    "/usr/bin/systemd-nspawn": "systemd-container",
}


@pytest.fixture(scope="session", autouse=True)
def require_machines() -> None:
    """With this scope, it runs before the image is built."""
    require_root()
    for program, package in PACKAGES_BY_PROGRAM.items():
        require_program(program, package)


def log_in(host: Machine) -> Operator:
    """Return the shell of a new user who may use sudo, and who has copies of root's keys."""
    host.run(f"useradd --create-home {USER}")
    host.write("/etc/sudoers", f"{USER} ALL=(ALL) NOPASSWD: ALL\n", 0o440)
    host.run(f"install --owner {USER} --mode 600 operator_key recovery.key ~{USER}")
    host.run(f"rm recovery.key && mv ~{USER}/recovery.key ~{USER}/safe")
    shell = f"cd ~{USER} && runuser --user {USER} -- bash -c"
    return Operator(
        lambda command: host.try_run(f"{shell} {shlex.quote(command)}"),
        keystead="sudo keystead",
        client="sudo keystead",
        drill="backup drill --recovery-key /dev/stdin < <(cat safe)",  # a key in a file would count as left on the host
    )


def survive_bad_edits(host: Machine) -> None:
    """Neither a setting with which a service cannot start nor an edit of a generated file takes the host down."""
    host.run("cp /etc/keystead/keystead.toml good.toml")
    host.run("""printf '[overrides.cryptography]\\noperator_key = "/missing"\\n' >> /etc/keystead/keystead.toml""")
    assert "former settings again" in host.try_run("keystead host apply 2>&1").stdout
    host.run("keystead health --config /etc/keystead/cryptography.toml")

    host.run("echo 'most_keys = 200000' >> /etc/keystead/cryptography.toml && systemctl restart keystead.target")
    retry_slowly(lambda: host.run("keystead status"))
    check = host.try_run("keystead status --check").stdout
    assert "is not applied: overrides.cryptography.operator_key" in check
    assert "most_keys = 200000" in check
    host.run("cp good.toml /etc/keystead/keystead.toml && rm /etc/keystead/cryptography.toml.edited-1")


def test_the_everyday_jobs_work_through_sudo_before_and_after_the_host_grows(site: Site) -> None:
    site.share_directories("/mnt/backup", "/mnt/archive")
    host = own_database.create_machine(site, "keys")
    site.type_section(host, "production.md", "3. Set up the host")
    site.search_for_secrets(host, "operator_key", "recovery.key", "credentials")
    host.apply("[overrides.coordinator]\nrotation_settle = 1")
    survive_bad_edits(host)
    operator = log_in(host)
    operator.wait_for("sudo keystead domain status")
    operator.run("host declare-encryption 'by the provider'")
    operator.run("host remove-operator-key ~root/operator_key --copy-sha256 $(sha256sum operator_key | head -c 64)")
    shorten_retirement(operator)
    run_everyday_jobs(operator, "sqlite")

    (growing,) = pages.read_commands(own_database.PAGE, "Convert a single host")
    operator.run_shell(f"sudo {pages.substitute(growing, {'host-a': host.name})}")
    run_everyday_jobs(operator, "postgresql")
    assert operator.run_client("decrypt sqlite.sealed --profile sqlite-admin") == PLAINTEXT
