"""``keystead --namespace NAME COMMAND``: decides where a command runs for an installation on Kubernetes."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Any, Final

from keystead.admin.cluster.kubectl import SELECTED_CLUSTER, Cluster
from keystead.cli.ignored_options import Level, parse_levels
from keystead.errors import UsageError
from keystead.host import service_names
from keystead.host.advice import is_among

DIRECT_COMMANDS: Final = (
    *("status", "host admit", "shred finish", "upgrade status"),
    *("backup setup", "backup recipient", "backup drill", "backup fetch", "restore"),
)
"""These run on the operator's computer, and ask for the selected cluster themselves."""
_AUDIT_COMMANDS: Final = ("audit", "usage")
LOCAL_COMMANDS: Final = (
    *("domain request", "domain show", "domain history", "operator show", "operator gather", "rotation"),
    *("operator sign", "recovery make", "recovery offer", "recovery attest", "shred verify", *_AUDIT_COMMANDS),
)
"""These sign or verify, so they run on the operator's computer, with a mirror as their data directory."""
POD_COMMANDS: Final = {
    service_names.COORDINATOR_SERVICE: (
        *("domain status", "domain install", "domain request undelete-keys", "domain request discard-damaged"),
        *("upgrade finish", "upgrade undo", "repository losses", "repository recover"),
        *("shred receipt", "backup now", "backup list", "repository confirm-clock", "take-over"),
    ),
    service_names.AUTHENTICATION_SERVICE: (
        *("access grant", "access list", "access revoke", "access who", "access issue", "access retire"),
        *("kmip add-client", "kmip renew", "kmip revoke", "kmip list-clients", "kmip restore-policy"),
        *("principal", "policy explain"),
        "repository accept-loss",  # which writes to this service's audit trail
    ),
}
"""These need the database or a service's files, so they run in that service's pod."""


def run_on_cluster(commands: Any, options: Mapping[str, str], arguments: list[str]) -> None:  # noqa: ANN401 - typer keeps the type private
    """Run a command; raises OperatorError, or SystemExit with the exit status."""
    if not options.get("--namespace") or not all(options.values()):
        raise UsageError("the namespace or context has no name", "write keystead --namespace NAME COMMAND")
    cluster = Cluster(options["--namespace"], options.get("--context", ""))
    levels = list(parse_levels(commands, arguments))
    typed = {name for level in levels for option in level.typed for name in option.opts}
    if "--save-in" in typed:
        raise UsageError("the database can be saved only on the coordinator's volume", "omit --save-in")
    for option in typed & {"--data", "--iam"}:
        raise UsageError(f"{option} and --namespace each name an installation", "omit one of them")
    token = SELECTED_CLUSTER.set(cluster)
    try:
        if "--help" in typed or is_among(" ".join(levels[-1].path), DIRECT_COMMANDS):
            commands(arguments)
        else:
            _dispatch(commands, cluster, arguments, levels)
    finally:
        SELECTED_CLUSTER.reset(token)


def _dispatch(commands: Any, cluster: Cluster, arguments: list[str], levels: Sequence[Level]) -> None:  # noqa: ANN401
    from keystead.admin.audit.pods import open_pods
    from keystead.admin.cluster.mirror import open_mirror
    from keystead.admin.cluster.remote_command import run_in_pod

    name = " ".join(levels[-1].path)
    for role, names in POD_COMMANDS.items():
        if is_among(name, names):
            paths = _list_paths(levels)
            for option in paths.keys() & {"--sign-with", "--key"}:
                raise UsageError(
                    f"{name} runs in a pod, which must not get an operator's key",
                    f"omit {option}, and sign the request file as in docs/how-to/operators-and-quorums.md",
                )
            named = [path for values in paths.values() for path in values]
            raise SystemExit(run_in_pod(cluster, role, arguments, named, "".join(paths.get("--output", ()))))
    if any(option.name == "profile" for option in levels[-1].command.params):
        raise UsageError(
            f"'{name}' is a command for clients, which need no access to Kubernetes",
            "omit --namespace, and connect as in docs/how-to/kubernetes.md#connect-a-client",
        )
    if not is_among(name, LOCAL_COMMANDS):
        raise UsageError(
            f"'{name or ' '.join(arguments[:1])}' is not a command that works with --namespace",
            "see docs/how-to/kubernetes-operations.md#run-commands",
        )
    depths = [len(level.path) for level in levels if any(option.name == "data" for option in level.command.params)]
    if not depths:  # a group, for which the parser prints its help
        commands(arguments)
    with open_mirror(cluster) as data, ExitStack() as stack:
        if is_among(name, _AUDIT_COMMANDS):
            stack.enter_context(open_pods(cluster, has_archive=isinstance(levels[-1].values.get("archive"), str)))
        commands([*arguments[: depths[0]], "--data", str(data), *arguments[depths[0] :]])


def _list_paths(levels: Sequence[Level]) -> dict[str, list[str]]:
    """Return the files that each option or argument names."""
    paths = {}
    for level in levels:
        for option in level.command.params:
            value = level.values.get(option.name)
            if option.type_descriptor.is_path and isinstance(value, str | list | tuple):
                paths[option.opts[0]] = [value] if isinstance(value, str) else list(value)
    return paths
