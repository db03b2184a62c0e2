"""Tells an operator how to restart the security modules of a host."""

from contextlib import chdir
from pathlib import Path

from keystead.admin.common import systemd_units
from keystead.host import service_names
from keystead.host.advice import format_kubectl_command, get_layout
from keystead.host.layout import LayoutName, format_compose_command
from keystead.output.formatting import format_command
from keystead.transport.unix import find_listening_process


def describe_module_restarts(data: Path) -> list[str]:
    """Return lines with a command for each module. Stopping all at once would lose root secrets that are in memory."""
    modules = service_names.read_module_list(data)
    layout = get_layout().name
    if layout is LayoutName.KUBERNETES:
        return [format_kubectl_command("rollout", "restart", "statefulset/keystead-module")]
    if layout is LayoutName.UP:
        commands = _list_kill_commands(data, modules)
    elif layout is LayoutName.SYSTEMD:
        commands = [f"systemctl restart {systemd_units.format_unit_name(module)}" for module in modules]
    else:
        commands = [format_compose_command("restart", module) for module in modules]
    if not commands:
        return ["no module runs on this host, so only those of other hosts need a restart"]
    return [
        f"after each of these, wait until {format_command('status', data=data)} shows all modules live:",
        *(f"  {command}" for command in commands),
        "if there are other hosts, do the same there",
        "if root secrets are kept in memory, first read docs/how-to/keep-root-secrets-in-memory.md",
    ]


def _list_kill_commands(data: Path, modules: tuple[str, ...]) -> list[str]:
    """Return the commands that stop the running modules of ``keystead up``, which then starts them again."""
    with chdir(data):  # the absolute path may be too long for a socket
        processes = {name: find_listening_process(service_names.format_socket_address(name)) for name in modules}
    return [f"kill {process}  # {name}, which is then started again" for name, process in processes.items() if process]
