"""With ``--namespace``, the audit trails are read from the pods' volumes, and verified on the operator's computer."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Final

from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pod_directory import Directory, PodDirectory, open_pod_directory
from keystead.errors import UnreachableError
from keystead.host.config.pods import AUTHENTICATION_SERVICES, format_host_name, parse_pod_name
from keystead.host.service_names import (
    AUTHENTICATION_SERVICE,
    COORDINATOR_SERVICE,
    SECURITY_MODULE,
    list_initial_modules,
)
from keystead.host.terminal import print_message
from keystead.output.coverage import Unread

_OPEN_PODS: Final[ContextVar[Sequence[PodDirectory]]] = ContextVar("pods", default=())
UNREAD_PODS: Final[ContextVar[Sequence[str]]] = ContextVar("unread pods", default=())


@contextmanager
def open_pods(cluster: Cluster) -> Iterator[UnreachableError | None]:
    """Connect to the pods for one command. If one is away, yield the error with which a successful command ends."""
    # A pod that is being replaced is not listed, so only its StatefulSet shows that it is missing.
    replicas = cluster.count_replicas()
    unread = {*list_initial_modules(replicas.get(format_host_name(SECURITY_MODULE), 0))}
    unread.update(AUTHENTICATION_SERVICES[: replicas.get(format_host_name(AUTHENTICATION_SERVICE), 0)])
    opened: list[PodDirectory] = []
    with ExitStack() as stack:
        stack.callback(_OPEN_PODS.reset, _OPEN_PODS.set(opened))
        for pod in cluster.list_pods():
            if pod.role in {SECURITY_MODULE, AUTHENTICATION_SERVICE, COORDINATOR_SERVICE} & {*pod.containers}:
                try:
                    opened.append(stack.enter_context(open_pod_directory(cluster, pod)))
                    unread.discard(parse_pod_name(pod.name))
                except UnreachableError as error:
                    print_message(error.problem)
        stack.callback(UNREAD_PODS.reset, UNREAD_PODS.set(sorted(unread)))
        problem = f"records are missing, because the volumes of {', '.join(sorted(unread))} cannot be read"
        advice = f"check {cluster.format_command('get', 'pods')}, or add --archive"
        yield UnreachableError(problem, advice) if unread else None


def list_open_pods(role: str) -> list[PodDirectory]:
    """Return the data directories of a service's pods; empty without ``--namespace``."""
    return [directory for directory in _OPEN_PODS.get() if directory.pod.role == role]


def list_unread_pods() -> list[Unread]:
    """Return the pods whose volumes the running command cannot read."""
    return [Unread(f"the volume of {pod} was not read", "try again when its pod runs") for pod in UNREAD_PODS.get()]


def locate_key_names(data: Path) -> Directory:
    """Return the data directory from which the database, with the names of keys, can be reached."""
    return next(iter(list_open_pods(COORDINATOR_SERVICE)), data)
