"""Stands in for the kubelets of two nodes: it runs the pods that the scheduler gives them, on this machine."""

import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.acceptance.network import Network
from tests.cluster import networking, volumes
from tests.cluster.containers import Image
from tests.cluster.control_plane import Api, KubeObject
from tests.cluster.pods import Pod

_NODES = ("node-1", "node-2")
_FIRST_ADDRESS = 10
_MAX_PODS = 240
"""The limit over a cluster's lifetime, because addresses are never reused."""


class Kubelet:
    def __init__(
        self, api: Api, folder: Path, network: Network, names: networking.HostsFile, images: Mapping[str, Image]
    ) -> None:
        self.pods: dict[str, Pod] = {}
        """Every pod that ever ran, by UID."""
        self.stopped: list[tuple[str, set[str]]] = []
        """The name of each deleted pod, with the names of the pods that were ready at that time."""
        self.disks = folder / "disks"
        self._api, self._folder, self._network, self._names, self._images = api, folder, network, names, images
        self._threads = ThreadPoolExecutor(_MAX_PODS)
        self._work: list[Future[None]] = []

    def get_running_pods(self) -> dict[str, Pod]:
        return {pod.name: pod for pod in list(self.pods.values()) if not pod.is_deleted.is_set()}

    def read_logs(self) -> str:
        """Return the last lines of the containers that run."""
        files = sorted(file for pod in self.get_running_pods().values() for file in pod.folder.glob("*.log"))
        return "\n".join(f"== {file}\n{file.read_text()[-1000:]}" for file in files)

    @contextmanager
    def run_pods(self, address_prefix: str) -> Iterator["Kubelet"]:
        """Run pods within the block. The address of each is ``address_prefix`` followed by a number."""
        capacity = {"cpu": "16", "memory": "64Gi", "pods": "100"}
        for name in _NODES:
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
            self._api.send_request("POST", "/api/v1/nodes", {"metadata": metadata, "status": {"capacity": capacity}})
        ending = threading.Event()
        following = self._threads.submit(self._sync_pods, address_prefix, ending)
        try:
            yield self
        finally:
            ending.set()
            following.exception()
            for pod in self.pods.values():
                pod.is_deleted.set()
                for container in pod.containers.values():
                    container.kill()
            self._threads.shutdown()
            for one in (following, *self._work):
                one.result()

    def _sync_pods(self, address_prefix: str, ending: threading.Event) -> None:
        while not ending.wait(2):
            volumes.provision(self._api, self.disks)
            self._names.sync_with_endpoints(self._api)
            found = {
                one["metadata"]["uid"]: one
                for one in self._api.list_objects("/api/v1/pods")
                if "nodeName" in one["spec"]
            }
            new = [self._admit(one, address_prefix) for uid, one in found.items() if uid not in self.pods]
            self._enforce_policies()
            self._work += [self._threads.submit(self._run, pod) for pod in new]
            for uid, pod in self.pods.items():
                is_wanted = uid in found and "deletionTimestamp" not in found[uid]["metadata"]
                if not is_wanted and not pod.is_deleted.is_set():
                    pod.is_deleted.set()
                    self.stopped.append(
                        (pod.name, {name for name, one in self.get_running_pods().items() if one.is_ready})
                    )

    def _admit(self, found: KubeObject, address_prefix: str) -> Pod:
        address = f"{address_prefix}{_FIRST_ADDRESS + len(self.pods)}"
        folder = self._folder / "pods" / f"{found['metadata']['name']}.{len(self.pods)}"
        folder.mkdir(parents=True)
        pod = Pod(self._api, found, folder, self._network.add_host(_name_interface(address), address), address)
        self.pods[found["metadata"]["uid"]] = pod
        return pod

    def _run(self, pod: Pod) -> None:
        pod.run(self._images, self._names.file, self.disks)
        self._network.unplug(_name_interface(pod.address))

    def _enforce_policies(self) -> None:
        policies = self._api.list_objects("/apis/networking.k8s.io/v1/networkpolicies")
        pods = {pod.address: pod.found for pod in self.pods.values()}
        for pod in self.get_running_pods().values():
            if (rules := networking.make_firewall_rules(pod.address, policies, pods)) != pod.rules:
                networking.apply_firewall_rules(pod.network, pod.address, rules)
                pod.rules = rules


def _name_interface(address: str) -> str:
    return address.replace(":", "-")  # Linux allows no colon in these names
