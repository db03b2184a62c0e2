"""Three hosts, a replicated database and a load balancer, of which each part fails in turn while clients work.

No acknowledged key or change is lost and no answer is wrong, whatever fails. ``-s`` shows how long clients had errors.
"""

import random
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path
from shutil import chown
from tempfile import TemporaryDirectory
from typing import Any

import boto3
import pytest
from botocore.config import Config
from cryptography.x509 import IPAddress

from keystead.host.service_names import COORDINATOR_SERVICE
from tests.acceptance.network import Namespace, Network
from tests.acceptance.probes import (
    MAX_STALENESS_SECONDS,
    REQUEST_INTERVAL_SECONDS,
    SINGLE_ATTEMPT_RETRIES,
    TIMEOUT_SECONDS,
    KeyDisabler,
    Probe,
    get_outcome,
    wait_until,
)
from tests.acceptance.production_hosts import ProductionHost, retry_until_success, run_json_command
from tests.acceptance.recorded_client import Worker
from tests.acceptance.service import REPOSITORY, run_keystead_command
from tests.certificates import create_localhost_certificate
from tests.effort import choose_repetitions, use_random_seed
from tests.postgresql import USER, PostgresqlServer, running_server
from tests.simulators.history import CallOutcome, History
from tests.simulators.invariants import check_invariants

pytestmark = [
    pytest.mark.soak,
    pytest.mark.real_processes,
    pytest.mark.slow,
    pytest.mark.timeout(choose_repetitions(1_200, 1_800)),
]

CLIENT_ADDRESS = "10.77.0.1"
"""Where clients and the load balancer are."""
DATABASE_ADDRESSES = ("10.77.0.11", "10.77.0.12")
HOSTS = {"host-a": "10.77.0.21", "host-b": "10.77.0.22", "host-c": "10.77.0.23"}
PORT = 7600
WORKER_COUNT = 3
LATENCY_SECONDS = 0.2


