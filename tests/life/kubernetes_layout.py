"""The operator's side of the story on Kubernetes. It needs ``operating.running_bucket``."""

from functools import partial
from pathlib import Path
from subprocess import CompletedProcess

import yaml

from keystead.host.config.schema import KMIP_PORT
from tests.acceptance.kmip_setup import KmipClientFiles
from tests.cluster import operating
from tests.cluster.cluster import Cluster
from tests.cluster.operating import BUCKET_PORT, NAMESPACED_KUBECTL
from tests.hosts import pages
from tests.life.questions import PROFILE, Terminal

KEYSTEAD = "keystead --namespace kms"
TARGET = "s3://kept/backups"
_ARCHIVE = "s3://kept/trails"
_SMALL_REQUESTS = {"requests": {"cpu": "100m"}}
_KMIP_NAME = "keystead-kmip.kms.svc"
_UPGRADE = "helm upgrade keystead deploy/helm/keystead --namespace kms --values values.yaml"
_WAIT = f"{NAMESPACED_KUBECTL} rollout status statefulset,deployment --selector app.kubernetes.io/name=keystead"
_ADMIT = f"{KEYSTEAD} host admit --key operator_key --yes"
_CREATE_ARCHIVE_SECRET = f"{NAMESPACED_KUBECTL} create secret generic bucket --from-env-file bucket.env"


def read_commands(heading: str) -> list[str]:
    return [line.replace("s3://BUCKET/backups", TARGET) for line in pages.read_commands(pages.KUBERNETES, heading)]


class KubernetesLayout:
    archive = _ARCHIVE

    def __init__(self, cluster: Cluster, *, begins_with_last_release: bool = False) -> None:
        self._cluster, self._begins_with_last_release = cluster, begins_with_last_release
        self._values = {
            "image": "REGISTRY/keystead:TAG",
            "database": {"authority": (cluster.desk / "database.crt").read_text()},
            "backup": {"target": TARGET},
            "kmip": {"enabled": True, "replicas": 1},
            # Two small nodes must have room for all pods while the third is drained.
            **{name: {"resources": _SMALL_REQUESTS} for name in ("modules", "authentication", "cryptography")},
            "events": {"enabled": True},
            "archiver": {"enabled": True, "destinations": [_ARCHIVE], "envFrom": [{"secretRef": {"name": "bucket"}}]},
            "networkPolicy": {"archive": {"port": BUCKET_PORT}, "upload": {"port": BUCKET_PORT}},
        }
        self._set_values()

    def install(self) -> tuple[Path, KmipClientFiles]:
        founding = f"--kmip --kmip-tls-name {_KMIP_NAME}"
        init, create, *applying, secret, helm, delete = read_commands("Run Keystead on Kubernetes")
        if self._begins_with_last_release:
            operating.install_last_release(self._cluster, founding, "--set kmip.enabled=true,kmip.replicas=1")
            _, setup = read_commands("Back up")
            finish = operating.read_rolling_commands()[-1]
            self._cluster.type(secret, _CREATE_ARCHIVE_SECRET, _UPGRADE, _WAIT, finish, setup)
        else:
            restrict = "kubectl label namespace kms pod-security.kubernetes.io/enforce=restricted"
            self._cluster.type(f"{init} {founding}", create, restrict, *applying, secret, _CREATE_ARCHIVE_SECRET)
            self._cluster.type(f"{helm} --values values.yaml", delete)
        self._cluster.type(
            f"{KEYSTEAD} access grant {PROFILE} --job admin",
            f"keystead access import {PROFILE}.profile",
            f"{KEYSTEAD} kmip add-client nas --output nas",
        )
        paths = (self._cluster.desk / "nas" / name for name in ("client.pem", "client.key", "ca.pem"))
        return self._cluster.desk / ".aws", KmipClientFiles(_KMIP_NAME, KMIP_PORT, *paths, "", "")

    def burn_and_restore(self) -> None:
        self._delete_namespace()
        self._cluster.database.query("DROP DATABASE keystead WITH (FORCE)")
        self._cluster.database.query("CREATE DATABASE keystead")
        self._restore("Restore")

    def lose_namespace(self) -> None:
        """The database survives, with a key that never reached the bucket."""
        self._cluster.type(f"{NAMESPACED_KUBECTL} delete statefulset keystead-coordinator --cascade=foreground")
        self._cluster.type(f"keystead key create unshipped --profile {PROFILE}")
        self._delete_namespace()
        self._restore("Restore pods with a surviving database")
        self._cluster.type(f"keystead encrypt password --key unshipped --output sealed --profile {PROFILE}")

    def grow(self) -> None:
        self._set_values(modules={"count": 3, "resources": _SMALL_REQUESTS})
        self._cluster.type(_UPGRADE, _ADMIT, _WAIT)

    def lose_first_host(self) -> None:
        """Lose the first volume of each kind. The new pods wait for their admission."""
        claims = {"module-1": "state", "authentication-0": "state", "coordinator-0": "domain"}
        names = " ".join(f"pvc/{claim}-keystead-{pod} pod/keystead-{pod}" for pod, claim in claims.items())
        self._cluster.type(f"{NAMESPACED_KUBECTL} delete {names}")

    def replace_lost_host(self) -> None:
        self._cluster.type(_ADMIT, _WAIT)

    def drain_node(self) -> None:
        node = self._cluster.nodes.get_running_pods()["keystead-coordinator-0"]["spec"]["nodeName"]
        self._cluster.type(f"kubectl drain {node} --delete-emptydir-data", f"kubectl uncordon {node}", _WAIT)

    def list_addresses(self, service: str) -> list[str]:
        pods = self._cluster.nodes.get_running_pods().values()
        return [pod["status"]["podIP"] for pod in pods if pod["metadata"]["labels"].get("keystead/role") == service]

    def list_operator_terminals(self) -> list[Terminal]:
        return [Terminal("the operator's computer", self._run_as_operator)]

    def list_client_terminals(self) -> list[Terminal]:
        addresses = self.list_addresses("cryptography")
        return [Terminal(address, partial(self._run_as_client, address)) for address in addresses]

    def read_archive(self) -> str:
        showing = f"env $(cat bucket.env) {KEYSTEAD} audit show --json --archive {_ARCHIVE}"
        return self._cluster.type(f"{showing} || test $? = 6")

    def run_drill(self) -> str:
        drill, _ = read_commands("Back up")
        return self._cluster.type(f"{drill} --json")

    def _run_as_operator(self, command: str) -> CompletedProcess[str]:
        return self._cluster.attempt(f"env $(cat bucket.env) {KEYSTEAD} {command}")

    def _run_as_client(self, address: str, command: str) -> CompletedProcess[str]:
        """Each shell of the cluster has its own mounts."""
        (self._cluster.desk / "hosts").write_text(f"{address} keystead.kms.svc\n")
        return self._cluster.attempt("mount --bind hosts /etc/hosts", f"keystead {command}")

    def _set_values(self, **values: object) -> None:
        self._values |= values
        (self._cluster.desk / "values.yaml").write_text(yaml.safe_dump(self._values))

    def _delete_namespace(self) -> None:
        self._cluster.type("kubectl delete namespace kms")

    def _restore(self, heading: str) -> None:
        restore = read_commands(heading)[0]
        _, *others = read_commands("Restore")
        finish, confirm = pages.find_commands(pages.KUBERNETES, "Finish the restore", "--finish", "confirm-clock")
        self._cluster.type(restore, _CREATE_ARCHIVE_SECRET, *others, pages.agree_to_finish(finish), f"{confirm} --yes")
