"""Follows ``incidents.md`` on real hosts, and then tries a backup that was stolen with its recovery key."""

import re
import subprocess
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.acceptance.incident import Ciphertexts, KeptCopy, Report, read_step
from tests.acceptance.probes import get_outcome
from tests.hosts import joining, one_host, own_database, pages
from tests.hosts.machines import Disk, Machine, can_lock_memory
from tests.hosts.site import Ciphertext, Site
from tests.life.story import retry_slowly

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2400)]
ADD_OPTIONS = "--yes" if can_lock_memory() else "--yes --join-options=--no-strict"
PATRONICTL = "runuser -u keystead-database -- /opt/keystead-patroni/bin/patronictl -c /var/lib/keystead/database/patroni.yml"  # fmt: skip  # noqa: E501
START_OLD_LINK = """
tar --extract --directory /
domain=$(cat /var/lib/keystead/module-1/pin)
cat > link.toml <<END
operator_key = "/var/lib/keystead/link/operator_key"
domain_directory = "/var/lib/keystead/domain"
domain = "$domain"
host = "127.0.0.1"
sockets = "unix:/var/lib/keystead/link/HOST/ROLE"
peers = [{{ name = "{peer}", address = "{peer}.example:7601", services = ["module-1"] }}]
END
cp documents/* /var/lib/keystead/domain
rm /var/lib/keystead/domain/machines  # this stops a clone by mistake, but no thief
systemd-run --quiet --unit link-to-{peer} --same-dir keystead serve link --config link.toml
"""


class Incident:
    """The steps that are the same for any number of hosts."""

    def __init__(self, site: Site, host: Machine, folder: Path) -> None:
        """Steal the backups. ``host`` has the operator's key and the recovery key."""
        self._site, self._folder = site, folder
        host.run("keystead domain request --sign-with operator_key change-parameters --retirement 1s")
        self._key = Ciphertext(site).key
        self._stolen = dict(site.credentials)
        self._earlier = Ciphertexts.create(site.create_client(host.name), self._key)
        self._download(host, "stolen", "recovery.key")
        self._time = datetime.now(UTC).isoformat()

    def _download(self, host: Machine, name: str, recovery_key: str) -> None:
        host.run(
            f"keystead backup now && keystead restore --from /mnt/backup --recovery-key {recovery_key} --data {name}"
        )
        subprocess.run(
            ["tar", "--extract", "--no-same-owner"], input=host.read_archive(name), cwd=self._folder, check=True
        )

    def read_report(self, host: Machine, options: str = "") -> Report:
        host.run("echo 127.0.0.1 keys.example >> /etc/hosts")  # in place of a load balancer
        return Report(host.try_run(f"keystead status --exposed-at {self._time} --json {options}").stdout)

    def begin(self, host: Machine, *others: Machine) -> None:
        """Follow steps 1 to 4."""
        assert self.read_report(host).kinds[:3] == ["recovery-key", "operator-key", "module"]
        host.run(read_step("1.")[-1].replace("OLD_KEY_ID", self._stolen["aws_access_key_id"]))
        host.run("\n".join(read_step("2.")).replace("START", self._time))
        replace, drill, _ = read_step("3.")
        host.run(replace)
        for other in others:
            retry_slowly(lambda: self._require_first(host, "recovery-key"))
            host.copy("new.key", other)
            other.run(replace)
        host.run("\n".join((drill, "ssh-keygen -q -t ed25519 -N '' -f cy", *read_step("4."), "cp cy operator_key")))
        retry_slowly(lambda: self._require_first(host, "module"))

    def _require_first(self, host: Machine, kind: str) -> None:
        assert self.read_report(host).kinds[0] == kind

    def finish(self, host: Machine, terminal: Machine, destinations: str = "") -> None:
        """Follow steps 6 to 10."""
        site = self._site
        self._require_first(host, "domain-key")
        begin, drop = read_step("6.")
        host.run(f"{begin}\n{drop} --yes")
        for command in read_step("7."):
            self._require_first(host, "tls-key")
            terminal.run(f"{command} {destinations}")
        self._require_first(host, "identity-store")
        replace_keys, create_key, *_ = read_step("8.")
        exports = host.run(f"{replace_keys} >&2\n{create_key} > root.env && cat root.env")
        assert get_outcome(site.create_client(host.name).list_keys) == "none"  # it trusts the old certificates
        site.credentials |= {name.lower(): value for name, value in re.findall(r"(AWS_\w*KEY\w*)='?([^'\s]+)", exports)}
        site.add_serving_host(host)
        (rotate,) = self.read_report(host).list_commands("kms-keys")
        host.run(f'eval "$(keystead env)" && . ./root.env && {rotate}')
        host.run("\n".join(read_step("10.")).replace("TIME", self._time))
        assert not self.read_report(host).kinds
        self._later = Ciphertexts.create(site.create_client(host.name), self._key)
        self._download(host, "later", "new.key")
        newest = host.run("ls -t /mnt/backup/*/full-*.age").splitlines()[0]
        assert host.try_run(f"keystead restore --from {newest} --recovery-key recovery.key --data opened").returncode
        site.credentials = self._stolen
        assert get_outcome(site.create_client(host.name).list_keys) == "UnrecognizedClientException"

    def try_copy(self) -> None:
        copy = KeptCopy(self._folder / "stolen", self._stolen)
        assert copy.decrypt_alone(*self._earlier, *self._later) == [True, True, False, False]
        assert copy.decrypt_with(self._folder / "later", *self._later) == [False, False]
        copy.require_shut_out(self._folder / "later")


