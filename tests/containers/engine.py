"""Debian's Docker with locally built images, because tests cannot reach a registry."""

import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

import psutil

from tests.acceptance.probes import wait_until
from tests.cluster.control_plane import find_program, run_background_process
from tests.containers import base_images
from tests.hosts.machines import CGROUP_PREFIX, can_lock_memory
from tests.questions import answer_questions
from tests.secret_search import Traces

_BUILD_POSTGRESQL_IMAGE = f"docker build --tag postgres:17 {Path(__file__).with_name('postgres')}"
_CONTROL_GROUP = f"{CGROUP_PREFIX}-containers-{uuid4().hex}"


class Engine:
    """A Docker engine's directory, and its operator's shell."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._entering: tuple[str, ...] = ()
        self.transcript: list[str] = []
        """What the commands have printed."""
        self.traces = Traces()
        plugins = folder / "home" / ".docker" / "cli-plugins"
        plugins.mkdir(parents=True)
        (plugins / "docker-compose").symlink_to(find_program("docker-compose"))
        self._environment = {
            "PATH": f"/usr/sbin:/usr/bin:{Path(sys.executable).parent}",
            "HOME": str(folder / "home"),
            "LC_ALL": "C.UTF-8",
            "DOCKER_HOST": f"unix://{folder}/socket",
            "DOCKER_BUILDKIT": "0",  # whose cache serves a build in another network
            "AWS_EC2_METADATA_DISABLED": "true",
            **({} if can_lock_memory() else {"KEYSTEAD_STRICT": "false"}),
        }

    @contextmanager
    def running(self, *options: str) -> Iterator[None]:
        """Run the engine in the network of this thread. Its containers and their mounts end with it.

        The engine and the shell share mounts of their own, in which ``/mnt`` is empty.
        """
        places = (f"--data-root={self._folder}/data", f"--host={self._environment['DOCKER_HOST']}")
        engine = shlex.join(("dockerd", *places, f"--cgroup-parent={_CONTROL_GROUP}", *options))
        apart = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
        hiding = " && ".join(f"mount -t tmpfs -o mode=755 none {path}" for path in ("/run", "/etc/docker", "/mnt"))
        script = f"{hiding} && mount --make-rshared / && {engine}"
        with run_background_process(self._folder / "log", *apart, "sh", "-c", script):
            try:
                wait_until(lambda: self.attempt("docker info").returncode == 0)
                (daemon,) = [child for child in psutil.Process().children(recursive=True) if child.name() == "dockerd"]
                self._entering = ("nsenter", f"--target={daemon.pid}", "--mount", "--pid", f"--wdns={self._folder}")
                yield
            finally:
                self.attempt("docker ps --all --quiet | xargs --no-run-if-empty docker rm --force")
                self._entering = ()
        (self._folder / "socket").unlink()
        _remove_control_groups()

    def make_base_images(self) -> None:
        """Build substitutes for the Python, Debian and PostgreSQL images; this needs Debian's packages."""
        self.import_python_image()
        self._import_image(base_images.build_debian_archive(), "debian:trixie-slim")
        self.type(_BUILD_POSTGRESQL_IMAGE)

    def import_python_image(self) -> None:
        """Build only the substitute for the Python image."""
        self._import_image(base_images.build_python_archive(), base_images.PYTHON_IMAGE)

    def _import_image(self, archive: Path, name: str) -> None:
        self.type(f"docker import --change 'ENV PIP_CERT={base_images.TRUSTED_CERTIFICATES}' {archive} {name}")

    def attempt(self, *commands: str) -> subprocess.CompletedProcess[str]:
        """Run commands in one shell until one fails."""
        shell = [*self._entering, "bash", "-euo", "pipefail", "-c", answer_questions("\n".join(commands))]
        streams = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
        ended = subprocess.run(shell, cwd=self._folder, env=self._environment, check=False, **streams)
        self.transcript.append(ended.stdout + ended.stderr)
        self.traces.add_output("\n".join(commands), ended.stdout + ended.stderr)
        return ended

    def type(self, *commands: str) -> str:
        """Run commands and return their output; fail if one of them fails."""
        ended = self.attempt(*commands)
        if ended.returncode:
            logs = self.attempt("docker ps --all --quiet | xargs -n 1 docker logs --tail 10 2>&1").stdout
            unhealthy = "docker ps --quiet --filter health=unhealthy"
            logs += self.attempt(unhealthy + " | xargs docker inspect --format '{{json .State.Health}}'").stdout
            raise AssertionError("\n".join((logs, *commands, ended.stdout, ended.stderr)))
        return ended.stdout.strip()


def _remove_control_groups() -> None:
    for mount in psutil.disk_partitions(all=True):
        if mount.fstype.startswith("cgroup"):
            for folder, _, _ in os.walk(mount.mountpoint, topdown=False):
                if _CONTROL_GROUP in Path(folder).parts:
                    Path(folder).rmdir()
