"""``keystead --namespace NAME COMMAND``: runs a command where its row says, for an installation on Kubernetes."""

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Final

from keystead.admin.cluster.kubectl import SELECTED_CLUSTER, Cluster
from keystead.cli.command_line import CommandLine
from keystead.errors import UsageError
from keystead.host import service_names
from keystead.host.commands.row import Command, Kubernetes, Place
from keystead.host.exit_status import ExitStatus

_POD_ROLES: Final = {
    Kubernetes.COORDINATOR: service_names.COORDINATOR_SERVICE,
    Kubernetes.AUTHENTICATION: service_names.AUTHENTICATION_SERVICE,
}

type Invoke = Callable[[list[str]], int]
"""Runs a command line on this computer, and returns its exit status."""


def run_on_cluster(line: CommandLine, row: Command, options: Mapping[str, str], invoke: Invoke) -> int:
    """Run a command, and return its exit status; raises OperatorError."""
    if not options.get("--namespace") or not all(options.values()):
        raise UsageError("the namespace or context has no name", "write keystead --namespace NAME COMMAND")
    cluster = Cluster(options["--namespace"], options.get("--context", ""))
    if line.has("--save-in"):
        raise UsageError("the database can be saved only on the coordinator's volume", "omit --save-in")
    for option in filter(line.has, ("--data", "--iam")):
        raise UsageError(f"{option} and --namespace each name an installation", "omit one of them")
    with SELECTED_CLUSTER.set(cluster):
        match row.kubernetes:
            case Kubernetes.DIRECT:
                return invoke(line.arguments)
            case Kubernetes.COORDINATOR | Kubernetes.AUTHENTICATION:
                return _run_in_pod(line, cluster, _POD_ROLES[row.kubernetes])
            case Kubernetes.MIRROR | Kubernetes.TRAILS:
                return _run_with_mirror(line, cluster, invoke, reads_trails=row.kubernetes is Kubernetes.TRAILS)
            case Kubernetes.NO_CLUSTER:
                raise _build_refusal(row)


def _run_in_pod(line: CommandLine, cluster: Cluster, role: str) -> int:
    from keystead.admin.cluster.remote_command import run_in_pod

    paths = _list_paths(line)
    for option in paths.keys() & {"--sign-with", "--key"}:
        raise UsageError(
            f"{line.name} runs in a pod, which must not get an operator's key",
            f"omit {option}, and sign the request file as in docs/how-to/operators-and-quorums.md",
        )
    named = [path for values in paths.values() for path in values]
    return run_in_pod(cluster, role, line.arguments, named, line.get("--output"))


def _run_with_mirror(line: CommandLine, cluster: Cluster, invoke: Invoke, *, reads_trails: bool) -> int:
    from keystead.admin.audit.pods import open_pods
    from keystead.admin.cluster.mirror import open_mirror

    depth = next(len(level.path) for level in line.levels if level.takes("--data"))
    with open_mirror(cluster) as data, ExitStack() as stack:
        missing_records = stack.enter_context(open_pods(cluster)) if reads_trails else None
        status = invoke([*line.arguments[:depth], "--data", str(data), *line.arguments[depth:]])
    if missing_records and not line.has("--archive") and status in {ExitStatus.DONE, ExitStatus.WAITING}:
        raise missing_records
    return status


def _build_refusal(row: Command) -> UsageError:
    if row.place is Place.CLIENT:
        return UsageError(
            f"'{row.name}' is a command for clients, which need no access to Kubernetes",
            "omit --namespace, and connect as in docs/how-to/kubernetes.md#connect-a-client",
        )
    return UsageError(
        f"'{row.name}' is not a command that works with --namespace",
        "see docs/how-to/kubernetes-operations.md#run-commands",
    )


def _list_paths(line: CommandLine) -> dict[str, list[str]]:
    """Return the files that each option or argument names."""
    return {
        option.opts[0]: list(level.values[option.opts[0]])
        for level in line.levels
        for option in level.command.params
        if option.type_descriptor.is_path and option.opts[0] in level.values
    }
