"""Stands in for a cluster's DNS and network plugin: service names and network policies."""

import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from tests.acceptance.network import Namespace
from tests.cluster.control_plane import Api, KubeObject

_DNS_CACHE_SECONDS = 30.0
"""How long CoreDNS, as clusters configure it, returns a pod's former address."""
_HOSTS_FILE_BYTES = 1 << 13
_NAMESPACE_LABEL = "kubernetes.io/metadata.name"


class HostsFile:
    """The file ``/etc/hosts`` of all pods.

    The name of a service with an address of its own leads straight to its ready pods, so it cannot change the port.
    """

    def __init__(self, file: Path, others: Mapping[str, str]) -> None:
        """``others`` has the addresses of hosts outside of the cluster."""
        self.file = file
        self._others = {"localhost": "127.0.0.1", **others}
        self._known: dict[str, tuple[float, list[str]]] = {}
        file.touch()
        self._write()

    def sync_with_endpoints(self, api: Api) -> None:
        for one in api.list_objects("/apis/discovery.k8s.io/v1/endpointslices"):
            labels, now = one["metadata"]["labels"], time.monotonic()
            service = labels["kubernetes.io/service-name"]
            names = f"{service}.{one['metadata']['namespace']}.svc {service}"
            addresses = [end["addresses"][0] for end in one["endpoints"] or () if end["conditions"]["ready"]]
            if addresses and self._known.get(names, (0.0,))[0] <= now:
                self._known[names] = now + _DNS_CACHE_SECONDS * ("service.kubernetes.io/headless" in labels), addresses
        self._write()

    def _write(self) -> None:
        lines = [f"{address} {name}\n" for name, address in self._others.items()]
        lines += [f"{address} {names}\n" for names, (_, addresses) in self._known.items() for address in addresses]
        content = "".join(lines).ljust(_HOSTS_FILE_BYTES)
        if content != self.file.read_text():
            with self.file.open("r+") as file:  # in place and at once, because containers have it mounted
                file.write(content)


def make_firewall_rules(address: str, policies: Sequence[KubeObject], pods: Mapping[str, KubeObject]) -> str:
    """Return the rules for iptables by which the pod at an address gets only the TCP connections that policies allow.

    ``pods`` has all pods by their addresses. As with Cilium, an ``ipBlock`` never matches a pod.
    """
    pod = pods[address]
    namespace = pod["metadata"]["namespace"]
    own = [one["spec"] for one in policies if one["metadata"]["namespace"] == namespace]
    anywhere = "::/0" if ":" in address else "0.0.0.0/0"
    lines = ["-A INPUT -i lo -j ACCEPT", "-A OUTPUT -o lo -j ACCEPT"]
    for kind, field, chain in (("Ingress", "from", "INPUT -s"), ("Egress", "to", "OUTPUT -d")):
        applying = [one for one in own if kind in one["policyTypes"] and _is_selected(one["podSelector"], pod)]
        allowed = [
            (peer, f"-p tcp --dport {port['port']} -j ACCEPT")
            for policy in applying
            for rule in policy.get(kind.lower(), ())
            for peer in rule.get(field) or [{}]
            for port in rule["ports"]
            if port["protocol"] == "TCP"
        ]
        for peer, action in allowed:
            if "ipBlock" not in peer:
                selected = _select_pods(peer, namespace, pods) if peer else [anywhere]
                lines += [f"-A {chain} {other} {action}" for other in selected]
        if applying:
            lines += [f"-A {chain} {other} -p tcp --syn -j DROP" for other in pods]
            blocks = [(peer["ipBlock"]["cidr"], action) for peer, action in allowed if "ipBlock" in peer]
            lines += [f"-A {chain} {cidr} {action}" for cidr, action in blocks if (":" in cidr) == (":" in address)]
            lines.append(f"-A {chain} {anywhere} -p tcp --syn -j DROP")
    return "\n".join(("*filter", *lines, "COMMIT\n"))


def apply_firewall_rules(network: Namespace, address: str, rules: str) -> None:
    program = "ip6tables-restore" if ":" in address else "iptables-restore"
    with network.enter():
        subprocess.run([program, "-w"], input=rules, text=True, check=True)


def _select_pods(peer: KubeObject, own_namespace: str, pods: Mapping[str, KubeObject]) -> Iterator[str]:
    """Yield the addresses of the pods that a peer selects. Namespaces can be selected only by name."""
    namespaces = peer.get("namespaceSelector", {"matchLabels": {_NAMESPACE_LABEL: own_namespace}})
    for address, pod in pods.items():
        namespace = {"metadata": {"labels": {_NAMESPACE_LABEL: pod["metadata"]["namespace"]}}}
        if _is_selected(namespaces, namespace) and _is_selected(peer.get("podSelector", {}), pod):
            yield address


def _is_selected(selector: KubeObject, pod: KubeObject) -> bool:
    labels = pod["metadata"].get("labels", {})
    expressions = selector.get("matchExpressions", ())
    assert all(one["operator"] == "In" for one in expressions)
    is_listed = all(labels.get(one["key"]) in one["values"] for one in expressions)
    return is_listed and selector.get("matchLabels", {}).items() <= labels.items()
