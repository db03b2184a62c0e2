"""The operator's side of the story on hosts under systemd. The operator's computer reaches them through SSH."""

import re
import subprocess
from functools import partial
from pathlib import Path

from keystead.host.config.schema import KMIP_PORT
from tests.acceptance.kmip_setup import KmipClientFiles
from tests.hosts import images, joining, own_database, pages
from tests.hosts.machines import Disk, Machine, can_lock_memory
from tests.hosts.site import Site
from tests.life.questions import PROFILE, Terminal

PAGE = "production.md"


class SystemdLayout:
    archive = "/mnt/archive"

    def __init__(self, site: Site, folder: Path, old_release: Disk | None) -> None:
        """With ``old_release``, that version is installed and issues the clients' files, and is then upgraded."""
        self._site, self._folder, self._old_release = site, folder, old_release
        self._hosts: list[Machine] = []
        self._cut_off_hosts: list[Machine] = []
        self._profile_archive = b""
        site.share_directories("/mnt/backup", self.archive)
        self._laptop = joining.create_laptop(site)

    def install(self) -> tuple[Path, KmipClientFiles]:
        host = self._create_host("keys", self._old_release)
        init, setup = pages.read_commands(PAGE, "3. Set up the host")
        self._site.type_command(host, f"{init} --kmip\n{setup}")
        for secret in ("operator_key", "recovery.key"):
            host.copy(secret, self._laptop)
        host.run("rm operator_key recovery.key")
        host.run(f"keystead access grant {PROFILE} --job admin && keystead access import {PROFILE}.profile")
        host.run("keystead kmip add-client nas --output nas")
        subprocess.run(["tar", "--extract"], input=host.read_archive(".aws", "nas"), cwd=self._folder, check=True)
        self._profile_archive = host.read_archive(".aws")
        config = self._folder / ".aws" / "config"
        config.write_text(config.read_text().replace(host.run("pwd"), str(self._folder)))
        if self._old_release is not None:
            host.run(f"cd {images.CHECKOUT}\n{pages.read_upgrade_script()} --yes")
        self._finish_setup(host)
        paths = (self._folder / "nas" / name for name in ("client.pem", "client.key", "ca.pem"))
        return config.parent, KmipClientFiles("keys.example", KMIP_PORT, *paths, "", "")

    def burn_and_restore(self) -> None:
        while self._hosts:
            self.lose_first_host()
            self._cut_off_hosts.pop().lose_power()
        host = self._create_host("host-e" if "host-a" in self._site.machines else "host-a")
        self._laptop.copy("recovery.key", host)
        printed = self._site.type_command(host, f"{pages.read_restore_script()} || test $? = 6")
        host.run("rm recovery.key")
        self._finish_setup(host)
        for burned in re.findall(r"keystead host remove .* --lost ([\w -]+)", printed):
            self._approve("remove", "--lost", burned)
        if "must confirm this host's clock" in printed:
            (confirm,) = pages.find_commands("restore.md", "Finish the restore", "confirm-clock")
            host.run(f"{confirm} --yes")

    def grow(self) -> None:
        self._hosts[0].run("keystead host grow --name host-a --address host-a.example:7601")
        self._add_hosts("host-b", "host-c")

    def lose_first_host(self) -> None:
        """The host runs on behind a partition, where the operator still has its console."""
        host = self._hosts.pop(0)
        self._site.network.unplug(host.name)
        self._cut_off_hosts.append(host)

    def replace_lost_host(self) -> None:
        self._cut_off_hosts.pop().lose_power()
        self._approve("remove", "--lost", "host-a")
        self._add_hosts("host-d")

    def list_addresses(self, service: str) -> list[str]:
        return [host.address for host in self._hosts]

    def list_operator_terminals(self) -> list[Terminal]:
        return [
            Terminal(host.name, partial(_run_keystead, host), is_cut_off=host in self._cut_off_hosts)
            for host in (*self._hosts, *self._cut_off_hosts)
        ]

    def list_client_terminals(self) -> list[Terminal]:
        return self.list_operator_terminals()

    def read_archive(self) -> str:
        return self._laptop.run(f"keystead audit show --json --archive {self.archive} || test $? = 6")

    def run_drill(self) -> str:
        drill = "keystead backup drill --from /mnt/backup --recovery-key recovery.key --json"
        self._laptop.run(f"{drill} > report 2> messages || {{ cat messages; false; }}")
        (recording,) = re.findall(r"keystead backup drill --record .*", self._laptop.run("cat messages"))
        self._hosts[0].run(recording)
        return self._laptop.run("cat report")

    def _finish_setup(self, host: Machine) -> None:
        host.run("keystead host declare-encryption 'by the provider'")
        host.run("tar --extract", self._profile_archive)

    def _create_host(self, name: str, image: Disk | None = None) -> Machine:
        host = own_database.create_machine(self._site, name, image)
        for number in range(len(self._site.machines)):  # each host's services get other user IDs
            host.run(f"useradd --system other-{number}")
        joining.start_sshd(host, self._laptop)
        self._hosts.append(host)
        return host

    def _add_hosts(self, *names: str) -> None:
        options = [] if can_lock_memory() else ["--join-options=--no-strict"]
        self._approve("add", *options, *(f"root@{self._create_host(name).name}.example" for name in names))
        for name in names:
            self._finish_setup(self._site.machines[name])

    def _approve(self, command: str, *arguments: str) -> None:
        via = f"root@{self._hosts[0].name}.example"
        self._laptop.run(f"keystead host {command} --via {via} --key operator_key --yes {' '.join(arguments)}")


def _run_keystead(host: Machine, command: str) -> subprocess.CompletedProcess[str]:
    """Run a command, for which the clients' name of the service leads to this host."""
    host.run(f"sed -i 's/.* keys.example /{host.address} keys.example /' /etc/hosts")
    result = host.try_run(f"keystead {command} 2> /run/messages")
    result.stderr = host.read("/run/messages").decode()
    return result
