"""A cluster's addresses and DNS, and a stand-in for the part of a network plugin that enforces policies."""

import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from tests.acceptance.network import Namespace
from tests.cluster.control_plane import KubeObject, find_program, run_background_process

_NAMESPACE_LABEL = "kubernetes.io/metadata.name"
_COREFILE = """
example {
    hosts hosts
}
. {
    kubernetes cluster.local {
        kubeconfig kubeconfig test
        ttl 30
    }
    cache 30
}
"""
"""As in most clusters, a pod's former address is returned for 30 seconds."""


class Addresses(msgspec.Struct, frozen=True):
    """``{}`` stands for the number of a node."""

    machine: str
    node: str
    pods: str
    services: str
    anywhere: str


IPV4 = Addresses("10.77.0.1", "10.77.0.1{}", "10.244.{}.0/24", "10.96.0.0/24", "0.0.0.0/0")
IPV6 = Addresses("fd00:77::1", "fd00:77::1{}", "fd00:244:{}::/64", "fd00:96::/112", "::/0")


@contextmanager
def run_dns(control: Path, address: str) -> Iterator[Path]:
    """Run CoreDNS in the control plane's directory, and yield a ``resolv.conf`` like that of the namespace ``kms``."""
    (control / "Corefile").write_text(_COREFILE)
    (control / "hosts").write_text(f"{address} db.example bucket.example\n")
    search = "kms.svc.cluster.local svc.cluster.local cluster.local"
    (control / "resolv.conf").write_text(f"nameserver {address}\nsearch {search}\noptions ndots:5\n")
    with run_background_process(control / "coredns.log", find_program("coredns")):
        yield control / "resolv.conf"


def make_firewall_rules(policies: Sequence[KubeObject], found: Sequence[KubeObject], addresses: Addresses) -> str:
    """Return the rules for iptables by which a node forwards only the TCP connections that policies allow."""
    pods = {pod["status"]["podIP"]: pod for pod in found if "podIP" in pod["status"]}
    lines = ["*mangle", ":Ingress -", ":Egress -", "-F FORWARD"]
    for kind, own_side, other_side in (("Ingress", "-d", "-s"), ("Egress", "-s", "-d")):
        lines.append(f"-A FORWARD -p tcp --syn -j {kind}")
        for address, pod in pods.items():
            for peer, action in _list_verdicts(kind, pod, policies, pods, addresses.anywhere):
                lines.append(f"-A {kind} {own_side} {address} {other_side} {peer} {action}")
    return "\n".join((*lines, "COMMIT\n"))


def _list_verdicts(
    kind: str, pod: KubeObject, policies: Sequence[KubeObject], pods: Mapping[str, KubeObject], anywhere: str
) -> Iterator[tuple[str, str]]:
    """Yield the peers of a pod in one direction, with their actions. As with Cilium, an ``ipBlock`` matches no pod."""
    namespace = pod["metadata"]["namespace"]
    own = [one["spec"] for one in policies if one["metadata"]["namespace"] == namespace]
    applying = [policy for policy in own if kind in policy["policyTypes"] and _is_selected(policy["podSelector"], pod)]
    if not applying:
        return
    allowed = [
        (peer, f"-p tcp --dport {port['port']} -j RETURN")
        for policy in applying
        for rule in policy.get(kind.lower(), ())
        for peer in rule.get("from" if kind == "Ingress" else "to") or [{}]
        for port in rule["ports"]
        if port["protocol"] == "TCP"
    ]
    for peer, action in allowed:
        if "ipBlock" not in peer:
            yield from ((other, action) for other in (_select_pods(peer, namespace, pods) if peer else [anywhere]))
    yield from ((other, "-j DROP") for other in pods)
    for peer, action in allowed:
        if "ipBlock" in peer and (":" in peer["ipBlock"]["cidr"]) == (":" in anywhere):
            yield peer["ipBlock"]["cidr"], action
    yield anywhere, "-j DROP"


def apply_firewall_rules(network: Namespace, rules: str, addresses: Addresses) -> None:
    program = "ip6tables-restore" if addresses == IPV6 else "iptables-restore"
    with network.enter():
        subprocess.run([program, "-w", "--noflush"], input=rules, text=True, check=True)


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
