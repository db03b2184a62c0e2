"""Follows ``incidents.md`` on real hosts, and then tries what was stolen: a disk, or a backup with its recovery key."""

import json
import re
import subprocess
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.host.exit_status import ExitStatus
from tests.acceptance.incident import Ciphertexts, KeptCopy, Report, read_step
from tests.acceptance.kept_modules import list_openers_of_newest_key
from tests.acceptance.probes import get_outcome
from tests.hosts import joining, one_host, own_database, pages
from tests.hosts.machines import Disk, Machine, can_lock_memory
from tests.hosts.site import Ciphertext, Site
from tests.life.story import retry_slowly

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2400)]
ADD_OPTIONS = "--yes" if can_lock_memory() else "--yes --join-options=--no-strict"
MODULES = ["module-1", "module-2"]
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

    def __init__(self, site: Site, host: Machine, folder: Path, not_exposed: str = "") -> None:
        """Steal the backups. ``host`` has the operator's key and the recovery key."""
        self._site, self._folder, self._not_exposed = site, folder, not_exposed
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
        reach_own_front_end(host)
        options = options or self._not_exposed
        return Report(host.try_run(f"keystead status --exposed-at {self._time} --json {options}").stdout)

    def begin(self, host: Machine, laptop: Machine | None = None) -> None:
        """Follow steps 1 to 4. With ``laptop``, there are three hosts."""
        assert self.read_report(host).kinds[:3] == ["recovery-key", "operator-key", "module"]
        host.run(read_step("1.")[-1].replace("OLD_KEY_ID", self._stolen["aws_access_key_id"]))
        host.run("\n".join(read_step("2.")).replace("START", self._time))
        if laptop is None:
            host.run("\n".join(read_step("3.")[:2]))
        else:
            self._replace_recovery_key_of_hosts(laptop)
        host.run("\n".join(("ssh-keygen -q -t ed25519 -N '' -f cy", *read_step("4."), "cp cy operator_key")))
        retry_slowly(lambda: self._require_first(host, "module"))

    def _replace_recovery_key_of_hosts(self, laptop: Machine) -> None:
        keygen, replace, drill = read_step("The recovery key of several hosts")
        laptop.run(f"{keygen}\n{pages.substitute(replace, {' host-b host-c': ''})}")
        second = self._site.machines["host-b"]
        refusal = second.try_run(read_step("3.")[0])
        assert refusal.returncode == ExitStatus.REFUSED, refusal.stdout
        assert "another host has a newer recovery key" in refusal.stdout
        second.run("test ! -e new.key")
        laptop.run(f"{replace}\n{drill}")

    def _require_first(self, host: Machine, kind: str) -> None:
        assert self.read_report(host).kinds[0] == kind

    def finish(self, host: Machine, terminal: Machine, destinations: str = "", app: str = "") -> None:
        """Follow steps 6 to 10. Step 1 has revoked the access key of the user ``app``."""
        site = self._site
        self._require_first(host, "domain-key")
        begin, drop = read_step("6.")
        host.run(f"{begin}\n{drop} --yes")
        for command in read_step("7."):
            self._require_first(host, "tls-key")
            terminal.run(f"{command} {destinations}")
        self._require_first(host, "identity-store")
        replace_keys, create_key, *issuing = read_step("8.")
        exports = host.run(f"{replace_keys} >&2\n{create_key} > root.env && cat root.env")
        assert get_outcome(site.create_client(host.name).list_keys) == "none"  # it trusts the old certificates
        site.credentials |= {name.lower(): value for name, value in re.findall(r"(AWS_\w*KEY\w*)='?([^'\s]+)", exports)}
        site.add_serving_host(host)
        if app:
            assert "nothing to retire" in host.run(pages.substitute("\n".join(issuing), {"APP": app}))
        (rotate,) = self.read_report(host).list_commands("kms-keys")
        host.run(f'eval "$(keystead env)" && . ./root.env && {rotate}')
        if self._not_exposed:
            for name in ("host-b", "host-c"):
                reach_own_front_end(site.machines[name])
            terminal.run("\n".join(read_step("The check of several hosts")).replace("TIME", self._time))
        else:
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


