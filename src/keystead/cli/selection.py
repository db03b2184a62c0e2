"""Finds out which installation a command line selects, for the commands that its messages advise."""

import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from keystead.cli import shell_selection
from keystead.cli.ignored_options import parse_levels
from keystead.errors import OperatorError, UsageError
from keystead.host.advice import HOST_COMMANDS_WITH_DATA, Selection, is_among
from keystead.host.config import production
from keystead.host.config.production import INSTALL_STAGING_DIRECTORY, STATE_DIRECTORY
from keystead.host.data_directory import (
    CREDENTIALS_FILE,
    REGIONS_DIRECTORY,
    DataDirectory,
    MissingRegion,
    find_main_data_directory,
)
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY
from keystead.host.directory_stamp import has_valid_stamp
from keystead.host.layout import ComposeLayout, KubernetesLayout, Layout, SystemdLayout

_STATE_BELOW_ROOT: Final = Path(*STATE_DIRECTORY.parts[1:])
_COMMANDS_FOR_CLONES: Final = (
    *("console", "decrypt", "encrypt", "inspect", "key", "login", "reencrypt", "sign", "verify"),
    *("access import", "client-model", "env", "health", "help", "identify", "operator", "version"),
    *("audit show", "backup keygen", "backup verify", "domain history", "domain show", "host fingerprints"),
    *("restore", "serve", "take-over", "up", "upgrade host"),
)
"""These are ordinary clients, read only local files, or deal with a clone themselves."""
_COMMANDS_FOR_OLD_DATA: Final = (
    *shell_selection.READ_ONLY_COMMANDS,
    *("init", "join", "kmip create-key", "objects check-store", "objects decrypt", "objects rewrap", "recovery offer"),
    "upgrade",
)
"""Like the commands for clones, these store nothing that has a format level, or prepare the migration."""
_COMMANDS_FOR_ALL_REGIONS: Final = (
    *("backup", "backup continuous", "backup drill", "backup list", "backup now", "backup setup"),
    *("backup recipient add", "backup recipient remove", "backup recipient replace"),
    *("host replace-keys", "repository confirm-clock", "shred finish", "take-over"),
)
_OPTIONS_FOR_ALL_REGIONS: Final = {"audit show": "--access-key", "status": "--exposed-at"}
"""With its option, each of these commands covers all regions of a host too."""


