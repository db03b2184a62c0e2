"""Three nodes with a real kubelet, containerd and kube-proxy, each in its own namespaces and cgroups."""

import json
import resource
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from uuid import uuid4

from tests.acceptance.network import Namespace, Network
from tests.cluster import networking, volumes
from tests.cluster.control_plane import PROGRAM_DIRECTORY, Api, KubeObject, poll_until, run_background_process
from tests.cluster.images import Image, build_node_system, build_program_image, write_archive
from tests.cluster.networking import Addresses
from tests.hosts.machines import ControlGroup

_NODE_NUMBERS = (1, 2, 3)
_SANDBOX_IMAGE = "localhost/sandbox:1"
_CONTAINERD_CONFIGURATION = f"""
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{_SANDBOX_IMAGE}"
disable_apparmor = true
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
"""
_KERNEL_SETTINGS = {
    "kernel/keys/root_maxbytes": 25_000_000,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}
"""The settings that a kubelet insists on. They apply to the whole machine, so it only gets to read these values."""


class Nodes:
    """The running nodes, with the parts that a cluster's provider adds: volumes and network policies."""

    def __init__(self, api: Api, folder: Path, networks: list[Namespace], addresses: Addresses) -> None:
        self.stopped: list[tuple[str, set[str]]] = []
        """The name of each deleted pod, with the names of the pods that were ready at that time."""
        self.disks = folder / "disks"
        self._api, self._folder, self._networks, self._addresses = api, folder, networks, addresses

    def get_running_pods(self) -> dict[str, KubeObject]:
        pods = self._api.list_objects("/api/v1/pods")
        return {pod["metadata"]["name"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}

    def cut_off(self, node: str) -> None:
        """Disconnect a node for good. The operator's machine reaches Services through ``node-1``."""
        self._networks[_NODE_NUMBERS.index(int(node.removeprefix("node-")))].run("ip", "link", "set", "eth0", "down")

    def list_log_files(self) -> list[Path]:
        """Return the log of each container."""
        return sorted(self._folder.glob("node-*/files/var/log/pods/*/*/*.log"))

    def read_logs(self) -> str:
        """Return the last lines of each container, and the cluster's last warnings."""
        warnings = self._api.list_objects("/api/v1/events?fieldSelector=type=Warning")
        lines = [f"== {file}\n{file.read_text()[-1000:]}" for file in self.list_log_files()]
        lines += [f"{item['involvedObject']['name']}: {item['message']}" for item in warnings[-30:]]
        return "\n".join(lines)

    def reconcile_until(self, ending: threading.Event) -> None:
        applied, names = "", {}
        while not ending.wait(2):
            volumes.provision(self._api, self.disks)
            pods = self._api.list_objects("/api/v1/pods")
            policies = self._api.list_objects("/apis/networking.k8s.io/v1/networkpolicies")
            rules = networking.make_firewall_rules(policies, pods, self._addresses)
            if rules != applied:
                for network in self._networks:
                    networking.apply_firewall_rules(network, rules, self._addresses)
                applied = rules

            running = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
            ready = {pod["metadata"]["name"] for pod in running if _is_ready(pod)}
            earlier, names = names, {pod["metadata"]["uid"]: pod["metadata"]["name"] for pod in running}
            self.stopped += [(name, ready) for uid, name in earlier.items() if uid not in names]


def _is_ready(found: KubeObject) -> bool:
    return any(item["type"] == "Ready" and item["status"] == "True" for item in found["status"].get("conditions", ()))


@contextmanager
def run_nodes(
    api: Api, folder: Path, network: Network, machine: Namespace, addresses: Addresses, images: Mapping[str, Image]
) -> Iterator[Nodes]:
    """Run the nodes within the block. ``machine`` gets routes to their pods and services."""
    sandbox = build_program_image(build_node_system() / "usr/bin/busybox", "sleep", "inf")
    write_archive({_SANDBOX_IMAGE: sandbox, **images}, folder / "control" / "images.tar")
    (folder / "disks").mkdir()
    networks = [network.add_host(f"node-{number}", addresses.node.format(number)) for number in _NODE_NUMBERS]
    machine.run("ip", "route", "add", addresses.services, "via", addresses.node.format(1))
    with ExitStack() as stack:
        for number, own in zip(_NODE_NUMBERS, networks, strict=True):
            own.run("ip", "route", "add", addresses.services, "dev", "eth0")
            for other in {machine, *networks} - {own}:
                other.run("ip", "route", "add", addresses.pods.format(number), "via", addresses.node.format(number))
            with own.enter():
                stack.enter_context(_run_node(folder / f"node-{number}", number, addresses))
        poll_until(lambda: sum(map(_is_ready, api.list_objects("/api/v1/nodes"))) == len(networks), "the nodes")

        nodes, ending = Nodes(api, folder, networks, addresses), threading.Event()
        reconciling = stack.enter_context(ThreadPoolExecutor(1)).submit(nodes.reconcile_until, ending)
        stack.callback(reconciling.result)
        stack.callback(ending.set)
        yield nodes


@contextmanager
def _run_node(folder: Path, number: int, addresses: Addresses) -> Iterator[None]:
    for name, content in _make_configuration(number, addresses).items():
        file = folder / "files" / "etc" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)
    command = ["env", "-i", "PATH=/usr/sbin:/usr/bin"]
    command += ["unshare", "--mount", "--pid", "--cgroup", "--uts", "--ipc", "--fork", "--kill-child", "--mount-proc"]
    command += [Path(__file__).with_name("boot-node"), build_node_system(), PROGRAM_DIRECTORY.parent]
    command += [folder.name, addresses.node.format(number), addresses.pods.format(number)]
    group = ControlGroup(has_controllers=True)
    try:
        with run_background_process(folder / "log", *group.wrap_command(command)):
            yield
    finally:
        poll_until(group.is_empty, "the end of the node's processes")
        group.remove()


def _make_configuration(number: int, addresses: Addresses) -> dict[str, str]:
    """Return the files of a node's ``/etc``."""
    ipam = {"type": "host-local", "subnet": addresses.pods.format(number), "routes": [{"dst": addresses.anywhere}]}
    pod_network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": ipam}]}
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [addresses.machine],
        "clusterDomain": "cluster.local",
        "evictionHard": {"memory.available": "1Mi"},
        "failSwapOn": False,
        "imageGCHighThresholdPercent": 100,
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        "oomScoreAdj": 0,
        "protectKernelDefaults": True,
        "syncFrequency": "15s",  # how soon a changed Secret reaches its pods
    }
    return {
        "cni/net.d/pods.conflist": json.dumps(pod_network),
        "containerd/config.toml": _CONTAINERD_CONFIGURATION,
        "hosts": "127.0.0.1 localhost\n",
        "kubelet.json": json.dumps(kubelet),
        "machine-id": uuid4().hex,
        "resolv.conf": f"nameserver {addresses.machine}\n",
        **{f"kernel-settings/{name}": str(value) for name, value in _KERNEL_SETTINGS.items()},
    }
