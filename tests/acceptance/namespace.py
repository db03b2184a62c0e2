"""A stand-in for ``kubectl`` that presents the services of ``keystead up`` as pods. Run as a program, this is it."""

import json
import os
import shlex
import subprocess
import sys
from base64 import b64encode
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any


class Namespace:
    """The objects of a namespace as files, and a root directory for each pod."""

    def __init__(self, directory: Path, data: Path, keystead: Sequence[str], pod_program: Sequence[str] = ()) -> None:
        """The pods run ``keystead`` too, unless they have another program."""
        self.directory = directory
        self.data = data
        self.keystead = keystead
        self.pods: dict[str, dict[str, Any]] = {}
        directory.mkdir()
        in_pods = shlex.join(pod_program or keystead)
        program = shlex.join([sys.executable, "-IS", __file__, str(directory), str(data), in_pods])
        (directory / "kubectl").write_text(f'#!/bin/sh\nexec {program} "$@"\n')
        (directory / "kubectl").chmod(0o755)
        (directory / "keystead").write_text(f'#!/bin/sh\nexec {shlex.join(keystead)} "$@"\n')
        (directory / "keystead").chmod(0o755)

    def add_pod(self, name: str, role: str, service: str) -> Path:
        """Add a pod with the monitoring socket and the configuration of a service, and return its root."""
        root = self.directory / name
        link(root / f"run/keystead/{service}/monitoring", self.data / f"run/{service}.monitoring.sock")
        containers = [{"name": container, "state": {"running": {}}} for container in (role, "backup")]
        self.pods[name] = {
            "metadata": {"name": name, "labels": {"keystead/role": role}},
            "status": {"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": containers},
        }
        return root

    def put(self, kind: str, name: str, content: Mapping[str, object]) -> None:
        """Store an object."""
        (self.directory / f"{kind}.{name}").write_text(json.dumps(content))

    def put_secret(self, name: str, files: Mapping[str, bytes]) -> None:
        """Store a Secret."""
        self.put("secret", name, {"data": {file: b64encode(content).decode() for file, content in files.items()}})

    def run(self, *arguments: object, cwd: Path, pending: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
        """Run a command on the operator's computer, while the ``pending`` pods have no node."""
        return self.run_in_shell(f"keystead --namespace kms {shlex.join(map(str, arguments))}", cwd, pending)

    def run_in_shell(self, line: str, cwd: Path, pending: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
        """Run a whole command line."""
        pods = [pod | {"status": {}} if name in pending else pod for name, pod in self.pods.items()]
        self.put("pods", "--selector", {"items": pods})
        return subprocess.run(
            ["/bin/sh", "-c", line],
            env={**os.environ, "PATH": f"{self.directory}:{os.environ['PATH']}"},
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )


def link(path: Path, target: Path) -> None:
    """Make a file or directory appear in a pod, as a mount does."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(target)


def _apply_objects(directory: Path, options: list[str]) -> None:
    for item in json.load(sys.stdin)["items"]:
        file = directory / f"{item['kind'].lower()}.{item['metadata']['name']}"
        if file.exists() and json.loads(file.read_text()).get("immutable"):
            sys.exit("field is immutable")
        if file.exists() and "--force-conflicts" not in options:
            sys.exit('Apply failed with 1 conflict: conflict with "kubectl-create"')
        if "--dry-run=server" not in options:
            file.write_text(json.dumps(item))


def _act_as_kubectl(directory: Path, data: str, keystead: str, arguments: list[str]) -> None:
    match [word for word in arguments if word != "--stdin"]:
        case ["--namespace", "kms", "get", kind, name, *_]:
            file = directory / f"{kind}.{name}"
            sys.stdout.write(file.read_text() if file.exists() else "")
        case ["--namespace", "kms", "create", *_]:
            item = json.load(sys.stdin)
            with (directory / f"{item['kind'].lower()}.{item['metadata']['name']}").open("x") as created:
                json.dump(item, created)
        case ["--namespace", "kms", "apply", *_]:
            _apply_objects(directory, arguments)
        case ["--namespace", "kms", "annotate", "--overwrite", "statefulset", name, annotation]:
            file = directory / "statefulsets,deployments.--output"
            workloads = json.loads(file.read_text())
            (metadata,) = (item["metadata"] for item in workloads["items"] if item["metadata"]["name"] == name)
            metadata["annotations"] = dict([annotation.split("=")])
            file.write_text(json.dumps(workloads))
        case ["--namespace", "kms", "exec", pod, "--container", _, "--", "keystead", *words]:
            os.chdir("/")
            environment = {**os.environ, "KEYSTEAD_DATA": data, "KEYSTEAD_POD_ROOT": str(directory / pod)}
            command = [*shlex.split(keystead), *words]
            os.execve(command[0], command, environment)  # noqa: S606
        case _:
            sys.exit("Error from server (Forbidden)")


if __name__ == "__main__":
    _act_as_kubectl(Path(sys.argv[1]), sys.argv[2], sys.argv[3], sys.argv[4:])
