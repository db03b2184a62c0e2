"""An isolated network of hosts on this machine, with the failures of real networks.

Each host has its own network namespace. The namespaces disappear with the test's processes, even if those are killed.
The machine's own network is not touched.
"""

import ctypes
import os
import random
import select
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from socket import AF_PACKET, PACKET_OUTGOING, SOCK_RAW, socket

_libc = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNET = 0x40000000
_CURRENT_NAMESPACE = "/proc/thread-self/ns/net"
_ETH_P_ALL = 3
_SOL_PACKET, _WITH_OFFLOADS = 263, 15
"""PACKET_VNET_HDR: each frame begins with what the sending host left to its network card, such as checksums."""
_MAX_FRAME_BYTES = 1 << 17


class Namespace:
    """The network of one host."""

    def __init__(self) -> None:
        """Fails if this machine does not allow network namespaces."""
        with ThreadPoolExecutor(1) as thread:
            self._file = thread.submit(_create_namespace).result()
        self.path = f"/proc/{os.getpid()}/fd/{self._file}"
        self.run("ip", "link", "set", "lo", "up")

    @contextmanager
    def enter(self) -> Iterator[None]:
        """Let this thread, and the threads and processes that it starts within the block, use this network."""
        before = os.open(_CURRENT_NAMESPACE, os.O_RDONLY)
        try:
            _enter(self._file)
            yield
        finally:
            _enter(before)
            os.close(before)

    def run(self, *command: str) -> None:
        """Run a command to its end."""
        with self.enter():
            subprocess.run(command, check=True)

    def drop(self, *chains: str, peers: Iterable[str] = ("0.0.0.0/0",)) -> None:
        """Drop packets from (INPUT) or to (OUTPUT) other hosts from now on, or only those of ``peers``."""
        for chain in chains:
            interface, peer = ("-i", "-s") if chain == "INPUT" else ("-o", "-d")
            self.run("iptables", "-w", "-A", chain, "!", interface, "lo", peer, ",".join(peers), "-j", "DROP")

    def stop_dropping(self) -> None:
        """Undo ``drop``."""
        self.run("iptables", "-w", "-F")


def _create_namespace() -> int:
    _check_system_call(_libc.unshare(_CLONE_NEWNET))
    return os.open(_CURRENT_NAMESPACE, os.O_RDONLY)


def _enter(file: int) -> None:
    _check_system_call(_libc.setns(file, _CLONE_NEWNET))


def _check_system_call(result: int) -> None:
    reason = os.strerror(ctypes.get_errno())
    assert result == 0, f"this test needs root, on a machine that allows network namespaces: {reason}"


class Network:
    """Hosts that a bridge connects."""

    def __init__(self) -> None:
        self._bridge = Namespace()
        self._bridge.run("ip", "link", "add", "bridge", "type", "bridge")
        self._bridge.run("ip", "link", "set", "bridge", "up")

    def add_host(self, name: str, address: str) -> Namespace:
        """Return a new host. Its name has at most 13 characters."""
        host = Namespace()
        self._bridge.run("ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", host.path)
        self._bridge.run("ip", "link", "set", name, "master", "bridge", "up")
        # Duplicate address detection would make an IPv6 address unusable for its first seconds.
        with_prefix = (f"{address}/64", "nodad") if ":" in address else (f"{address}/24",)
        host.run("ip", "address", "add", *with_prefix, "dev", "eth0")
        host.run("ip", "link", "set", "eth0", "up")
        return host

    def remove(self, name: str) -> None:
        """Remove a host from the network permanently, so that its name can be reused."""
        self._bridge.run("ip", "link", "delete", name)

    def unplug(self, name: str) -> None:
        """Block all traffic to and from a host, without closing any connection."""
        self._bridge.run("ip", "link", "set", name, "nomaster")

    def plug(self, name: str) -> None:
        """Undo ``unplug``."""
        self._bridge.run("ip", "link", "set", name, "master", "bridge")

    @contextmanager
    def add_latency(self, name: str, seconds: float, loss: float = 0.0) -> Iterator[None]:
        """Add latency to each round trip to and from a host, and lose a share of its frames.

        Not every kernel has tc-netem, so this process does it.
        """
        late, later = f"{name}.1", f"{name}.2"
        self.unplug(name)
        self._bridge.run("ip", "link", "add", late, "type", "veth", "peer", "name", later)
        self._bridge.run("ip", "link", "set", late, "up")
        self._bridge.run("ip", "link", "set", later, "master", "bridge", "up")
        stop = threading.Event()
        with ExitStack() as stack:
            with self._bridge.enter():
                ends = [stack.enter_context(_open_packet_socket(one)) for one in (name, late)]
            forwarding = threading.Thread(target=_forward, args=(*ends, seconds / 2, loss, stop))
            forwarding.start()
            try:
                yield
            finally:
                stop.set()
                forwarding.join()
                self._bridge.run("ip", "link", "delete", late)
                self.plug(name)


def _open_packet_socket(interface: str) -> socket:
    frames = socket(AF_PACKET, SOCK_RAW, 0)
    frames.setsockopt(_SOL_PACKET, _WITH_OFFLOADS, 1)
    frames.bind((interface, _ETH_P_ALL))
    return frames


def _forward(one: socket, other: socket, delay: float, loss: float, stop: threading.Event) -> None:
    """Pass each frame on to the other interface, later."""
    rng = random.Random(0)
    waiting: deque[tuple[float, socket, bytes]] = deque()
    while not stop.is_set():
        due = waiting[0][0] - time.monotonic() if waiting else delay
        for source in select.select((one, other), (), (), max(due, 0))[0]:
            frame, address = source.recvfrom(_MAX_FRAME_BYTES)
            if address[2] != PACKET_OUTGOING and rng.random() >= loss:
                waiting.append((time.monotonic() + delay, other if source is one else one, frame))
        while waiting and waiting[0][0] <= time.monotonic():
            _, target, frame = waiting.popleft()
            target.send(frame)
