"""Builds the command tree, runs a command line, and turns an error into its message and exit status."""

import os
import sys
from collections.abc import Mapping
from copy import copy
from typing import Annotated, Any, Final, cast

import typer
from typer.core import TyperGroup
from typer.exceptions import TyperException
from typer.models import CommandInfo

from keystead.cli.command_line import CommandLine, parse_command_line, split_cluster_options
from keystead.cli.ignored_options import refuse_ignored_options
from keystead.cli.output_paths import refuse_misleading_outputs
from keystead.cli.plain_values import convert_plain_values_directly
from keystead.cli.results import print_returned_results
from keystead.cli.selection import check_installation, list_skipped_regions, read_selection
from keystead.cli.top_level import OTHER_COMMANDS, app
from keystead.errors import OperatorError, UsageError
from keystead.host import manual
from keystead.host.advice import (
    Selection,
    complete_commands,
    get_cluster_options,
    remember_arguments,
    select_cluster,
    select_installation,
)
from keystead.host.commands.table import COMMANDS
from keystead.host.exit_status import EXIT_STATUSES
from keystead.host.terminal import ExitStatus, print_message, stream_lines

ALL_COMMANDS_TOPIC: Final = "all"


@app.command("help")
def show_help(
    command: Annotated[
        list[str] | None,
        typer.Argument(
            help="A command, such as: key create. Or all, for the list of all commands. "
            "Or a page, such as: tls. Add .md if a command has the same name.",
            show_default="the everyday commands",
        ),
    ] = None,
) -> None:
    """Show the help of a command, or a page of the manual."""
    words = command or []
    if words == [ALL_COMMANDS_TOPIC]:
        from keystead.cli.help_layout import format_all_commands

        stream_lines(format_all_commands(build_cli()))
    elif len(words) == 1 and _is_page_name(page := words[0].partition("#")[0]):
        from keystead.output.pages import print_page

        print_page(manual.read_page(page))
    elif any(word.startswith("-") for word in words):
        raise UsageError("help takes only the name of a command", "for example: keystead help key create")
    else:
        raise typer.Exit(run_cli([*words, "--help"]))


def _is_page_name(word: str) -> bool:
    """Return whether a word names a page of the manual. Without ``.md``, a command of that name comes first."""
    return word.endswith(".md") or (bool(manual.find_pages(word)) and word not in build_cli(word).commands)


def build_cli(first_argument: str | None = None) -> TyperGroup:
    """Build the command tree; raises LookupError for a command without a row.

    Building a command takes time, so if the first argument names a command or group, all others are left out.
    """
    root = copy(app)
    names = [*map(_get_name, app.registered_commands), *OTHER_COMMANDS]
    wanted = [first_argument] if first_argument in names else names
    root.registered_commands = [info for info in app.registered_commands if _get_name(info) in wanted]
    root.registered_groups = []
    for name, load in OTHER_COMMANDS.items():
        if name in wanted:
            loaded = load()
            if isinstance(loaded, typer.Typer):
                root.add_typer(loaded)
            else:
                root.command(name)(loaded)
    commands = cast("TyperGroup", typer.main.get_command(root))
    _prepare(commands, ())
    print_returned_results(commands)
    return commands


def _get_name(command: CommandInfo) -> str:
    return command.name or getattr(command.callback, "__name__", "")


def _prepare(command: Any, path: tuple[str, ...]) -> None:  # noqa: ANN401 - typer keeps the type private
    """Require a row for every command, let all choices ignore letter case, and spare plain values the detour."""
    if not isinstance(command, TyperGroup) and " ".join(path) not in COMMANDS:
        message = f"the command '{' '.join(path)}' has no row in host/commands/table.py"
        raise LookupError(message)
    for option in command.get_params(typer.Context(command, **app.info.context_settings or {})):
        option.type_descriptor.parameter_info.case_sensitive = False
        convert_plain_values_directly(option)
    for name, subcommand in getattr(command, "commands", {}).items():
        _prepare(subcommand, (*path, name))


