"""A pod's life cycle under a kubelet: volumes, container start order, probes, restarts and termination."""

import re
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime
from http.client import HTTPException, HTTPSConnection
from operator import itemgetter
from pathlib import Path

import psutil

from tests.acceptance.network import Namespace
from tests.cluster import volumes
from tests.cluster.containers import Image, make_mount_arguments, write_exec_script
from tests.cluster.control_plane import TIMEOUT_SECONDS, Api, KubeObject

_RESTART_DELAY_SECONDS = 10.0
_POLL_INTERVAL_SECONDS = 0.5
_PROBE_SLOTS = threading.Semaphore(2)
"""Probes queue here and ignore their own timeouts, so a busy machine makes tests slow but does not fail them."""


class Container:
    """Runs a command until it is stopped or exits without a restart."""

    def __init__(
        self, spec: KubeObject, command: list[str], entrance: Path, network: Namespace, address: str, policy: str
    ) -> None:
        self.spec, self.entrance = spec, entrance
        self.is_ready = False
        self.restarts = 0
        self.status: int | None = None
        """Exit status, once it has ended for good."""
        self._command, self._network, self._address, self._policy = command, network, address, policy
        self._stopping = threading.Event()
        self._process: subprocess.Popen[bytes] | None = None
        self.sub_paths: list[Path] = []
        """The directories inside volumes that it mounts. As a kubelet does, it creates missing ones when it starts."""
        self.thread = threading.Thread(target=self._run)

    def stop(self, deadline: float) -> None:
        """Run its hook and ask it to end; kill it at the deadline."""
        self._stopping.set()
        if self.thread.is_alive() and self._process is not None:
            if hook := self.spec.get("lifecycle", {}).get("preStop"):
                self._try_action(hook, deadline - time.monotonic())
            with suppress(psutil.NoSuchProcess):
                for bubblewrap in psutil.Process(self._process.pid).children():
                    for first in bubblewrap.children():
                        first.terminate()
            self.thread.join(deadline - time.monotonic())
        while self.thread.is_alive():
            self.kill()
            self.thread.join(_POLL_INTERVAL_SECONDS)

    def kill(self) -> None:
        self._stopping.set()
        if self._process is not None:
            self._process.kill()

    def _run(self) -> None:
        for path in self.sub_paths:
            with suppress(FileExistsError):
                path.mkdir()
                path.chmod(path.parent.stat().st_mode)
        while True:
            with self.entrance.with_suffix(".log").open("ab") as log:
                command = [self.entrance, *self._command]
                self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            status = self._probe_until_it_ends(self._process)
            self.is_ready = False
            is_repeated = self._policy == "Always" or (self._policy == "OnFailure" and status != 0)
            if not is_repeated or self._stopping.wait(_RESTART_DELAY_SECONDS):
                self.status = status
                return
            self.restarts += 1

    def _probe_until_it_ends(self, process: subprocess.Popen[bytes]) -> int:
        probes = {kind: self.spec[kind] for kind in ("readinessProbe", "livenessProbe") if kind in self.spec}
        due = {kind: time.monotonic() + probe.get("initialDelaySeconds", 0) for kind, probe in probes.items()}
        failures = dict.fromkeys(probes, 0)
        self.is_ready = "readinessProbe" not in probes
        while process.poll() is None:
            for kind, probe in probes.items():
                if time.monotonic() >= due[kind] and not self._stopping.is_set():
                    with _PROBE_SLOTS:
                        if self._stopping.is_set():
                            break
                        failures[kind] = 0 if self._try_action(probe, TIMEOUT_SECONDS) else failures[kind] + 1
                    due[kind] = time.monotonic() + probe["periodSeconds"]
                    has_failed = failures[kind] >= probe["failureThreshold"]
                    if kind == "readinessProbe":
                        self.is_ready = not failures[kind] or (self.is_ready and not has_failed)
                    elif has_failed:
                        process.kill()
            threading.Event().wait(_POLL_INTERVAL_SECONDS)
        return process.returncode

    def _try_action(self, action: KubeObject, seconds: float) -> bool:
        try:
            if "exec" in action:
                command = [self.entrance, *action["exec"]["command"]]
                return subprocess.run(command, capture_output=True, timeout=seconds, check=False).returncode == 0
            (port,) = [one["containerPort"] for one in self.spec["ports"] if one["name"] == action["httpGet"]["port"]]
            unverified = ssl._create_unverified_context()  # noqa: S323, SLF001 - as a kubelet does
            connection = HTTPSConnection(self._address, port, context=unverified, timeout=seconds)
            with self._network.enter(), closing(connection):
                connection.request("GET", action["httpGet"]["path"])
                return connection.getresponse().status < 400
        except (OSError, HTTPException, subprocess.TimeoutExpired):
            return False


