"""An empty Kubernetes cluster, an empty database and an operator's machine, in an isolated network."""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from cryptography import x509

from tests.acceptance.network import Network
from tests.acceptance.service import REPOSITORY
from tests.certificates import create_localhost_certificate
from tests.cluster.control_plane import TIMEOUT_SECONDS, find_program, run_control_plane
from tests.cluster.images import Image
from tests.cluster.networking import IPV4, IPV6, run_dns
from tests.cluster.nodes import Nodes, run_nodes
from tests.postgresql import USER, running_server
from tests.questions import answer_questions
from tests.secret_search import Traces, read_tree

MACHINE_ADDRESS = IPV4.machine
"""The address of the operator's machine in an IPv4 cluster."""
DATABASE_SERVICE = "postgresql.db.svc"
"""A second name in the database's certificate, for tests that reach the database through a pod."""
_PASSWORD = "secret"
_FILES_OF_TESTS = ("program/", "chart/", "bucket.env", "stolen/", "later/")
"""In the operator's directory: a release, the operator's own access to a bucket, and the volumes that a thief has."""


class Cluster:
    """A cluster, and the shell of its operator."""

    def __init__(
        self, nodes: Nodes, desk: Path, resolver: Path, environment: dict[str, str], address: str, database
    ) -> None:
        self.nodes, self.desk, self.environment = nodes, desk, environment
        self.address = address
        """The address of the operator's machine."""
        self.database = database
        self._resolver = resolver
        self._traces = Traces()

    def build_shell_command(self, *commands: str) -> list[str]:
        """Return a command line that runs these commands with the cluster's host names resolvable."""
        entering = (
            shlex.join(("mount", "--bind", str(self._resolver), "/etc/resolv.conf")),
            f"cd {shlex.quote(str(self.desk))}",
        )
        script = "\n".join((*entering, *commands))
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return ["env", "-i", *variables, "unshare", "--mount", "bash", "-euo", "pipefail", "-c", script]

    def attempt(self, *commands: str) -> subprocess.CompletedProcess[str]:
        """Run shell commands until one fails."""
        is_last_release = "export PYTHONPATH=$PWD/program" in commands  # which asks none of those questions
        ended = subprocess.run(
            self.build_shell_command(*(commands if is_last_release else map(answer_questions, commands))),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=3 * TIMEOUT_SECONDS,
        )
        self._traces.add_output("\n".join(commands), ended.stdout + ended.stderr)
        return ended

    def type(self, *commands: str) -> str:
        """Run shell commands and return their output; fail if one of them fails."""
        ended = self.attempt(*commands)
        assert ended.returncode == 0, "\n".join((self.nodes.read_logs(), *commands, ended.stdout, ended.stderr))
        return ended.stdout.strip()

    def search_for_secrets(self) -> None:
        """Fail if a secret is in an output, a pod's log, or a file of the operator that is not guarded or is staged."""
        self._traces.learn_secrets(self.nodes.disks)
        for log in self.nodes.list_log_files():
            with suppress(FileNotFoundError):  # its pod has just been deleted
                self._traces.outputs[str(log)] = log.read_bytes()
        files = read_tree(self.desk)
        self._traces.homes = [{name: files[name] for name in files if not name.startswith(_FILES_OF_TESTS)}]
        self._traces.search(is_checkout=True)


@contextmanager
def run_cluster(
    folder: Path, images: Mapping[str, Image], *, is_ipv6: bool = False, watches_nodes: bool = False
) -> Iterator[Cluster]:
    """Run a cluster within the block, in which this thread is on the operator's machine.

    Pods know that machine as ``db.example`` and ``bucket.example``. The operator's directory has ``deploy`` of the
    checkout, and the database's ``password`` and certificate, ``database.crt``. With ``is_ipv6``, the
    machine and the pods have only IPv6 addresses. At the end, the cluster is searched for secrets.
    """
    desk = folder / "desk"
    desk.mkdir(parents=True)
    (desk / "deploy").symlink_to(REPOSITORY / "deploy")
    environment = {
        "PATH": f"{find_program('kubectl').parent}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(desk),
        "LC_ALL": "C.UTF-8",
        "KUBECONFIG": str(folder / "control" / "kubeconfig"),
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    network, addresses = Network(), IPV6 if is_ipv6 else IPV4
    machine = network.add_host("machine", addresses.machine)
    with (
        machine.enter(),
        _run_database(desk, addresses.machine) as database,
        run_control_plane(folder / "control", addresses.machine, watches_nodes=watches_nodes) as api,
        run_dns(folder / "control", addresses.machine) as resolver,
        run_nodes(api, folder, network, machine, addresses, images) as nodes,
    ):
        cluster = Cluster(nodes, desk, resolver, environment, addresses.machine, database)
        yield cluster
        cluster.search_for_secrets()


@contextmanager
def _run_database(desk: Path, address: str):
    """Run a PostgreSQL server that requires TLS and a password."""
    with running_server() as server:
        server.query("CREATE DATABASE keystead")
        server.query(f"ALTER USER keystead PASSWORD '{_PASSWORD}'")
        server.stop("fast")
        names = map(x509.DNSName, ("db.example", DATABASE_SERVICE))
        certificate, key = create_localhost_certificate(server.directory, *names)
        shutil.chown(key, USER)
        key.chmod(0o600)
        (server.data / "pg_hba.conf").write_text("local all all trust\nhostssl all all all scram-sha-256\n")
        tls = ("ssl=on", f"ssl_cert_file={certificate}", f"ssl_key_file={key}")
        server.start(f"listen_addresses={address}", *tls)
        shutil.copy(certificate, desk / "database.crt")
        (desk / "password").write_text(_PASSWORD)
        yield server