def create_site(stack: ExitStack, image: Disk) -> Site:
    """Unlike the fixture's, this site ends before the copy is started."""
    site = Site(Path(stack.enter_context(TemporaryDirectory(prefix="keystead-site-"))), image, stack)
    site.share_directories("/mnt/backup", "/mnt/archive")
    return site


def set_up_first_host(site: Site, host: Machine, options: str = "") -> None:
    init, setup = pages.read_commands("production.md", "3. Set up the host")
    site.type_command(host, f"{init} {options}\n{setup}")
    host.prepend("/etc/keystead/coordinator.toml", "rotation_settle = 5")
    host.run("systemctl restart keystead-coordinator")
    site.add_serving_host(host)
    retry_slowly(lambda: host.run("keystead domain status"))


def replace_first_module_by_hand(host: Machine) -> None:
    add, _, *stopping = pages.read_commands("add-and-remove-modules.md", "With systemd or another service manager")
    host.run(one_host.start_module(host, f"{add} --sign-with operator_key"))
    host.run("\n".join(("keystead module remove module-1 --sign-with operator_key", "number=1", *stopping)))


def test_one_host_replaces_its_modules_and_keys_in_place(image: Disk, tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = create_site(stack, image)
        host = site.create_machine("host-a")
        set_up_first_host(site, host)
        replace_first_module_by_hand(host)
        theft = Incident(site, host, tmp_path)
        (advised,) = set(theft.read_report(host).list_commands("module"))
        (time,) = re.findall(r"--exposed-at (\S+)", advised)
        listing = host.try_run(f"keystead status --exposed-at {time}").stdout
        assert 0 < len(re.findall(r"(?m)^ {6}\S", listing)) <= 15, listing
        theft.begin(host)
        (replace_keys,) = (command.replace("TIME", time) for command in read_step("On one host"))
        assert advised.replace("OPERATOR_KEY", "operator_key") == replace_keys
        host.run(f"{replace_keys} --yes")
        configurations = host.run("cat /etc/keystead/*.toml /var/lib/keystead/modules.toml")
        assert set(re.findall(r"module-(\d+)", configurations)) == {"4", "5"}
        assert "module-2/audit/1.log" in host.run("tar --list --file *-audit-trails.tar")
        host.run("systemctl restart keystead.target")
        retry_slowly(lambda: host.run("keystead status"))
        running = host.run("systemctl list-units --state=active 'keystead-module@*'")
        assert set(re.findall(r"module@(\d+)", running)) == {"4", "5"}
        theft.finish(host, host)
        host.run("keystead host declare-encryption 'by the provider' && rm operator_key cy recovery.key new.key")
        retry_slowly(lambda: host.run("keystead audit verify && keystead status --check"))
    theft.try_copy()


def start_old_link(machine: Machine, disk: bytes, peer: Machine) -> str:
    """Start a link with the stolen key and the newest documents, and return a command that uses it."""
    machine.run(
        "mkdir -p documents && tar --extract --strip-components 4 -C documents",
        peer.read_archive("/var/lib/keystead/domain"),
    )
    machine.run("rm -rf documents/*/ && systemctl stop 'link-to-*'\n" + START_OLD_LINK.format(peer=peer.name), disk)
    return f"keystead identify unix:/var/lib/keystead/link/{peer.name}/module-1"


def test_three_hosts_are_replaced_one_at_a_time(image: Disk, tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = create_site(stack, image)
        laptop = joining.create_laptop(site)

        def create_host(name: str) -> Machine:
            host = own_database.create_machine(site, name)
            joining.start_sshd(host, laptop)
            return host

        first, *others = map(create_host, joining.HOST_NAMES)
        set_up_first_host(site, first, "--own-database --name host-a --address host-a.example:7601")
        first.copy("operator_key", laptop)
        laptop.run(f"{pages.read_commands(joining.PAGE, 'Grow to three hosts')[-1]} {ADD_OPTIONS}")
        first.run(f"{PATRONICTL} edit-config --force --set member_slots_ttl=0")  # the drop would wait 30 minutes
        theft = Incident(site, first, tmp_path)
        disk = first.read_archive(
            "/var/lib/keystead/link/operator_key", "/var/lib/keystead/module-1/pin", "/var/lib/keystead/domain"
        )
        thief = site.create_machine("thief")
        identify = start_old_link(thief, disk, others[0])
        retry_slowly(lambda: thief.run(identify))
        thief.run("systemctl stop 'link-to-*'")

        theft.begin(first, *others)
        narrowed = theft.read_report(first, "--not-exposed host-b --not-exposed host-c")
        advised = list(dict.fromkeys(narrowed.list_commands("module")))
        assert advised[-1].endswith(" host-a")
        secrets = first.read_archive("operator_key", "new.key", "recovery.key")
        laptop.run("tar --extract", secrets)
        via = "host-b"
        for old, name in zip((first, *others), ("host-d", "host-e", "host-f"), strict=True):
            host = create_host(name)
            names = {"host-a": old.name, "host-b": via, "host-d": name}
            save, add, remove = (
                re.sub("host-[abd]", lambda found, names=names: names[found[0]], line)
                for line in read_step("On several hosts")
            )
            if old is first:
                values = {"OLD_HOST": "host-a.example", "NEW_HOST": "host-d.example", "OPERATOR_KEY": "operator_key"}
                save, add, remove = pages.substitute("\n".join(advised), values).splitlines()
            laptop.run(f"{save}\n{add} {ADD_OPTIONS}")
            laptop.run(f"{remove} --yes")
            old.lose_power()
            site.hosts.clear()
            retry_slowly(lambda host=host: host.run("keystead status"))
            retry_slowly(lambda host=host: require_healthy_database(host))
            via = name
        host.run("tar --extract", secrets)
        theft.finish(host, laptop, " ".join(f"root@host-{letter}.example" for letter in "def"))

        identify = start_old_link(thief, disk, host)
        retry_slowly(lambda: thief.run("journalctl -u link-to-host-f | grep -E 'host_refused|host_unreachable'"))
        assert thief.try_run(identify).returncode
    theft.try_copy()


def require_healthy_database(host: Machine) -> None:
    assert sorted(own_database.read_standings(host).values()) == ["primary", "standby", "synchronous"]