def reach_own_front_end(host: Machine) -> None:
    host.run("echo 127.0.0.1 keys.example >> /etc/hosts")  # in place of a load balancer


def create_site(stack: ExitStack, image: Disk) -> Site:
    """Unlike the fixture's, this site ends before the copy is started."""
    site = Site(Path(stack.enter_context(TemporaryDirectory(prefix="keystead-site-"))), image, stack)
    site.share_directories("/mnt/backup", "/mnt/archive")
    return site


def set_up_first_host(site: Site, host: Machine, options: str = "") -> None:
    init, setup = pages.read_commands("production.md", "3. Set up the host")
    site.type_command(host, f"{init} {options}\n{setup}")
    host.apply("[overrides.coordinator]\nrotation_settle = 5")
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
        configurations = host.run("grep -hv '^#' /etc/keystead/*.toml /var/lib/keystead/modules.toml")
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


class ThreeHosts:
    """Hosts with the built-in database, whose primary is on the first, and their operator's computer."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self.laptop = joining.create_laptop(site)
        self.first, *self.others = map(self.create_host, joining.HOST_NAMES)
        set_up_first_host(site, self.first, "--own-database --name host-a --address host-a.example:7601")
        self.first.copy("operator_key", self.laptop)
        self.laptop.run(f"{pages.read_commands(joining.PAGE, 'Grow to three hosts')[-1]} {ADD_OPTIONS}")

    def create_host(self, name: str) -> Machine:
        host = own_database.create_machine(self._site, name)
        joining.start_sshd(host, self.laptop)
        return host

    def begin(self, theft: Incident) -> bytes:
        """Follow steps 1 to 4, and return the keys that the computer has then."""
        theft.begin(self.first, self.laptop)
        self.laptop.run("tar --extract", self.first.read_archive("operator_key", "recovery.key"))
        return self.laptop.read_archive("operator_key", "new.key", "recovery.key")

    def retire_host(self, old: Machine, new: Machine) -> None:
        """Switch a removed host off, and wait as the guide says."""
        old.lose_power()
        self._site.hosts.clear()
        retry_slowly(lambda: new.run("keystead status"))
        retry_slowly(lambda: require_healthy_database(new))


def copy_files(host: Machine, patterns: str, folder: Path) -> Path:
    """Copy files of a host's data directory."""
    host.run(f"cd /var/lib/keystead && tar --create --file /run/copy {patterns}")
    folder.mkdir(mode=0o700)
    subprocess.run(["tar", "--extract", "--no-same-owner"], input=host.read("/run/copy"), cwd=folder, check=True)
    return folder


def keep_modules(host: Machine, folder: Path) -> Path:
    return copy_files(host, "module-*/module.sealed module-*/root-slot-*", folder)


def require_rotation_to_heal(hosts: ThreeHosts, folder: Path) -> None:
    """Rotate from the operator's computer, with copies of all hosts from before."""
    first, machines = hosts.first, (hosts.first, *hosts.others)
    retry_slowly(lambda: first.run("! keystead status | grep 'can change keys, but'"))
    copies = [keep_modules(host, folder / f"earlier-{host.name}") for host in machines]
    before = copy_files(first, "installation.toml domain", folder / "before")
    assert [list_openers_of_newest_key(copy, before) for copy in copies] == [MODULES, ["module-1"], ["module-1"]]

    printed = hosts.laptop.run("keystead rotation begin --via root@host-b.example --key operator_key")
    assert "renewed    yes" in printed, printed
    retry_slowly(lambda: first.run("keystead rotation status | grep ': retired'"))
    healing = json.loads(first.run("keystead rotation status --json"))["healing"]
    assert (healing["healed"], len(healing["renewed"]), healing["left_out"]) == (True, 4, {})
    after = copy_files(first, "installation.toml domain", folder / "after")
    assert [list_openers_of_newest_key(copy, after) for copy in copies] == [[]] * 3
    assert list_openers_of_newest_key(keep_modules(first, folder / "present"), after) == MODULES


