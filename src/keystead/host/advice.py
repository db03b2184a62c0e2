"""Builds the commands that messages advise, so that they act on the installation that the user asked about.

The command line selects the installation once. Code that advises a command therefore cannot forget an option.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Final

import msgspec

from keystead.errors import NotFoundError
from keystead.host.commands.row import Command, Kubernetes, Place, Regions
from keystead.host.commands.table import find_command, find_command_or_group
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY
from keystead.host.layout import KubernetesLayout, Layout, UpLayout

LOST_HOSTS_DOCS_PATH: Final = "docs/how-to/disaster-recovery.md"
SHARING_WITHOUT_SSH: Final = "without SSH, see docs/how-to/join-hosts.md#share-the-settings"

_COMMAND_WITH_LEADING_OPTIONS: Final = ("domain", "request")
"""This command takes its options before its subcommand."""
_NEEDS_HOST_ADVICE: Final = (
    "this command needs the files of a Keystead host: run it there, or name the data directory with --data, "
    "or the Kubernetes namespace with keystead --namespace NAME"
)
_WAYS_WITHOUT_HOST: Final = {
    "--via": "from another computer, add --via USER@HOST",
    "--domain-directory": "with a copy of the host's directory 'domain', add --domain-directory and --domain",
    "--trail": "with a copy of an audit trail, add --trail",
}
_MARKED_COMMAND_PATTERN: Final = re.compile(r"`keystead ([^`]+)`")


class Selection(msgspec.Struct, frozen=True, kw_only=True):
    """How further commands reach the installation of the running command. The defaults need no options."""

    data: Path | None = None
    """The data directory of the region."""
    main_data: Path | None = None
    """The data directory with the services that all regions share."""
    root: Path = Path("/")
    client_options: tuple[str, ...] = ()
    iam_options: tuple[str, ...] = ()
    document_options: tuple[str, ...] = ()
    """The options that name a copy of the domain's documents."""
    layout: Layout | None = None
    """None for ``keystead up``."""
    command_options: tuple[str, ...] = ()
    """All options that the running command takes."""


_SELECTION: Final[ContextVar[Selection]] = ContextVar("selection")
_ARGUMENTS: Final[ContextVar[tuple[str, ...]]] = ContextVar("arguments", default=())
_CLUSTER_OPTIONS: Final[ContextVar[tuple[str, ...]]] = ContextVar("cluster", default=())


@contextmanager
def remember_arguments(arguments: Sequence[str]) -> Iterator[None]:
    """Keep the command line that a ``with`` block runs, for ``format_repetition``."""
    token = _ARGUMENTS.set(tuple(arguments))
    try:
        yield
    finally:
        _ARGUMENTS.reset(token)


@contextmanager
def select_cluster(options: tuple[str, ...]) -> Iterator[None]:
    """Make the commands of a ``with`` block act on the Kubernetes namespace that these options name."""
    token = _CLUSTER_OPTIONS.set(options)
    try:
        yield
    finally:
        _CLUSTER_OPTIONS.reset(token)


def is_cluster_selected() -> bool:
    """Return whether the running command has the option ``--namespace``."""
    return bool(_CLUSTER_OPTIONS.get())


def get_cluster_options() -> tuple[str, ...]:
    """Return ``--namespace`` and ``--context`` with their values; nothing unless a cluster is selected."""
    return _CLUSTER_OPTIONS.get()


def get_layout() -> Layout:
    """Return the layout of the selected installation."""
    if cluster := _CLUSTER_OPTIONS.get():
        return KubernetesLayout(cluster)
    selection = _SELECTION.get(Selection())
    return selection.layout or UpLayout(selection.data, selection.main_data)


def format_kubectl_command(*words: str) -> str:
    """Return a ``kubectl`` command line for the selected namespace."""
    return shlex.join(("kubectl", *_CLUSTER_OPTIONS.get(), *words))


@contextmanager
def select_installation(selection: Selection) -> Iterator[None]:
    """Make the commands that are formatted in the ``with`` block act on this installation."""
    token = _SELECTION.set(selection)
    try:
        yield
    finally:
        _SELECTION.reset(token)


def select_region(data: Path) -> AbstractContextManager[None]:
    """Make the commands of a ``with`` block act on the region of the selected host that has this directory."""
    selection = _SELECTION.get(Selection())
    if data != (selection.data or DEFAULT_DATA_DIRECTORY):
        selection = msgspec.structs.replace(selection, data=data)
    return select_installation(selection)