def run_cli(arguments: list[str], *, platform: str = sys.platform) -> int:
    """Run a command, print its error if it fails, and return its exit status."""
    try:
        cluster, arguments = split_cluster_options(arguments)
    except UsageError as error:
        print_message(error.problem, error.next_step)
        return ExitStatus.USAGE
    # In a pod, the agent has selected the cluster.
    cluster_options = tuple(word for option in cluster.items() for word in option) or get_cluster_options()
    with select_cluster(cluster_options), remember_arguments(arguments):
        return _run_command(arguments, cluster, platform)


def _run_command(arguments: list[str], cluster: Mapping[str, str], platform: str) -> int:
    selection = Selection()
    try:
        line = parse_command_line(build_cli(*arguments[:1]), arguments)
        if _needs_help(line):
            from keystead.cli.help_layout import format_help

            stream_lines(format_help(line))
            return ExitStatus.DONE if line.has("--help") else ExitStatus.USAGE
        if platform != "linux":
            from keystead.cli.platforms import require_portable

            require_portable(line, has_cluster=bool(cluster))
        refuse_ignored_options(line)
        refuse_misleading_outputs(line)
        if cluster and line.row:
            from keystead.cli.cluster import run_on_cluster

            return run_on_cluster(line, line.row, cluster, lambda words: _invoke(line, words))
        selection = read_selection(line)
        with select_installation(selection):
            if platform == "linux":  # no host runs elsewhere
                check_installation(line, selection)
            return _report_skipped_regions(line, selection, _invoke(line, arguments))
    except OperatorError as error:
        with select_installation(selection):
            print_message(complete_commands(error.problem), *error.details, complete_commands(error.next_step))
        return next(EXIT_STATUSES[kind] for kind in type(error).__mro__ if kind in EXIT_STATUSES)
    except OSError as error:
        print_message(
            f"{error.strerror or type(error).__name__}{'' if error.filename is None else f': {error.filename}'}",
            "run the command as the owner of that file, or check the disk",
        )
        return ExitStatus.NOT_FOUND if isinstance(error, PermissionError) else ExitStatus.FAILED
    except UnicodeEncodeError as error:  # the string may be secret, so it is not printed
        print_message(
            f"a file name or the output cannot be encoded in {error.encoding}",
            "use UTF-8 names for files and directories, and set a locale such as C.UTF-8",
        )
        return ExitStatus.FAILED


def _needs_help(line: CommandLine) -> bool:
    """Return whether the user asks for help, or has named a group and nothing else."""
    last = line.levels[-1]
    is_completing = "_KEYSTEAD_COMPLETE" in os.environ
    return not is_completing and (line.has("--help") or (last.command.no_args_is_help and not last.words))


def _invoke(line: CommandLine, arguments: list[str]) -> int:
    """Have typer convert the values and call the command, and return its exit status."""
    try:
        return line.levels[0].command(arguments, prog_name="keystead", standalone_mode=False) or ExitStatus.DONE
    except TyperException as error:
        from keystead.cli.usage_errors import explain_usage_error

        raise explain_usage_error(line, error.format_message()) from None
    except typer.Abort:  # the input ended at a prompt
        return ExitStatus.FAILED
    except SystemExit as system_exit:
        return system_exit.code if isinstance(system_exit.code, int) else int(system_exit.code is not None)


def _report_skipped_regions(line: CommandLine, selection: Selection, status: int) -> int:
    """Turn a command's success into a partial result if it had to leave out a missing region."""
    if status not in {ExitStatus.DONE, ExitStatus.WAITING}:
        return status
    for missing in list_skipped_regions(line, selection):
        problem = f"the result is incomplete, because {missing.problem}"
        print_message(problem, missing.next_step, "if the region comes back, repeat this command")
        status = ExitStatus.WAITING
    return status
