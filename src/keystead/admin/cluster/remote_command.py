"""Runs a command in a pod as if it ran on the operator's computer: with its files, its terminal and its output."""

import os
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final, TypeAlias

from keystead.admin.cluster.endpoints import Server, read_servers
from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pipe import Line, Message, Pipe
from keystead.admin.domain.files import read_document
from keystead.client.access.unfinished_profile import mark_unfinished
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError
from keystead.host import service_names, terminal
from keystead.host.directory_stamp import hide_from_git
from keystead.host.output_file import create_output_file
from keystead.primitives import presence

_PRIVATE_KEY_MARKERS: Final = (b"PRIVATE KEY", b"AGE-SECRET-KEY-")
_LOOKUP_PREFIXES: Final = ("Describe", "List", "GetKeyPolicy", "SearchKeys")
_CA_SUFFIX: Final = ".ca.pem"
_DEFAULT_OUTPUT_SUFFIXES: Final = (".profile", f".profile{_CA_SUFFIX}", ".request", ".receipt")
_CLIENT_FILE_SUFFIXES: Final = (".pem", ".key")


class CommandRequest(Message, frozen=True):
    """A command line, and the part of the operator's computer that it refers to."""

    cluster: Cluster
    arguments: list[str]
    paths: list[str]
    """The arguments that name files."""
    directory: str
    files: dict[str, bytes | None]
    """By absolute path. None stands for a directory."""
    has_terminal: bool
    servers: dict[str, Server]


class Question(Message, frozen=True):
    """A request for the user's confirmation."""

    text: str


class PostRequest(Message, frozen=True):
    """A signed request for a front end."""

    headers: dict[str, str]
    body: bytes


class Result(Message, frozen=True):
    """The exit status, and the files that the command wrote."""

    status: int
    files: dict[str, bytes]


_Event: TypeAlias = Line | Question | PostRequest | Result


def run_in_pod(
    cluster: Cluster,
    role: str,
    arguments: Sequence[str],
    paths: Collection[str],
    output: str,
    take_line: Callable[[str], None] | None = None,
) -> int:
    """Run a command beside a service, and return its exit status; raises OperatorError.

    ``paths`` are the arguments that name files, and ``output`` is the one of them that may be written.
    ``take_line`` gets the standard output in place of the terminal.
    """
    output_path = _make_absolute(output) if output else None
    files = _read_files([_make_absolute(path) for path in paths], output_path)
    pod = cluster.find_pod(role)
    servers = read_servers(cluster) if role == service_names.AUTHENTICATION_SERVICE else {}
    request = CommandRequest(cluster, [*arguments], [*paths], str(Path.cwd()), files, sys.stdin.isatty(), servers)
    with ExitStack() as stack:
        # The pod's own note would be lost with the connection.
        if output_path and [*arguments[:2]] == ["access", "grant"] and str(output_path) not in files:
            stack.enter_context(mark_unfinished(output_path, overwrite=False))
        with cluster.connect(pod.name, role) as pipe:
            pipe.send(request)
            result = _follow_command(cluster, pipe, take_line or terminal.print_lines)
        save_files(result.files, output_path)
    return result.status


def _follow_command(cluster: Cluster, pipe: Pipe, take_line: Callable[[str], None]) -> Result:
    front_end = None
    with ExitStack() as stack:
        while True:
            message: _Event = pipe.receive_any(_Event)
            match message:
                case Line(text, is_message=True):
                    terminal.print_message_line(text)
                case Line(text):
                    take_line(text)
                case Question(text):
                    pipe.send(bool(terminal.confirm(text)))
                case PostRequest() as request:
                    if front_end is None:
                        pod = cluster.find_pod(service_names.FRONT_END_SERVICE)
                        front_end = stack.enter_context(cluster.connect(pod.name, pod.role))
                    require_lookup(request)
                    pipe.send(front_end.call(request, tuple[int, bytes]))
                case Result() as result:
                    return result


def require_lookup(request: PostRequest) -> None:
    """Raise ForbiddenError for a request that would use or change a key."""
    # A compromised authentication service can sign as anyone, and lacks only a way to a front end.
    targets = [value for name, value in request.headers.items() if name.lower() == "x-amz-target"]
    if not all(target.partition(".")[2].startswith(_LOOKUP_PREFIXES) for target in targets):
        raise ForbiddenError("the pod tried to do more than look up keys", "find out whether it is compromised")


def _make_absolute(path: str) -> Path:
    return Path(os.path.normpath(Path(path).absolute()))


def _read_files(paths: Sequence[Path], output: Path | None) -> dict[str, bytes | None]:
    """Return the named files, and an empty one for each file that the command must not overwrite."""
    taken = [
        path
        for suffix in _DEFAULT_OUTPUT_SUFFIXES
        for path in presence.glob(Path.cwd(), f"*{suffix}", skips_forbidden=True)
    ]
    if output is not None and presence.is_dir(output):
        taken += [path for path in output.iterdir() if path.suffix in _CLIENT_FILE_SUFFIXES]
    files: dict[str, bytes | None] = dict.fromkeys(map(str, taken), b"")
    for path in paths:
        if presence.is_dir(path.parent):
            files[str(path.parent)] = None
        if presence.exists(path):
            files[str(path)] = None if presence.is_dir(path) else _read_public_file(path)
    return files


def _read_public_file(path: Path) -> bytes:
    content = read_document(path)
    as_utf8 = decode_text(content, "replace").encode()
    if any(marker in content or marker in as_utf8 for marker in _PRIVATE_KEY_MARKERS):
        raise ForbiddenError(f"{path} has a private key, which must not enter the cluster", "name a file without it")
    return content


def save_files(files: Mapping[str, bytes], output: Path | None) -> None:
    """Write the files of a command; raises OperatorError."""
    # A profile is last, so that it is never there without its certificates.
    for name, content in sorted(files.items(), key=lambda item: _make_absolute(item[0]) == output):
        path = _make_absolute(name)
        _require_expected_file(path, output)
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        overwrite = path == output or (path.name.endswith(_CA_SUFFIX) and name.removesuffix(_CA_SUFFIX) in files)
        with create_output_file(path, overwrite=overwrite, advice="choose another file with --output") as file:
            file.write(content)
        if path.parent == output and path.suffix == ".key":
            hide_from_git(path.parent, path.name)


def _require_expected_file(path: Path, output: Path | None) -> None:
    # A compromised pod must not plant a file that another program on this computer runs, such as ~/.profile.
    if output is None:
        is_visible = not path.name.startswith(".")
        is_expected = is_visible and path.parent == Path.cwd() and path.name.endswith(_DEFAULT_OUTPUT_SUFFIXES)
    else:
        is_client_file = path.parent == output and path.suffix in _CLIENT_FILE_SUFFIXES
        is_expected = is_client_file or path in {output, Path(f"{output}{_CA_SUFFIX}")}
    if not is_expected:
        raise ForbiddenError(f"the pod tried to write {path}", "find out whether it is compromised")
