"""The four ways to run Keystead, each of which knows how to start a service, read its log and run a command."""

# ruff: noqa: D102 - Layout documents the methods

import os
import shlex
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from enum import StrEnum
from pathlib import Path
from typing import ClassVar, Final
from urllib.parse import SplitResult

from keystead.host.defaults import DEFAULT_DATA_DIRECTORY

ALL_MODULES: Final = "module"
"""Stands for every module, because the name of a member need not be that of its service."""
_SERVICES_WITHOUT_OWN_POD: Final = frozenset({"audit", "backup", "events", "fetcher", "link"})
COMPOSE_DIRECTORY_VARIABLE: Final = "KEYSTEAD_COMPOSE_DIRECTORY"
"""Set by ``deploy/container/keystead`` to its own directory, which has the Compose files and ``.env``."""


class LayoutName(StrEnum):
    """The system that runs the services."""

    UP = "up"
    SYSTEMD = "systemd"
    COMPOSE = "compose"
    KUBERNETES = "kubernetes"


class Layout(ABC):
    """The source of all advice that depends on what runs the services."""

    name: ClassVar[LayoutName]

    @abstractmethod
    def advise_start(self, service: str = "") -> str:
        """Say how to start a service, or by default all of them."""

    @abstractmethod
    def advise_restart(self, service: str, process_id: int | None = None, /) -> str:
        """Say how to restart one service that hangs, and no other. On Kubernetes, ``service`` is its pod."""

    @abstractmethod
    def locate_log(self, service: str) -> str:
        """Return the file with a service's log, or the command that prints it."""

    def advise_log(self, service: str) -> str:
        """Return the next step for a service whose log says what is wrong."""
        return f"read its log: {self.locate_log(service)}"

    def format_program(self) -> str:
        """Return the program and options that precede the words of a command."""
        return "keystead"

    def format_removal(self, *files: Path) -> str:
        """Return the command that deletes files of the installation."""
        return shlex.join(("rm", *map(str, files)))

    def find_internal_address(self, _url: SplitResult, /) -> str | None:
        """Return the ``HOST:PORT`` behind a URL for clients, if commands cannot connect as clients do."""
        return None


class UpLayout(Layout):
    """``keystead up``, with the directories of a region and of the shared services; None for the default."""

    name = LayoutName.UP

    def __init__(self, data: Path | None = None, main_data: Path | None = None) -> None:
        self._data = data
        self._main_data = main_data or data

    def advise_start(self, service: str = "") -> str:
        options = () if self._main_data is None else ("--data", str(self._main_data))
        command = shlex.join(("keystead", "up", *options))
        return f"stop Keystead, and repeat {command}" if service else command

    def advise_restart(self, service: str, process_id: int | None = None, /) -> str:
        if process_id is None:
            return f"kill its process, which has {service}.toml in its command line, and it restarts by itself"
        return f"end its process, and it restarts by itself: kill -KILL {process_id}"

    def locate_log(self, service: str) -> str:
        is_regional = service.startswith((ALL_MODULES, "coordinator", "keystores", "audit", "events"))
        directory = (self._data if is_regional else self._main_data) or DEFAULT_DATA_DIRECTORY
        return f"{directory}/logs/{'module-*' if service == ALL_MODULES else service}.log"

    def advise_log(self, service: str) -> str:
        return f"read {self.locate_log(service)}"


class SystemdLayout(Layout):
    """A production host with one unit for each service."""

    name = LayoutName.SYSTEMD

    def advise_start(self, service: str = "") -> str:
        if service:
            return f"systemctl start {format_unit_name(service)}"
        return "systemctl start keystead.target (docs/how-to/systemd.md)"

    def advise_restart(self, service: str, _process_id: int | None = None, /) -> str:
        return f"restart it: systemctl restart {format_unit_name(service)}"

    def locate_log(self, service: str) -> str:
        unit = format_unit_name("module-*" if service == ALL_MODULES else service)
        return f"journalctl -u {shlex.quote(unit)}"


class ComposeLayout(Layout):
    """The containers of ``deploy/container/compose.yaml``. On their host, ``keystead`` is the script beside it."""

    name = LayoutName.COMPOSE

    def __init__(self, front_end_ports: Mapping[int, int] | None = None) -> None:
        """``front_end_ports`` maps the front end's port in its container to the port on the host."""
        self._front_end_ports = front_end_ports or {}

    def find_internal_address(self, url: SplitResult, /) -> str | None:
        for internal, published in self._front_end_ports.items():
            if url.port == published:
                return f"cryptography:{internal}"
        return None

    def format_removal(self, *files: Path) -> str:
        program = "import os, sys; list(map(os.remove, sys.argv[1:]))"  # the image has no rm
        python = ("run", "--rm", "--no-deps", "--entrypoint", "python", "init")
        return format_compose_command(*python, "-c", program, *map(str, files))

    def advise_start(self, service: str = "") -> str:
        return format_compose_command("up", "--detach", *service.split())

    def advise_restart(self, service: str, _process_id: int | None = None, /) -> str:
        return f"restart it: {format_compose_command('restart', service)}"

    def locate_log(self, service: str) -> str:
        return format_compose_command("logs", *(("module-1", "module-2") if service == ALL_MODULES else (service,)))


class KubernetesLayout(Layout):
    """The pods of the chart. A command that ``kubectl exec`` has started does not know the namespace's options."""

    name = LayoutName.KUBERNETES

    def __init__(self, options: Sequence[str] = ()) -> None:
        self._options = options

    def advise_start(self, service: str = "") -> str:
        return f"see why its pod does not start: {self._format_kubectl(service, 'describe', 'pods')}"

    def advise_restart(self, service: str, _process_id: int | None = None, /) -> str:
        return f"restart it: {shlex.join(('kubectl', *self._options, 'delete', 'pod', service))}"

    def locate_log(self, service: str) -> str:
        return self._format_kubectl(service, "logs", "--all-containers", "--prefix", "--tail=100")

    def format_program(self) -> str:
        return shlex.join(("keystead", *self._options))

    def _format_kubectl(self, service: str, *words: str) -> str:
        role = service.partition("-")[0]
        selector = f"keystead/role={role}" if role and role not in _SERVICES_WITHOUT_OWN_POD else "keystead/role"
        return shlex.join(("kubectl", *self._options, *words, "--selector", selector))


def find_compose_directory() -> Path:
    """Return the directory of the Compose files, as the operator's shell reaches it."""
    directory = os.environ.get(COMPOSE_DIRECTORY_VARIABLE)
    return Path(directory) if directory and directory != os.environ.get("PWD") else Path()


def format_compose_command(*words: str) -> str:
    """Return a ``docker compose`` command line that works in the operator's working directory."""
    directory = find_compose_directory()
    prefix = () if directory == Path() else ("env", f"--chdir={directory}")
    return shlex.join((*prefix, "docker", "compose", *words))


def format_unit_name(service: str) -> str:
    """Return the unit name of a service, such as ``keystead-module@1`` for ``module-1``."""
    return f"keystead-{service.replace('-', '@')}"
