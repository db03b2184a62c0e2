"""Lets a command on the operator's computer run single steps in a pod, where the files and the database are.

Only the operator's computer names a function. A pod answers with data of that function's return type.
"""

import pkgutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from inspect import signature
from pathlib import Path, PurePath
from typing import Any, Concatenate, Final, TypeAlias, cast

import msgspec
from msgspec import msgpack

from keystead import __version__
from keystead.admin.cluster.kubectl import Cluster, Pod
from keystead.admin.cluster.pipe import Line, LineWriter, Message, Pipe, PipeClosedError
from keystead.errors import OperatorError, UnreachableError
from keystead.host.advice import format_kubectl_command, select_cluster
from keystead.host.exit_status import EXIT_STATUSES
from keystead.host.terminal import print_message_line

_ERRORS_BY_NAME: Final = {kind.__name__: kind for kind in EXIT_STATUSES}


class DirectoryRequest(Message, frozen=True):
    """Asks for the pod's version, and then has it serve calls."""

    cluster_options: tuple[str, ...]


class _Call(Message, frozen=True):
    function: str
    path: str
    arguments: dict[str, Any]


class _Value(Message, frozen=True):
    encoded: bytes


class _Failure(Message, frozen=True):
    kind: str
    problem: str
    next_step: str


class PodDirectory(msgspec.Struct, frozen=True):
    """The data directory of a pod, or a directory in it."""

    cluster: Cluster
    pod: Pod
    pipe: Pipe
    path: PurePath = PurePath()

    @property
    def name(self) -> str:
        """The last component of the path."""
        return self.path.name

    def __truediv__(self, name: str) -> PodDirectory:
        """Return a subdirectory."""
        return PodDirectory(self.cluster, self.pod, self.pipe, self.path / name)


Directory: TypeAlias = Path | PodDirectory


@contextmanager
def open_pod_directory(cluster: Cluster, pod: Pod) -> Iterator[PodDirectory]:
    """Yield the data directory of a pod's service; raises OperatorError."""
    with cluster.connect(pod.name, pod.role) as pipe:
        version = pipe.call(DirectoryRequest(cluster.options), str)
        if version != __version__:
            raise UnreachableError(
                f"{pod.name} has Keystead {version}, but this computer has {__version__}", "use the same version"
            )
        yield PodDirectory(cluster, pod, pipe)


def call_at[**P, T](
    directory: Directory, function: Callable[Concatenate[Path, P], T], *args: P.args, **kwargs: P.kwargs
) -> T:
    """Call a module-level function with a directory, on the computer or in the pod that has this directory."""
    if isinstance(directory, Path):
        return function(directory, *args, **kwargs)
    declared = signature(function)
    _, *arguments = declared.bind(directory, *args, **kwargs).arguments.items()
    try:
        directory.pipe.send(_Call(f"{function.__module__}:{function.__name__}", str(directory.path), dict(arguments)))
        while isinstance(answer := directory.pipe.receive_any(Line | _Value | _Failure), Line):
            print_message_line(answer.text)
        if isinstance(answer, _Failure):
            error_type = _ERRORS_BY_NAME.get(answer.kind, OperatorError)
            raise error_type(answer.problem, answer.next_step)
        return cast("T", msgpack.decode(answer.encoded, type=declared.return_annotation))
    except (PipeClosedError, msgspec.DecodeError) as error:
        raise UnreachableError(
            f"the command in {directory.pod.name} was interrupted: {error}",
            f"check {format_kubectl_command('get', 'pods')}, and run this command again",
        ) from None


def serve_calls(pipe: Pipe, data: Path, request: DirectoryRequest) -> None:
    """Be the pod's end of ``call_at``, until the operator's command ends."""
    pipe.send(__version__)
    messages = LineWriter(pipe, is_message=True)
    with select_cluster(request.cluster_options), redirect_stdout(messages), redirect_stderr(messages):
        while True:
            pipe.send(_run_call(data, pipe.receive(_Call)))


def _run_call(data: Path, call: _Call) -> _Value | _Failure:
    function = pkgutil.resolve_name(call.function)
    parameters = signature(function).parameters
    arguments = {name: msgspec.convert(value, parameters[name].annotation) for name, value in call.arguments.items()}
    try:
        return _Value(msgpack.encode(function(data / call.path, **arguments)))
    except OperatorError as error:
        return _Failure(type(error).__name__, error.problem, error.next_step)
    except OSError as error:
        return _Failure("", f"a pod cannot use {error.filename}: {error.strerror}", "check its volume, and try again")