class Pod:
    """A pod that the scheduler has given to a node."""

    def __init__(self, api: Api, found: KubeObject, folder: Path, network: Namespace, address: str) -> None:
        self.found, self.folder, self.network, self.address = found, folder, network, address
        self.name = found["metadata"]["name"]
        self.containers: dict[str, Container] = {}
        self.is_deleted = threading.Event()
        self.rules = ""
        """The pod's current firewall rules."""
        self._api, self._spec = api, found["spec"]
        self._path = f"/api/v1/namespaces/{found['metadata']['namespace']}/pods/{self.name}"
        self._reported: KubeObject = {}

    @property
    def is_ready(self) -> bool:
        lasting = [self.containers.get(one["name"]) for one in (*self._list_sidecars(), *self._spec["containers"])]
        return not self.is_deleted.is_set() and all(one and one.is_ready for one in lasting)

    def run(self, images: Mapping[str, Image], hosts: Path, disks: Path) -> None:
        """Run it until it is deleted, and then let the API server forget it."""
        self._report_status_until(lambda: self._prepare(images, hosts, disks))
        for spec in self._spec.get("initContainers", ()):
            container = self._start(spec)
            if container and spec not in self._list_sidecars():
                self._report_status_until(lambda one=container: one.status == 0)
        started = [container for spec in self._spec["containers"] if (container := self._start(spec))]
        self._report_status_until(lambda: all(one.status is not None for one in started))
        has_succeeded = all(one.status == 0 for one in started)
        self._stop()
        self._report("Succeeded" if has_succeeded else "Failed")
        self.is_deleted.wait()
        own = {"uid": self.found["metadata"]["uid"]}
        self._api.send_request("DELETE", self._path, {"gracePeriodSeconds": 0, "preconditions": own})

    def _list_sidecars(self) -> list[KubeObject]:
        return [one for one in self._spec.get("initContainers", ()) if one.get("restartPolicy") == "Always"]

    def _report_status_until(self, is_done: Callable[[], bool]) -> None:
        while not self.is_deleted.is_set() and not is_done():
            main = self.containers.get(self._spec["containers"][0]["name"])
            self._report("Running" if main and main.thread.ident else "Pending")
            self.is_deleted.wait(_POLL_INTERVAL_SECONDS)

    def _start(self, spec: KubeObject) -> Container | None:
        if self.is_deleted.is_set():
            return None
        self.containers[spec["name"]].thread.start()
        return self.containers[spec["name"]]

    def _stop(self) -> None:
        """Stop all containers at once, and after them the sidecars."""
        deadline = time.monotonic() + self._spec["terminationGracePeriodSeconds"]
        first = [one for one in self.containers.values() if one.spec not in self._list_sidecars()]
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda one: one.stop(deadline), first))
        for one in reversed(self.containers.values()):
            one.stop(deadline)

    def _prepare(self, images: Mapping[str, Image], hosts: Path, disks: Path) -> bool:
        """Prepare the containers, and return whether everything that they need exists."""
        try:
            folders = {
                one["name"]: volumes.prepare(self._api, self.found, one, self.folder / "volumes" / one["name"], disks)
                for one in self._spec.get("volumes", ())
            }
            specs = (*self._spec.get("initContainers", ()), *self._spec["containers"])
            self.containers = {
                one["name"]: self._make_container(one, images[one["image"]], folders, hosts) for one in specs
            }
        except volumes.MissingError as error:
            (self.folder / "kubelet.log").write_text(str(error))
            return False
        return True

    def _make_container(self, spec: KubeObject, image: Image, folders: Mapping[str, Path], hosts: Path) -> Container:
        environment = self._make_environment(spec)
        written = {
            one["name"] for one in self._spec.get("volumes", ()) if {"emptyDir", "persistentVolumeClaim"} & {*one}
        }
        mounts = make_mount_arguments(hosts, "/etc/hosts")
        for one in sorted(spec.get("volumeMounts", ()), key=itemgetter("mountPath")):
            is_written = one["name"] in written and not one.get("readOnly")
            source = folders[one["name"]] / one.get("subPath", "")
            mounts += make_mount_arguments(source, one["mountPath"], is_written=is_written)
        security = self._spec["securityContext"] | spec.get("securityContext", {})
        entrance = self.folder / spec["name"]
        write_exec_script(entrance, image, security, self.network.path, mounts, environment)
        words = (*spec.get("command", image.entrypoint), *spec.get("args", ()))
        command = [re.sub(r"\$\((\w+)\)", lambda name: environment[name[1]], word) for word in words]
        policy = self._spec["restartPolicy"]
        if spec not in self._spec["containers"]:
            policy = spec.get("restartPolicy", "Never" if policy == "Never" else "OnFailure")
        container = Container(spec, command, entrance, self.network, self.address, policy)
        volume_mounts = spec.get("volumeMounts", ())
        container.sub_paths = [folders[each["name"]] / each["subPath"] for each in volume_mounts if "subPath" in each]
        return container

    def _make_environment(self, spec: KubeObject) -> dict[str, str]:
        found = {}
        for source in spec.get("envFrom", ()):
            content = volumes.read_data(self._api, self.found, source.get("secretRef"), source.get("configMapRef"))
            found |= {name: value.decode() for name, value in content.items()}
        for one in spec.get("env", ()):
            field = one.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            found[one["name"]] = self.found["metadata"][field.removeprefix("metadata.")] if field else one["value"]
        return found

    def _report(self, phase: str) -> None:
        status = {"phase": phase, "ready": str(self.is_ready)}
        if status != self._reported:
            since = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
            ready = {"type": "Ready", "status": status["ready"], "lastTransitionTime": since}
            pod_status = {
                "phase": phase,
                "conditions": [ready],
                "podIP": self.address,
                "podIPs": [{"ip": self.address}],
            }
            self._api.send_request("PATCH", f"{self._path}/status", {"status": pod_status})
            self._reported = status
