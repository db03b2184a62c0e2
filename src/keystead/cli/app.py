"""Builds the command tree, runs a command line, and turns an error into its message and exit status."""

from collections.abc import Mapping
from copy import copy
from typing import Annotated, cast

import typer
from typer.core import TyperCommand, TyperGroup
from typer.models import CommandInfo

from keystead.cli.help_layout import (
    HELP_PANELS,
    HELP_PANELS_BY_GROUP,
    arrange_help,
    group_options,
    show_flags_without_values,
)
from keystead.cli.ignored_options import parse_levels, refuse_ignored_options
from keystead.cli.output_paths import refuse_misleading_outputs
from keystead.cli.results import print_returned_results
from keystead.cli.selection import check_installation, list_skipped_regions, read_selection, split_cluster_options
from keystead.cli.top_level import COMMAND_GROUPS, app
from keystead.errors import OperatorError, UsageError
from keystead.host import manual
from keystead.host.advice import (
    Selection,
    complete_commands,
    format_remote_command,
    get_cluster_options,
    remember_arguments,
    select_cluster,
    select_installation,
)
from keystead.host.exit_status import EXIT_STATUSES
from keystead.host.terminal import ExitStatus, print_message, stream_lines


@app.command("help")
def show_help(
    command: Annotated[
        list[str] | None,
        typer.Argument(
            help="The command, such as: key create. Or a page, such as: tls. Add .md if a command has the same name.",
            show_default="all commands",
        ),
    ] = None,
) -> None:
    """Show the help of a command, or a page of the manual."""
    words = command or []
    if len(words) == 1 and _is_page_name(page := words[0].partition("#")[0]):
        stream_lines(manual.read_page(page).splitlines())
        return
    if any(word.startswith("-") for word in words):
        raise UsageError("help takes only the name of a command", "for example: keystead help key create")
    raise typer.Exit(run_cli([*words, "--help"]))


def _is_page_name(word: str) -> bool:
    """Return whether a word names a page of the manual. Without ``.md``, a command of that name comes first."""
    return word.endswith(".md") or (bool(manual.find_pages(word)) and word not in build_cli(word).commands)


def build_cli(first_argument: str | None = None) -> TyperGroup:
    """Build the command tree.

    Building a command takes time, so if the first argument names a command or group, all others are left out.
    """
    root = copy(app)
    root.registered_commands = [info for info in app.registered_commands if _get_name(info) == first_argument]
    groups = [group for group in COMMAND_GROUPS if group.app.info.name == first_argument]
    if not (root.registered_commands or groups):
        root, groups = app, list(COMMAND_GROUPS)
    commands = cast("TyperGroup", typer.main.get_command(root))
    for group in groups:
        subcommands = typer.main.get_group(group.app)
        arrange_help(subcommands, HELP_PANELS_BY_GROUP.get(group.app.info.name, {}))
        commands.add_command(subcommands)
    arrange_help(commands, HELP_PANELS)
    print_returned_results(commands)
    show_flags_without_values(commands, commands.context_settings)
    for name in commands.commands.keys() & {"up", "init", "join"}:
        group_options(cast("TyperCommand", commands.commands[name]))
    return commands


def _get_name(command: CommandInfo) -> str:
    return command.name or getattr(command.callback, "__name__", "")


def _suggest_missing_group(root: TyperGroup, word: str = "") -> None:
    """Raise UsageError for a subcommand without its group, for which the parser would suggest a similar word."""
    groups = [name for name, group in root.commands.items() if word in getattr(group, "commands", ())]
    if groups and word not in root.commands:
        meant = " or ".join(f"'{group} {word}'" for group in groups)
        raise UsageError(f"there is no command '{word}'", f"did you mean {meant}?")


def _point_out_misplaced_options(root: TyperGroup, arguments: list[str]) -> None:
    """Say where a group's option belongs, after the parser has rejected it behind the subcommand."""
    levels = list(parse_levels(root, arguments))
    understood = {name for level in levels for option in level.typed for name in option.opts}
    rejected = {word.partition("=")[0] for word in arguments if word.startswith("-")} - understood
    if arguments[:1] == ["verify"] and rejected & {"--domain", "--fingerprint"}:
        print_message(f"to check an erasure statement, run: {format_remote_command('shred', *arguments)}")
    for group, subcommand in zip(levels, levels[-1].path, strict=False):
        if not group.command.invoke_without_command:  # otherwise, its options may mean something else
            for name in rejected.intersection(name for option in group.command.params for name in option.opts):
                print_message(f"put {name} in front of '{subcommand}'")


def run_cli(arguments: list[str]) -> int:
    """Run a command, print its error if it fails, and return its exit status."""
    try:
        cluster, arguments = split_cluster_options(arguments)
    except UsageError as error:
        print_message(error.problem, error.next_step)
        return ExitStatus.USAGE
    # In a pod, the agent has selected the cluster.
    cluster_options = tuple(word for option in cluster.items() for word in option) or get_cluster_options()
    with select_cluster(cluster_options), remember_arguments(arguments):
        return _run_command(arguments, cluster)


def _run_command(arguments: list[str], cluster: Mapping[str, str]) -> int:
    selection = Selection()
    try:
        commands = build_cli(*arguments[:1])
        _suggest_missing_group(commands, *arguments[:1])
        refuse_ignored_options(commands, arguments)
        refuse_misleading_outputs(commands, arguments)
        if cluster:
            from keystead.cli.cluster import run_on_cluster

            run_on_cluster(commands, cluster, arguments)
            return 0
        selection = read_selection(commands, arguments)
        with select_installation(selection):
            check_installation(commands, arguments, selection)
            return _run_selected_command(commands, arguments, selection)
    except OperatorError as error:
        with select_installation(selection):
            print_message(complete_commands(error.problem), *error.details, complete_commands(error.next_step))
        return next(EXIT_STATUSES[kind] for kind in type(error).__mro__ if kind in EXIT_STATUSES)
    except SystemExit as system_exit:
        if system_exit.code == ExitStatus.USAGE:
            _point_out_misplaced_options(build_cli(*arguments[:1]), arguments)
        return system_exit.code if isinstance(system_exit.code, int) else int(system_exit.code is not None)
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


def _run_selected_command(commands: TyperGroup, arguments: list[str], selection: Selection) -> int:
    """Run a command, and turn its success into a partial result if it had to leave out a missing region."""
    status = ExitStatus.DONE
    try:
        commands(arguments)
    except SystemExit as system_exit:
        if system_exit.code not in {ExitStatus.DONE, ExitStatus.WAITING}:
            raise
        status = ExitStatus(system_exit.code)
    for missing in list_skipped_regions(commands, arguments, selection):
        problem = f"the result is incomplete, because {missing.problem}"
        print_message(problem, missing.next_step, "if the region comes back, repeat this command")
        status = ExitStatus.WAITING
    return status
