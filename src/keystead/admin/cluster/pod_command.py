"""The pod's end of ``remote_command``. A directory in memory stands for the root of the operator's computer."""

import io
import sys
from collections.abc import Callable
from contextlib import chdir, redirect_stderr, redirect_stdout
from pathlib import Path

from keystead.admin.cluster.endpoints import CLUSTER_VIEW, ClusterView, build_endpoint
from keystead.admin.cluster.pipe import LineWriter, Pipe
from keystead.admin.cluster.remote_command import CommandRequest, PostRequest, Question, Result
from keystead.backup.full.create import require_installation
from keystead.backup.full.scratch import SHARED_MEMORY_DIRECTORY, create_temporary_directory
from keystead.host import service_names
from keystead.host.advice import select_cluster
from keystead.host.data_directory import GIT_IGNORE_FILE
from keystead.host.terminal import CONFIRMATION_PROMPT
from keystead.primitives import presence


class _Keyboard(io.StringIO):
    def __init__(self, pipe: Pipe, messages: LineWriter, *, has_terminal: bool) -> None:
        super().__init__()
        self._pipe = pipe
        self._messages = messages
        self._has_terminal = has_terminal

    def isatty(self) -> bool:
        return self._has_terminal

    def readline(self, _size: int = -1, /) -> str:  # type: ignore[override]
        question = Question(self._messages.unfinished.removesuffix(CONFIRMATION_PROMPT))
        self._messages.unfinished = ""
        return "yes" if self._pipe.call(question, bool) else "no"


def run_command(pipe: Pipe, data: Path, request: CommandRequest, run_cli: Callable[[list[str]], int]) -> Result:
    """Run the command, and send its output as it appears."""
    with create_temporary_directory(SHARED_MEMORY_DIRECTORY) as scratch:
        root = scratch / "root"
        _write_files(root, request)
        CLUSTER_VIEW.set(_build_view(pipe, data, request, scratch / "trust.pem"))
        messages = LineWriter(pipe, str(root), is_message=True)
        sys.stdin = _Keyboard(pipe, messages, has_terminal=request.has_terminal)
        with (
            chdir(f"{root}{request.directory}"),
            redirect_stdout(LineWriter(pipe, str(root), is_message=False)),
            redirect_stderr(messages),
            select_cluster(request.cluster.options),
        ):
            status = run_cli([_move_path(argument, request.paths, root) for argument in request.arguments])
        # The operator's computer writes its own ignore file, and would refuse one from a pod.
        paths = [path for path in presence.walk(root) if presence.is_file(path) and path.name != GIT_IGNORE_FILE]
        files = {f"/{path.relative_to(root)}": path.read_bytes() for path in paths}
    written = {name: content for name, content in files.items() if request.files.get(name) != content}
    # A profile names its certificate file by an absolute path.
    return Result(status, {name: content.replace(bytes(root), b"") for name, content in written.items()})


def _write_files(root: Path, request: CommandRequest) -> None:
    for name, content in {request.directory: None, **request.files}.items():
        path = Path(f"{root}{name}")
        path.parent.mkdir(parents=True, exist_ok=True)
        if content is None:
            path.mkdir(exist_ok=True)
        else:
            path.write_bytes(content)


def _move_path(argument: str, paths: list[str], root: Path) -> str:
    option, slash, rest = argument.partition("/")
    is_absolute_path = slash + rest in paths and (not option or option.startswith("-"))
    return f"{option}{root}/{rest}" if is_absolute_path else argument


def _build_view(pipe: Pipe, data: Path, request: CommandRequest, trust_file: Path) -> ClusterView:
    servers = [server for service, server in request.servers.items() if service != service_names.KMIP_SERVICE]
    trust = b"".join(dict.fromkeys(server.authority for server in servers))
    if servers and not servers[0].authority:  # any certificate would displace the front end's public authority
        trust = b""
    trust_file.write_bytes(trust)
    endpoint = build_endpoint(request.servers, require_installation(data).region, str(trust_file) if trust else "")

    def post(headers: dict[str, str], body: bytes) -> tuple[int, bytes]:
        return pipe.call(PostRequest(headers, body), tuple[int, bytes])

    return ClusterView(endpoint, request.servers, post)
