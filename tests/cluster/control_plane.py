"""The real control plane of Kubernetes. Start it only in a network namespace of the test."""

import json
import os
import secrets
import signal
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPSConnection
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from cryptography import x509

from tests.acceptance.service import REPOSITORY
from tests.certificates import LOCALHOST, create_localhost_certificate

KubeObject = dict[str, Any]
PROGRAM_DIRECTORY = REPOSITORY / ".venv-kubernetes" / "bin"
"""``make kubernetes`` installs them."""
TIMEOUT_SECONDS = 600.0
API_PORT = 6443
ISSUER_HOST = "kubernetes.default.svc.cluster.local"
_MACHINE_NETWORK = Path("/proc/self/ns/net").readlink()
_CONTROLLERS = (
    "cronjob,deployment,disruption,endpointslice,garbagecollector,job,namespace,persistentvolume-binder,pv-protection,"
    "pvc-protection,replicaset,root-ca-cert-publisher,serviceaccount,statefulset"
)


def find_program(name: str) -> Path:
    assert (PROGRAM_DIRECTORY / name).exists(), f"this test needs {name}: make kubernetes installs it"
    return PROGRAM_DIRECTORY / name


def poll_until[T](found: Callable[[], T], what: str) -> T:
    """Poll until a function returns a true result, and return that result."""
    limit = time.monotonic() + TIMEOUT_SECONDS
    while not (result := found()):
        assert time.monotonic() < limit, f"timed out waiting for {what}"
        threading.Event().wait(2)
    return result


@contextmanager
def run_background_process(log: Path, *command: str | Path) -> Iterator[None]:
    """Run a program within the block. It also ends if the test is killed."""
    with log.open("ab") as file:
        process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *command],
            stdout=file,
            stderr=file,
            cwd=log.parent,
            start_new_session=True,
        )
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGKILL)  # with its children, if the program is a start script
        process.wait()


class Api:
    """The API server, for an administrator."""

    def __init__(self, certificate: Path, token: str) -> None:
        self._tls = ssl.create_default_context(cafile=certificate)
        self._token = token

    def send_request(self, method: str, path: str, body: KubeObject | None = None) -> KubeObject:
        """Return the response; it is empty if the object does not exist or was replaced."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{kind}"}
        with closing(HTTPSConnection("localhost", API_PORT, context=self._tls, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            content = response.read()
        if response.status in {404, 409}:
            return {}
        if response.status >= 300:
            raise ConnectionError(f"{method} {path}: {content.decode()}")
        return json.loads(content) if content.startswith(b"{") else {"text": content}

    def list_objects(self, path: str) -> list[KubeObject]:
        return self.send_request("GET", path)["items"]

    def is_ready(self) -> bool:
        with suppress(OSError):
            return bool(self.send_request("GET", "/readyz"))
        return False


@contextmanager
def run_control_plane(folder: Path, address: str, *, watches_nodes: bool = False) -> Iterator[Api]:
    """Run etcd, API server, controllers and scheduler of a new cluster. Clients use the file ``kubeconfig``.

    Only a test that loses a node needs ``watches_nodes``, with which a node on a busy machine can count as lost too.
    """
    controllers = f"{_CONTROLLERS},nodelifecycle,podgc" if watches_nodes else _CONTROLLERS
    assert Path("/proc/thread-self/ns/net").readlink() != _MACHINE_NETWORK, "the control plane needs its own network"
    folder.mkdir()
    addresses = map(ip_address, (address, "10.96.0.1", "fd00:96::1"))  # with those of the Service "kubernetes"
    names = (LOCALHOST, x509.DNSName(ISSUER_HOST), *map(x509.IPAddress, addresses))
    certificate, key = create_localhost_certificate(folder, *names)
    token, configuration, signing = secrets.token_hex(), folder / "kubeconfig", folder / "service-accounts.key"
    (folder / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", signing, "2048"], check=True, capture_output=True)
    host = f"[{address}]" if ":" in address else address
    cluster = {"server": f"https://{host}:{API_PORT}", "certificate-authority": certificate.name}
    content = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    configuration.touch(mode=0o600)
    configuration.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **content}))
    api = Api(certificate, token)
    with ExitStack() as stack:

        def start(name: str, *options: str) -> None:
            stack.enter_context(run_background_process(folder / f"{name}.log", find_program(name), *options))

        start("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        start(
            "kube-apiserver",
            "--etcd-servers=http://localhost:2379",
            "--bind-address=::",
            "--kubelet-preferred-address-types=InternalIP",
            f"--advertise-address={address}",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            "--token-auth-file=tokens",
            "--authorization-mode=RBAC",
            f"--service-account-issuer=https://{ISSUER_HOST}",
            f"--service-account-key-file={signing}",
            f"--service-account-signing-key-file={signing}",
            f"--service-cluster-ip-range={'fd00:96::/112' if ':' in address else '10.96.0.0/24'}",
            "--disable-admission-plugins=TaintNodesByCondition",  # nothing watches the nodes, to remove the taints
        )
        poll_until(api.is_ready, "the API server")
        alone = (f"--kubeconfig={configuration}", "--leader-elect=false", "--secure-port=0")
        start("kube-controller-manager", *alone, f"--controllers={controllers}", f"--root-ca-file={certificate}")
        start("kube-scheduler", *alone)
        yield api
