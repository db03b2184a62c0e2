"""``keystead host grow`` on real hosts, whose disks lose what was not flushed.

``test_whole_life.py`` grows hosts that were upgraded and restored.
"""

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import own_database, pages
from tests.hosts.joining import approve, wait_for_status
from tests.hosts.machines import Disk, Machine
from tests.hosts.one_host import OPERATOR_KEYS, set_up_host
from tests.hosts.site import Ciphertext, Site
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]

(GROW,) = pages.read_commands(own_database.PAGE, "Convert a single host")
BACK_UP = "mkdir -p /mnt/backup && keystead backup setup --to /mnt/backup --recovery-key recovery.key"
HAS_SWITCHED = "grep -q ^repository /var/lib/keystead/installation.toml"


@pytest.fixture
def site(image: Disk, tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, image, stack, disk_bytes=3 << 30)


def run_until(host: Machine, condition: str) -> None:
    """Start the command in the unit ``grow``, and leave it stopped at the first failpoint where a condition holds."""
    stepping = (
        "import signal, subprocess, sys; from keystead.core import failpoints; from keystead.cli.app import run_cli;"
        "failpoints.set_failpoint_hook(lambda _: subprocess.call(['sh', '/run/condition'])"
        " or signal.raise_signal(signal.SIGSTOP)); run_cli(sys.argv[2:])"
    )
    host.write("/run/condition", condition)
    python = "$(dirname $(realpath /usr/local/bin/keystead))/python"
    host.run(f'systemd-run --collect --unit grow {python} -c "{stepping}" {GROW}')
    wait_until(lambda: host.run("ps -o state= $(systemctl show --property=MainPID --value grow)") == "T")


def require_grown(site: Site, host: Machine, ciphertexts: list[Ciphertext]) -> None:
    for ciphertext in [*ciphertexts, Ciphertext(site)]:
        ciphertext.require_decrypted()
    assert own_database.query(host, "SELECT count(*) FROM keys") == str(len(ciphertexts) + 1)
    assert not host.run("find /etc /var/lib/keystead -name 'growing*' -o -name 'keystead.sqlite*'")
    wait_for_status(host, "keys can be used")


def test_a_host_with_services_and_backups_grows_and_can_invite(site: Site) -> None:
    host = set_up_host(site, " --kmip --identity --events")
    host.run("mkdir -p /mnt/archive && keystead host add-service audit --audit-archive /mnt/archive")
    host.run("touch /etc/keystead/key-stores.toml && keystead host add-service keystores")
    host.run(BACK_UP)
    old = Ciphertext(site)
    list_modules = "systemctl show --property=MainPID 'keystead-module@*' | sort"
    modules = host.run(list_modules)
    assert "does not resolve" in host.try_run(GROW.replace("host-a.example", "host-a..example")).stdout

    client, failures = site.create_client(host.name, retries=SINGLE_ATTEMPT_RETRIES), []
    host.run(f"systemd-run --unit grow sh -c '{GROW} > /run/output 2>&1; echo $? > /run/status'")

    def is_done() -> bool:
        began = time.monotonic()
        if get_outcome(client.encrypt, KeyId=old.key, Plaintext=b"1") != "served":
            failures.extend((began, time.monotonic()))
        return not host.try_run("test -s /run/status").returncode

    wait_until(is_done)
    assert host.run("cat /run/status") == "0", host.run("cat /run/output")
    print(f"{host.run('cat /run/output')}\nrequests failed for {failures[-1] - failures[0]:.1f} s")  # noqa: T201 - for -s

    require_grown(site, host, [old])
    assert host.run(list_modules) == modules
    host.run("keystead access grant admin --job admin")
    assert "(keys: 2)" in host.run("keystead backup drill --recovery-key recovery.key")
    wait_until(lambda: "does not answer" not in host.try_run("keystead status").stdout)
    host.run("keystead backup now")
    assert json.loads(host.run(f"{GROW} --json 2> /dev/null"))["name"] == "host-a"
    assert "with the name 'host-a'" in host.try_run(GROW.replace("--name host-a", "--name other")).stdout
    link = "/var/lib/keystead/link/operator_key.pub"
    approve(site, host, f"keystead domain request add-operator host-a {link} --permission link", OPERATOR_KEYS)
    host.run("keystead host invite invitation.json")


def test_the_host_serves_after_a_kill_or_a_power_cut_on_either_side_of_the_switch(site: Site) -> None:
    host = set_up_host(site)
    host.run("sync --file-system /etc")
    ciphertexts = [Ciphertext(site)]
    is_copied = "test -e /var/lib/keystead/installation.toml.new"

    run_until(host, is_copied)
    host.run("systemctl kill --signal KILL grow && rm /var/lib/keystead/installation.toml.new")
    ciphertexts.append(retry_until_success(lambda: Ciphertext(site)))

    for condition in ("test -e /etc/keystead/database.toml", is_copied, HAS_SWITCHED):
        run_until(host, condition)
        host.lose_power()
        host.boot()
        assert "host grow" in wait_for_status(host, "keys can be used")
        site.wait_until_served()
        ciphertexts.append(Ciphertext(site))

    host.run(HAS_SWITCHED)
    run_twice(lambda *words: host.try_run(f"keystead {' '.join(words)} 2> /dev/null"), "host grow", *GROW.split()[3:])
    require_grown(site, host, ciphertexts)
