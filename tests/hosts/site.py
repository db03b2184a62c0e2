"""The infrastructure that an operator has before Keystead: named machines, a database, a load balancer and clients."""

import re
import socket
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from tempfile import mkdtemp
from typing import Any
from unittest.mock import patch

import boto3
from botocore.config import Config
from cryptography.x509 import DNSName

from keystead import __version__
from tests.acceptance.network import Network
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import REPOSITORY
from tests.certificates import create_localhost_certificate
from tests.hosts import pages
from tests.hosts.machines import Disk, Ext4Disk, Machine, can_lock_memory
from tests.postgresql import find_program_directory
from tests.secret_search import Traces, read_tree, require_no_stray_secrets

DNS_SUFFIX = "example"
"""The machine ``db`` is ``db.example`` to all others."""
BALANCER = "keys"
CLIENT_ADDRESS = "10.77.0.1"
"""The address of the test itself."""
PORT = 7600
PASSWORD = "of the database"
"""Root has it in the file ``password`` on each machine."""
DATABASE_CA_PATH = "/etc/ssl/database.pem"
"""Where each machine has the root certificate of the database."""
DATABASE_URL = "postgresql://keystead@db.example/keystead"
"""The URL as the documentation writes it."""
_DATABASE_KEY_PATH = "/etc/ssl/database.key"
_POSTGRESQL_SETTINGS = (
    f"listen_addresses = '*'\nssl = on\nssl_cert_file = '{DATABASE_CA_PATH}'\nssl_key_file = '{_DATABASE_KEY_PATH}'\n"
)
_SHOW_LOG_COMMAND = "journalctl --no-hostname --output=short-precise | grep -vE ' (systemd|dbus|runuser)' | tail -n 40"
_INIT_OR_JOIN = re.compile(r"\bkeystead (init|join) .*?(?= \|\| |$)", re.MULTILINE)
_PROGRAM_FILE = re.compile(r"^(build|docs|src)/|/site-packages/")