def format_command(*words: object, data: Path | None = None, root: Path | None = None) -> str:
    """Return a ``keystead`` command line, quoted for a shell.

    It acts on the selected installation, unless ``data`` or ``root`` names another one.
    """
    row = find_command_or_group(words)
    selection = _SELECTION.get(Selection())
    options: Sequence[object]
    if is_cluster_selected():
        options = ("--key", "FILE") if row.place is Place.OPERATOR and "--key" not in words else ()
    else:
        options = _choose_options(row, selection, data, root)
    index = len(_COMMAND_WITH_LEADING_OPTIONS)
    if words[:index] != _COMMAND_WITH_LEADING_OPTIONS:
        index = len(words)
    arguments = (*words[:index], *options, *words[index:])
    if row.kubernetes is Kubernetes.NO_CLUSTER:
        return format_remote_command(*arguments)
    return format_arguments(list(map(str, arguments)))


def get_arguments() -> tuple[str, ...]:
    """Return the running command line, without the options that select a cluster."""
    return _ARGUMENTS.get()


def format_repetition(*options: object) -> str:
    """Return the running command line with further options, quoted for a shell."""
    words = get_arguments()
    index = words.index("--") if "--" in words else len(words)
    if words[: len(_COMMAND_WITH_LEADING_OPTIONS)] == _COMMAND_WITH_LEADING_OPTIONS:
        index = len(_COMMAND_WITH_LEADING_OPTIONS)
    return format_arguments([*words[:index], *map(str, options), *words[index:]])


def format_replacement(argument: str, replacement: str) -> str:
    """Return the running command line with another value for a positional argument."""
    words = list(get_arguments())
    places = [index for index, word in enumerate(words) if word == argument]
    # The same word may also be the value of an option.
    for index in sorted(places, key=lambda index: words[index - 1].startswith("--"))[:1]:
        words[index] = replacement
    return format_arguments(words)


def format_arguments(arguments: Sequence[str]) -> str:
    """Return a corrected version of the user's command line, which already selects the installation."""
    return f"{get_layout().format_program()} {shlex.join(arguments)}"


def format_remote_command(*words: object) -> str:
    """Return a command line for another host, where the paths of this one mean nothing."""
    return shlex.join(map(str, ("keystead", *words)))


def build_missing_installation_error(data: Path, *further_steps: str) -> NotFoundError:
    """Return the error for a command that needs a host's files, and has none, as on a laptop.

    It never advises ``keystead up``, which would start a second, empty installation.
    """
    options = _SELECTION.get(Selection()).command_options
    alternatives = [step for option, step in _WAYS_WITHOUT_HOST.items() if option in options]
    steps = [_NEEDS_HOST_ADVICE, *alternatives, *further_steps]
    return NotFoundError(f"there is no Keystead installation in {data}", "; ".join(steps))


def complete_commands(text: str) -> str:
    """Replace each command that a service or the core has marked with backticks by one for the selected installation.

    Those cannot know the installation. All other advice uses ``format_command``.
    """

    def complete(marked: re.Match[str]) -> str:
        row = find_command(marked[1].split())
        return marked[0] if row is None else format_command(*row.name.split()) + marked[1].removeprefix(row.name)

    return _MARKED_COMMAND_PATTERN.sub(complete, text)


def _choose_options(row: Command, selection: Selection, data: Path | None, root: Path | None) -> Sequence[object]:
    match row.place:
        case Place.ANY_COMPUTER | Place.ANY_LINUX | Place.MACHINE:
            return ()
        case Place.CLIENT:
            return selection.client_options
        case Place.PRODUCTION:
            root = root or selection.root
            return () if root == Path("/") else ("--root", root)
        case Place.IAM if selection.iam_options:
            return selection.iam_options
        case Place.DOCUMENTS | Place.PORTABLE_DOCUMENTS if data is None and selection.document_options:
            return selection.document_options
    selected = selection.main_data if row.regions is Regions.SHARED else selection.data
    # A user who has named the default directory may have to, for example because $KEYSTEAD_DATA names another one.
    is_default = selected is None and data in {None, DEFAULT_DATA_DIRECTORY}
    return () if is_default else ("--data", data or selected)