def test_three_hosts_heal_and_replace_the_primary_whose_disk_was_stolen(image: Disk, tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = create_site(stack, image)
        hosts = ThreeHosts(site)
        first, (second, _), laptop = hosts.first, hosts.others, hosts.laptop
        earlier = Ciphertext(site)
        require_rotation_to_heal(hosts, tmp_path)
        earlier.require_decrypted()

        exports = first.run("keystead principal put user/app && keystead principal key user/app")
        disk = keep_modules(first, tmp_path / "disk")
        theft = Incident(site, first, tmp_path, "--not-exposed host-b --not-exposed host-c")
        first.run(read_step("1.")[-1].replace("OLD_KEY_ID", re.findall(r"AWS_ACCESS_KEY_ID='?(\w+)", exports)[0]))
        secrets = hosts.begin(theft)

        host = hosts.create_host("host-d")
        save, add, remove = read_step("On several hosts")
        laptop.run(f"{save}\n{add} {ADD_OPTIONS}")
        assert own_database.read_standings(second)["host-a"] == "primary"
        assert "another host has taken over as the primary" in laptop.run(f"{remove} --yes")
        retry_slowly(lambda: require_no_slot(second, "host_a"))
        hosts.retire_host(first, host)

        host.run("tar --extract", secrets)
        theft.finish(host, laptop, " ".join(f"root@host-{letter}.example" for letter in "bcd"), "app")
    stolen, later = (read_domain(DomainDocumentLocation(data=tmp_path / name)).state for name in ("stolen", "later"))
    assert list_openers_of_newest_key(disk, tmp_path / "stolen") == MODULES
    assert list_openers_of_newest_key(disk, tmp_path / "later") == []
    kept = [operator.name for operator in stolen.operators if later.find_operator(operator.id)]
    assert all(name.startswith(("host-b", "host-c")) for name in kept), kept


def require_no_slot(host: Machine, slot: str) -> None:
    """Require that a slot is gone, and that those of absent servers last as long as before."""
    assert slot not in own_database.query(host, "SELECT slot_name FROM pg_replication_slots")
    assert "member_slots_ttl" not in host.run(f"{PATRONICTL} show-config")


def test_three_hosts_are_replaced_one_at_a_time(image: Disk, tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = create_site(stack, image)
        hosts = ThreeHosts(site)
        first, others, laptop = hosts.first, hosts.others, hosts.laptop
        theft = Incident(site, first, tmp_path)
        disk = first.read_archive(
            "/var/lib/keystead/link/operator_key", "/var/lib/keystead/module-1/pin", "/var/lib/keystead/domain"
        )
        thief = site.create_machine("thief")
        identify = start_old_link(thief, disk, others[0])
        retry_slowly(lambda: thief.run(identify))
        thief.run("systemctl stop 'link-to-*'")

        secrets = hosts.begin(theft)
        narrowed = theft.read_report(first, "--not-exposed host-b --not-exposed host-c")
        advised = list(dict.fromkeys(narrowed.list_commands("module")))
        assert advised[-1].endswith(" host-a")
        via = "host-b"
        for old, name in zip((first, *others), ("host-d", "host-e", "host-f"), strict=True):
            host = hosts.create_host(name)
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
            hosts.retire_host(old, host)
            via = name
        host.run("tar --extract", secrets)
        theft.finish(host, laptop, " ".join(f"root@host-{letter}.example" for letter in "def"))

        identify = start_old_link(thief, disk, host)
        retry_slowly(lambda: thief.run("journalctl -u link-to-host-f | grep -E 'host_refused|host_unreachable'"))
        assert thief.try_run(identify).returncode
    theft.try_copy()


def require_healthy_database(host: Machine) -> None:
    assert sorted(own_database.read_standings(host).values()) == ["primary", "standby", "synchronous"]