def split_cluster_options(arguments: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Return the options in front of a command that select a Kubernetes namespace, and the other arguments.

    Raises UsageError if they name two.
    """
    options: dict[str, str] = {}
    remaining = list(arguments)
    while remaining and remaining[0].partition("=")[0] in {"--namespace", "--context"}:
        name, sign, value = remaining.pop(0).partition("=")
        value = value if sign or not remaining else remaining.pop(0)
        if options.setdefault(name, value) != value:
            raise UsageError(f"nothing was done, because {name} was given twice", "keep only one of them")
    return options, remaining


def read_selection(root: Any, arguments: Sequence[str]) -> Selection:  # noqa: ANN401 - typer keeps the type private
    """Return the selection of a command line. The parser reports invalid ones later.

    Raises UsageError if the command would change the production host against the shell's selection.
    """
    path, options = _read_options(root, arguments)
    if options.get("--iam"):
        return _select_identity_service(options)
    named = options.get("--data") or os.environ.get("KEYSTEAD_DATA")
    data = Path(named) if named else None
    is_for_production = "host" in path and "--data" not in options
    if is_for_production and path[1:] and not options.get("--root") and not {"-h", "--help"} & {*arguments}:
        shell_selection.check_host_command(" ".join(path))
    if "--root" in options or is_for_production:
        data = _select_production_host(options.get("--root"), data or shell_selection.read_shell_selection())
    elif data is None and path == ("restore",) and shell_selection.read_shell_selection():
        data = DEFAULT_DATA_DIRECTORY  # advice without it would follow the shell
    elif data is None and "--data" in options and "--profile" not in options:
        data = _follow_shell(path, options)
    elif path == ("restore",) and data is not None and data.absolute() == STATE_DIRECTORY / INSTALL_STAGING_DIRECTORY:
        data = STATE_DIRECTORY  # where "keystead init" will move it
    return _build_selection(options, data)


def check_installation(root: Any, arguments: Sequence[str], selection: Selection) -> None:  # noqa: ANN401 - as above
    """Raise OperatorError if the command may reach the original from a clone, or change data that is not migrated."""
    path, options = _read_options(root, arguments)
    command = " ".join(path)
    is_exempt = options.get("--iam") or {"-h", "--help", "--take-over"} & {*arguments}
    if is_exempt or not command or is_among(command, _COMMANDS_FOR_CLONES):
        return
    if sys.platform != "linux":  # no host runs here, and the checks need Linux
        return
    from keystead.admin.common import clone_checks, old_data

    is_for_production = path[0] in {"host", "init", "join"} and not is_among(command, HOST_COMMANDS_WITH_DATA)
    default = STATE_DIRECTORY if is_for_production else shell_selection.choose_default_directory()
    clone_checks.check_command(command, selection.data or default)
    if not is_among(command, _COMMANDS_FOR_OLD_DATA):
        old_data.require_migrated(command, selection.data or default)


def list_skipped_regions(root: Any, arguments: Sequence[str], selection: Selection) -> list[MissingRegion]:  # noqa: ANN401
    """Return the missing regions of the selected host, if the command is meant to cover all of its regions."""
    path, options = _read_options(root, arguments)
    command = " ".join(path)
    is_for_all = command in _COMMANDS_FOR_ALL_REGIONS or options.get(_OPTIONS_FOR_ALL_REGIONS.get(command, ""))
    if not is_for_all or {"-h", "--help"} & {*arguments}:
        return []
    try:
        return DataDirectory(selection.data or shell_selection.choose_default_directory()).list_missing_regions()
    except OSError, OperatorError:  # a command that needs this directory has reported that
        return []


def _read_options(root: Any, arguments: Sequence[str]) -> tuple[tuple[str, ...], dict[str, str]]:  # noqa: ANN401
    """Return the words of the command, and the value of each option that it takes."""
    options: dict[str, str] = {}
    path: tuple[str, ...] = ()
    for level in parse_levels(root, arguments):
        path = level.path
        for option in level.command.params:
            value = level.values.get(option.name)
            options[option.opts[0]] = value if isinstance(value, str) else ""
        if level.values.get("iam"):
            options["--iam"] = "true"
    if options.get("--iam") == "":  # without it, the command is no client
        del options["--profile"]
    return path, options


def _select_identity_service(options: Mapping[str, str]) -> Selection:
    iam_options = ("--iam", *_list_options(options, "--profile", "--ca-bundle"))
    return Selection(client_options=_list_options(options, "--profile", "--region"), iam_options=iam_options)


def _follow_shell(path: Sequence[str], options: Mapping[str, str]) -> Path | None:
    if path[0] in {"access", "policy"} and options.get("--region") == "":
        shell_selection.warn_about_further_region(" ".join(path))
    return shell_selection.find_redirection(" ".join(path))


def _select_production_host(root: str | None, named: Path | None) -> Path | None:
    """Return the host's data directory; None if commands find it by themselves."""
    if root or named or os.path.lexists(DEFAULT_DATA_DIRECTORY):
        return Path(root or "/", _STATE_BELOW_ROOT)
    return None


def _build_selection(options: Mapping[str, str], data: Path | None) -> Selection:
    main = None if data is None else find_main_data_directory(data)
    client = dict(options)
    region = options.get("--region")
    if "--profile" in options:
        region = region or os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION")
    elif data is not None and main is not None:
        # Clients reach every region through the first one, and a production host only through their profile.
        client["--data"] = str(main) if os.path.lexists(main / CREDENTIALS_FILE) else ""
        client["--region"] = region or ("" if data == main else data.absolute().name)
    documents = _list_options(options, "--domain-directory", "--domain")
    return Selection(
        data=_find_region_directory(main, region) or data,
        main_data=main,
        root=_find_root(data),
        client_options=_list_options(client, "--profile", "--region", "--data"),
        document_options=documents if "--domain-directory" in documents else (),
        layout=detect_layout(main or shell_selection.choose_default_directory()),
        command_options=tuple(options),
    )


def detect_layout(data: Path) -> Layout | None:
    """Return the layout of a production installation; None if ``keystead up`` runs the directory, or nothing does."""
    if os.path.lexists(production.CONFIGURATION_DIRECTORY / "role.toml"):
        return KubernetesLayout()
    try:  # the state directory may itself be a link
        resolved = data if data == STATE_DIRECTORY else Path(os.path.realpath(data))
    except OSError, ValueError:  # the command reports an unusable path
        return None
    root = _find_root(resolved)
    front_end = root / production.CONFIGURATION_DIRECTORY.relative_to("/") / "cryptography.toml"
    is_set_up = os.path.lexists(front_end) or os.path.ismount("/operator")  # a volume of Compose, even before init
    if resolved != root / _STATE_BELOW_ROOT or not is_set_up:
        return None
    from keystead.admin.common.systemd_units import are_units_installed
    from keystead.host.compose import read_published_ports

    if root != Path("/") or are_units_installed():
        return SystemdLayout()
    return ComposeLayout(read_published_ports(front_end.stem))


def _find_region_directory(main: Path | None, region: str | None) -> Path | None:
    # Commands trust a directory that is named, so advice must not name one that may be a stranger's.
    if main is None and sys.platform == "linux" and has_valid_stamp(DEFAULT_DATA_DIRECTORY):
        main = DEFAULT_DATA_DIRECTORY
    if main is None or not region:
        return None
    directory = main / REGIONS_DIRECTORY / region
    return directory if os.path.lexists(directory) else None


def _find_root(data: Path | None) -> Path:
    depth = len(_STATE_BELOW_ROOT.parts)
    if data is None or data.parts[-depth:] != _STATE_BELOW_ROOT.parts:
        return Path("/")
    return data.parents[depth - 1]


def _list_options(options: Mapping[str, str], *names: str) -> tuple[str, ...]:
    return tuple(word for name in names if options.get(name) for word in (name, options[name]))