class Databases:
    """Two database servers on hosts of their own: one accepts writes, and commits what the other one has too."""

    def __init__(self, network: Network, folder: Path, stack: ExitStack) -> None:
        """They end with the stack."""
        self._network, self._stack = network, stack
        self._places = {
            address: network.add_host(_make_interface_name(address), address) for address in DATABASE_ADDRESSES
        }
        self._primary_at, self._standby_at = DATABASE_ADDRESSES
        certificate, key = create_localhost_certificate(
            folder, *(IPAddress(ip_address(one)) for one in DATABASE_ADDRESSES)
        )
        self.certificate = certificate
        self.url = f"postgresql://keystead@{','.join(DATABASE_ADDRESSES)}/postgres?sslmode=verify-full&sslrootcert={certificate}"
        with self._places[self._primary_at].enter():
            self.primary = stack.enter_context(running_server())
            self.primary.stop("fast")
            for file in (certificate, key):
                copy = self.primary.data / file.name
                copy.write_bytes(file.read_bytes())
                copy.chmod(0o600)
                if USER is not None:
                    chown(copy, USER)
            with (self.primary.data / "pg_hba.conf").open("a") as rules:
                rules.write("hostssl all all 10.77.0.0/24 trust\nhost replication all 10.77.0.0/24 trust\n")
            self.primary.start(*_make_server_settings(self._primary_at))
        self._replicate()

    @contextmanager
    def fail_over(self) -> Iterator[None]:
        """Lose the host of the server that accepts writes, and let the other one take over. Then replicate again."""
        lost = self._primary_at
        self._network.unplug(_make_interface_name(lost))
        self.primary.stop()
        self._standby.promote()
        self.primary = self._standby
        self._primary_at, self._standby_at = self._standby_at, lost
        yield
        self._network.plug(_make_interface_name(lost))
        self._replicate()

    def _replicate(self) -> None:
        with self._places[self._standby_at].enter():
            standby = self.primary.run_standby(*_make_server_settings(self._standby_at), source=self._primary_at)
            self._standby: PostgresqlServer = self._stack.enter_context(standby)
        self.primary.query("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self.primary.query("SELECT pg_reload_conf()")
        wait_until(lambda: self.primary.query("SELECT sync_state FROM pg_stat_replication") == "sync")


def _make_interface_name(address: str) -> str:
    """Return the name under which the network knows the host of a database server."""
    return f"database-{address.rpartition('.')[2]}"


def _make_server_settings(address: str) -> tuple[str, ...]:
    encryption = ("ssl=on", "ssl_cert_file=certificate.pem", "ssl_key_file=key.pem")
    return ("fsync=off", f"listen_addresses={address}", *encryption)


class Installation:
    """Everything that users have, in a network of its own."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        """Its processes end with the stack. This thread is a client until then."""
        self._folder, self._stack = folder, stack
        self.hosts: dict[str, ProductionHost] = {}
        stack.callback(self._print_logs)
        self.network = Network()
        stack.enter_context(self.network.add_host("clients", CLIENT_ADDRESS).enter())
        self.databases = Databases(self.network, folder, stack)
        self._places: dict[str, Namespace] = {}
        self._off: set[str] = set()
        for name in HOSTS:
            self._add(name)
        certificates = [host.root / "etc" / "keystead" / "tls.pem" for host in self.hosts.values()]
        self._trusted = folder / "trusted.pem"
        self._trusted.write_text("".join(one.read_text() for one in certificates))
        self._start_load_balancer()
        self.wait_until_all_serve()

    def _print_logs(self) -> None:
        for name, host in self.hosts.items():
            print(f"== {name}\n{(host.root / 'log').read_text()[-6000:]}")  # noqa: T201 - shown when the test fails

    def _add(self, name: str) -> None:
        """Make a host, and have the others and the domain accept it."""
        address = HOSTS[name]
        self._places[name] = self.network.add_host(name, address)
        host = ProductionHost(self._folder / name[-1], address, PORT)
        self._stack.callback(host.kill)
        certificate = host.root / self.databases.certificate.relative_to("/")
        certificate.parent.mkdir(parents=True)
        certificate.write_bytes(self.databases.certificate.read_bytes())
        serving = ("--name", name, "--host", address, "--tls-name", address, "--tls-name", CLIENT_ADDRESS)
        if self.hosts:
            self._join(name, host, serving)
        else:
            self._operator_key = str(host.root / "operator_key")
            database = ("--operator-key", self._operator_key, "--database", self.databases.url)
            self._credentials = host.provision("init", *serving, *database)
            self.hosts[name] = host
        self.wait_until((host.root / "run" / "authentication" / "socket").exists)  # now it needs no other host

    def _join(self, name: str, host: ProductionHost, serving: tuple[str, ...]) -> None:
        first = self.hosts["host-a"]
        invitation = str(self._folder / f"{name}.json")
        run_json_command("host", "invite", invitation, "--root", str(first.root), "--address", first.address)
        application = host.provision("join", invitation, *serving, "--address", host.address)["application"]
        for other in self.hosts.values():
            run_json_command("host", "accept", application, "--root", str(other.root))
        self.hosts[name] = host
        self.restart_ended_services()
        request = ("domain", "request", "--data", str(first.state), "--yes", "--sign-with", self._operator_key)
        done = run_keystead_command(*request, "add-host", application)
        assert done.returncode == 0, done.stderr
        host.wait_for_authentication_service()

    def _start_load_balancer(self) -> None:
        """Start the load balancer with the configuration that users have."""
        text = (REPOSITORY / "deploy" / "haproxy" / "haproxy.cfg").read_text()
        # Clients also reach the hosts directly from this address, so the hosts expect no PROXY header.
        text = text.replace("default-server send-proxy-v2 check-send-proxy", "")
        for name, address in HOSTS.items():
            text = text.replace(f"{name}.example", address)
        file = self._folder / "haproxy.cfg"
        file.write_text(text)
        log = self._stack.enter_context((self._folder / "haproxy.log").open("wb"))
        balancer = subprocess.Popen(["haproxy", "-db", "-f", str(file)], stdout=log, stderr=log)
        self._stack.callback(balancer.wait)
        self._stack.callback(balancer.kill)

    def create_client(self, name: str | None = None, **config: Any) -> Any:
        """Return a client of the load balancer, or of the front end of a host."""
        return boto3.client(
            "kms",
            endpoint_url=f"https://{CLIENT_ADDRESS if name is None else HOSTS[name]}:{PORT}",
            verify=str(self._trusted),
            region_name=self._credentials["region"],
            aws_access_key_id=self._credentials["access_key_id"],
            aws_secret_access_key=self._credentials["secret_access_key"],
            config=Config(**config),
        )

    def restart_ended_services(self) -> None:
        """Start the roles that have ended, as systemd does."""
        for name, host in self.hosts.items():
            if name not in self._off:
                with self._places[name].enter():
                    host.start()

    def wait_until(self, condition: Callable[[], object]) -> None:
        """Return when the condition holds, and keep the hosts running until then."""

        def holds() -> object:
            self.restart_ended_services()
            return condition()

        wait_until(holds)

    def wait_until_all_serve(self) -> None:
        """Return when each front end has answered a request."""
        for name in HOSTS:
            client = self.create_client(name, retries=SINGLE_ATTEMPT_RETRIES, connect_timeout=1)
            self.wait_until(lambda client=client: get_outcome(client.generate_random, NumberOfBytes=1) == "served")

    def find_leader(self) -> str:
        """Return the host whose coordinator leads."""
        return self.databases.primary.query("SELECT holder FROM leases")

    @contextmanager
    def cut_power(self, name: str) -> Iterator[None]:
        """Cut the power of a host, and start it again once the database has forgotten its connections."""
        self._off.add(name)
        self.network.unplug(name)
        self.hosts[name].kill()
        yield
        connected = "SELECT host(client_addr) FROM pg_stat_activity"
        self.wait_until(lambda: HOSTS[name] not in self.databases.primary.query(connected).split())
        self.network.plug(name)
        self._off.remove(name)

    @contextmanager
    def drop_packets(self, name: str, *chains: str) -> Iterator[None]:
        """Drop what a host receives or sends."""
        self._places[name].drop(*chains)
        yield
        self._places[name].stop_dropping()

    @contextmanager
    def freeze_leader(self, _: str) -> Iterator[None]:
        """Stop the leading coordinator until another one leads. When it wakes, it ends."""
        name = self.find_leader()
        stopped = self.hosts[name].processes[COORDINATOR_SERVICE]
        stopped.send_signal(signal.SIGSTOP)
        try:
            self.wait_until(lambda: self.find_leader() != name)
        finally:
            stopped.send_signal(signal.SIGCONT)
        stopped.wait(TIMEOUT_SECONDS)
        yield

    @contextmanager
    def terminate_database_connections(self, _: str) -> Iterator[None]:
        """End every connection to the database."""
        self.databases.primary.query(
            "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = 'keystead'"
        )
        yield


Fault = Callable[[Installation, str], AbstractContextManager[None]]
"""Lets a part of an installation fail, and repairs it after the block. It may use the host that is named."""
FAULTS: dict[str, Fault] = {
    "a host is lost": Installation.cut_power,
    "a host receives nothing": lambda site, host: site.drop_packets(host, "INPUT"),
    "a host sends nothing": lambda site, host: site.drop_packets(host, "OUTPUT"),
    "a host is cut off": lambda site, host: site.drop_packets(host, "INPUT", "OUTPUT"),
    "a host is slow to reach": lambda site, host: site.network.add_latency(host, LATENCY_SECONDS),
    "the leading coordinator stops, and wakes": Installation.freeze_leader,
    "connections to the database end": Installation.terminate_database_connections,
    "the database's host is lost, and its standby takes over": lambda site, _: site.databases.fail_over(),
}


def test_an_installation_on_three_hosts_survives_each_fault() -> None:
    """Each one is repaired before the next one."""
    with use_random_seed() as seed, TemporaryDirectory() as folder, ExitStack() as stack:
        dice = random.Random(seed)
        site, history = Installation(Path(folder), stack), History()
        workers = [Worker(site, history, number, seed, REQUEST_INTERVAL_SECONDS) for number in range(WORKER_COUNT)]
        closer = KeyDisabler(site)
        keys = [retry_until_success(site.create_client().create_key)["KeyMetadata"]["KeyId"] for _ in HOSTS]
        reading, writing = ([Probe(site, key, writes=writes) for key in keys] for writes in (False, True))
        clients = (*workers, closer, *reading, *writing)
        stop = threading.Event()
        pool = stack.enter_context(ThreadPoolExecutor(len(clients)))
        stack.callback(stop.set)
        running = [pool.submit(one.run, stop) for one in clients]
        for fault in [one for _ in range(choose_repetitions(1, 1)) for one in dice.sample(list(FAULTS), len(FAULTS))]:
            victim, before = dice.choice(list(HOSTS)), len(history.calls)
            with FAULTS[fault](site, victim):
                since = time.monotonic()
                site.wait_until(lambda since=since: all(one.is_steady(since) for one in (*reading, *writing)))
                failing = [max(one.measure_failure_seconds(since) for one in probes) for probes in (reading, writing)]
            site.wait_until_all_serve()
            calls = history.calls[before:]
            failed = dict(Counter(call.code for call in calls if call.fate is CallOutcome.UNKNOWN))
            print(  # noqa: T201 - a figure to read with -s
                f"{fault} ({victim}): errors for {failing[0]:.1f} s, when writing for {failing[1]:.1f} s; "
                f"{len(calls)} calls that boto3 tries again, of which failed: {failed}",
                flush=True,
            )
            check_invariants(replace(history, calls=history.calls[:]), staleness=MAX_STALENESS_SECONDS).require("I3")
        stop.set()
        for one in running:
            one.result()
        history.closing = time.monotonic()
        for worker in workers:
            worker.decrypt_acknowledged_ciphertexts()
        check_invariants(history, staleness=MAX_STALENESS_SECONDS).require("I1", "I3", "I8", "I9")
        closer.assert_keys_are_disabled()