class Site:
    """Machines in an isolated network. The thread that creates the site is a client in that network."""

    def __init__(self, folder: Path, image: Disk, stack: ExitStack, disk_bytes: int | None = None) -> None:
        """Machines start from ``image``, and are powered off when ``stack`` closes.

        With ``disk_bytes``, each has an ``Ext4Disk`` of that size. At the end, what was typed and each machine on
        which it was typed are searched for secrets.
        """
        self._disk_bytes = disk_bytes
        self._folder, self._image, self._stack = folder, image, stack
        self._numbers = count(11)
        self._shared: dict[str, Path] = {}
        self.network = Network()
        self.machines: dict[str, Machine] = {}
        self.hosts: dict[str, Machine] = {}
        """The machines whose front ends clients use."""
        self.typed: list[str] = []
        """What the operator has typed so far."""
        self.printed: dict[str, str] = {}
        """The last output of each typed command."""
        self.credentials: dict[str, str] = {}
        """The arguments for boto3, from the output of ``keystead init``."""
        self.certificate, self.certificate_key = create_localhost_certificate(folder, DNSName(f"db.{DNS_SUFFIX}"))
        """Those of the database."""
        self._trusted = folder / "trusted.pem"
        self._traces = Traces()
        self._operated: set[Machine] = set()
        stack.callback(self._traces.search, is_checkout=False)
        stack.enter_context(self.network.add_host("clients", CLIENT_ADDRESS).enter())
        stack.enter_context(patch("socket.getaddrinfo", self._look_up))

    def _look_up(self, name: str, port: int, *_: object, **__: object) -> list[tuple[Any, ...]]:
        address = name if name[0].isdigit() else self.machines[name.removesuffix(f".{DNS_SUFFIX}")].address
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (address, port))]

    def share_directories(self, *mount_points: str) -> None:
        """Mount the same empty directories on all further machines, like a file server."""
        for mount_point in mount_points:
            self._shared[mount_point] = Path(mkdtemp(prefix="shared-", dir=self._folder))
            self._shared[mount_point].chmod(0o755)

    def create_machine(self, name: str, image: Disk | None = None) -> Machine:
        """Boot and return a new machine. An existing machine with that name is destroyed."""
        if name in self.machines:
            self._collect_traces(self.machines[name])
            self.machines[name].lose_power()
            self.network.remove(name)
        number = next(self._numbers)
        address, folder, base = f"10.77.0.{number}", self._folder / str(number), image or self._image
        disk = Disk(folder, base) if self._disk_bytes is None else Ext4Disk(folder, base, self._disk_bytes)
        machine = self.machines[name] = Machine(name, address, disk, self.network.add_host(name, address))
        self._stack.callback(self._power_off, machine)
        machine.mounts = self._shared
        machine.boot()
        machine.write("password", f"{PASSWORD}\n", 0o600)
        machine.write(DATABASE_CA_PATH, self.certificate.read_bytes())
        self.publish_names()
        return machine

    def move(self, machine: Machine, *, publishes: bool = True) -> None:
        """Give a running machine a new IP address, and update its name unless ``publishes`` is False."""
        machine.network.run("ip", "address", "flush", "dev", "eth0")
        machine.address = f"10.77.0.{next(self._numbers)}"
        machine.network.run("ip", "address", "add", f"{machine.address}/24", "dev", "eth0")
        if publishes:
            self.publish_names()

    def _power_off(self, machine: Machine) -> None:
        try:
            if machine.is_on:
                log = machine.try_run(_SHOW_LOG_COMMAND).stdout
                print(f"== {machine.name}\n{log}")  # noqa: T201 - shown when the test fails
            self._collect_traces(machine)
        finally:
            machine.lose_power()

    def _collect_traces(self, machine: Machine) -> None:
        if machine.is_on and machine in self._operated:
            self._traces.learn_secrets(machine.files / "var/lib/keystead")
            self._traces.outputs[f"journal of {machine.address}"] = machine.try_run("journalctl --no-pager").stdout
            self._traces.homes.append(_read_home_and_configuration(machine))

    def publish_names(self) -> None:
        """Write all machines' addresses to ``/etc/hosts`` of the running machines, in place of DNS."""
        lines = "".join(f"{one.address} {name}.{DNS_SUFFIX} {name}\n" for name, one in self.machines.items())
        for machine in self.machines.values():
            if machine.is_on:
                machine.run("cat > /etc/hosts", f"127.0.0.1 localhost\n{lines}".encode())

    def type_command(self, machine: Machine, command: str) -> str:
        """Run a documented command, adjusted for this site as the docs describe, and return its output."""
        command = command.replace(DATABASE_URL, f"'{self.format_database_url()}'")
        if not can_lock_memory():
            command = _INIT_OR_JOIN.sub(r"\g<0> --no-strict", command)
        self.typed.append(command)
        printed = self.printed[command] = machine.run(command)
        shown = dict(re.findall(r"^  (region|access key|secret key) +(?:in )?(\S+)$", printed, re.MULTILINE))
        self._operated.add(machine)
        is_printed_by_release = "secret key" in shown and __version__ not in machine.run("keystead --version")
        if not is_printed_by_release:
            self._traces.add_output(command, printed)
        if "secret key" in shown:  # 0.11 and earlier print it
            key = {"aws_access_key_id": shown["access key"], "aws_secret_access_key": shown["secret key"]}
            self.credentials = {"region_name": shown["region"], **key}
        elif "access key" in shown:
            key = dict(re.findall(r"(\w+) = (\S+)", machine.read(shown["access key"]).decode()))
            self.credentials = {"region_name": shown["region"], **key}
        return printed

    def search_for_secrets(self, machine: Machine, *guarded: str) -> None:
        """Search a machine now, at a step of a guide after which fewer files than usual may have a secret."""
        self._traces.learn_secrets(machine.files / "var/lib/keystead")
        known = self._traces.secrets | {self.credentials["aws_secret_access_key"].encode()}
        outputs = self.printed | {"journal": machine.run("journalctl --no-pager")}
        files = _read_home_and_configuration(machine)
        require_no_stray_secrets(files, outputs, guarded=guarded, known=known, is_checkout=False)

    def format_database_url(self, user: str = "keystead") -> str:
        """Return the URL of the database for one of its users."""
        return f"{DATABASE_URL.replace('//keystead', f'//{user}')}?sslmode=verify-full&sslrootcert={DATABASE_CA_PATH}"

    def type_section(self, machine: Machine, page: str, heading: str) -> str:
        """Type all commands of a section into one shell, and return their output."""
        return self.type_command(machine, "\n".join(pages.read_commands(page, heading)))

    def start_database(self) -> Machine:
        """Return the new machine ``db`` with PostgreSQL, and the empty database that ``postgresql.md`` makes."""
        machine = self.create_machine("db")
        machine.unpack_packages("postgresql-common")
        machine.make_home("postgres")
        machine.write(_DATABASE_KEY_PATH, self.certificate_key.read_bytes(), 0o600, "postgres")
        version = find_program_directory().parent.name
        machine.run(f"pg_createcluster {version} main -- --no-sync")
        machine.run(f"cat >> /etc/postgresql/{version}/main/postgresql.conf", _POSTGRESQL_SETTINGS.encode())
        machine.run(f"echo hostssl all all samenet scram-sha-256 >> /etc/postgresql/{version}/main/pg_hba.conf")
        machine.run(f"systemctl enable --now postgresql@{version}-main")
        self.query(pages.read_listings("postgresql.md", "Keep keys in PostgreSQL", "sql")[0])
        self.query(f"ALTER USER keystead PASSWORD '{PASSWORD}'")
        return machine

    def query(self, statements: str, database: str = "postgres") -> str:
        """Return the result of SQL statements on the machine ``db``."""
        psql = f"cd / && runuser -u postgres -- psql -XAtq -v ON_ERROR_STOP=1 {database}"
        return self.machines["db"].run(psql, statements.encode())

    def configure_load_balancer(self) -> None:
        """Run HAProxy on the machine ``keys`` in front of the hosts, with the shipped configuration."""
        if BALANCER not in self.machines:
            self.create_machine(BALANCER).unpack_packages("haproxy")
        lines = []
        for line in (REPOSITORY / "deploy" / "haproxy" / "haproxy.cfg").read_text().splitlines(keepends=True):
            if "server host-a" in line:
                lines += [line.replace("host-a", name) for name in self.hosts]
            # Clients of these tests also reach the hosts directly, so the hosts expect no PROXY header.
            elif "server host-" not in line and "send-proxy" not in line:
                lines.append(line)
        self.machines[BALANCER].write("/etc/haproxy/haproxy.cfg", "".join(lines))
        self.machines[BALANCER].run("systemctl enable haproxy && systemctl reload-or-restart haproxy")

    def add_serving_host(self, host: Machine) -> None:
        """Make clients trust a host's TLS certificate, and wait until its front end serves them."""
        self.hosts[host.name] = host
        self.trust_certificate(host, "/etc/keystead/tls.pem")
        self.wait_until_served(host.name)

    def trust_certificate(self, host: Machine, path: str) -> None:
        """Make further clients trust a certificate of a host."""
        with self._trusted.open("ab") as trusted:
            trusted.write(host.read(path))

    def wait_until_served(self, *names: str) -> None:
        """Wait until the front ends of the named hosts, or of all hosts, have served a request."""
        for name in names or self.hosts:
            client = self.create_client(name, retries=SINGLE_ATTEMPT_RETRIES, connect_timeout=1, read_timeout=5)
            wait_until(lambda client=client: get_outcome(client.generate_random, NumberOfBytes=1) == "served")

    def create_client(self, name: str | None = None, service: str = "kms", port: int = PORT, **config: Any) -> Any:
        """Return a client of the load balancer, or of the front end of a host."""
        url = f"https://{name or BALANCER}.{DNS_SUFFIX}:{port}"
        options = {"verify": str(self._trusted), "config": Config(proxies={}, **config), **self.credentials}
        client = boto3.Session().client(service, endpoint_url=url, **options)
        # Every certificate is for the name of the load balancer.
        client._endpoint.http_session._manager.connection_pool_kw["server_hostname"] = f"{BALANCER}.{DNS_SUFFIX}"  # noqa: SLF001
        self._stack.callback(client.close)
        return client


def _read_home_and_configuration(machine: Machine) -> dict[str, bytes]:
    """Return root's files and ``/etc/keystead``, without installed programs, whose texts have example keys."""
    files = read_tree(machine.files / "root")
    files |= {f"etc/keystead/{name}": content for name, content in read_tree(machine.files / "etc/keystead").items()}
    return {name: content for name, content in files.items() if not _PROGRAM_FILE.search(name)}


class Ciphertext:
    """Data that a client has encrypted, and must be able to decrypt whatever operators do afterwards."""

    def __init__(self, site: Site, **key_options: str) -> None:
        """Encrypt under a new key."""
        self._site = site
        client = site.create_client(next(iter(site.hosts)))
        self.key = client.create_key(**key_options)["KeyMetadata"]["KeyId"]
        self._blob = client.encrypt(KeyId=self.key, Plaintext=b"old")["CiphertextBlob"]

    def require_decrypted(self) -> None:
        """Wait until each host serves, and require that it decrypts the ciphertext."""
        self._site.wait_until_served()
        for name in self._site.hosts:
            client = self._site.create_client(name)
            assert (
                retry_until_success(lambda client=client: client.decrypt(CiphertextBlob=self._blob))["Plaintext"]
                == b"old"
            )
