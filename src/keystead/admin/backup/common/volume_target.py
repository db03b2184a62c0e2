"""Lets the operator's computer read the backups on a volume that only the coordinator's pod has mounted."""

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from typing import Any, Final, cast

from keystead.admin.backup.common.replay_options import ReplayOptions, open_target_of_other_host
from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pod_directory import PodDirectory, call_at, open_pod_directory
from keystead.backup.state.state_files import S3Settings
from keystead.backup.target.targets import DOWNLOAD_PIECE_BYTES, BackupTarget, DirectoryTarget
from keystead.errors import OperatorError, PeerUnavailable
from keystead.host import service_names

_PIPE_LOCK: Final = threading.Lock()
"""Segments are read by several threads, but a pipe carries one call at a time."""


class _VolumeDirectory:
    """The methods of a ``BackupTarget`` that read and delete. They raise PeerUnavailable."""

    def __init__(self, directory: PodDirectory) -> None:
        self._directory = directory

    def list_names(self, after: str) -> list[str]:
        return self._call(_list_names, after)

    def list_children(self) -> list[str]:
        return self.list_names("")

    def exists(self, name: str) -> bool:
        return self.read(name, 0) is not None

    def read(self, name: str, max_bytes: int) -> bytes | None:
        return self._call(_read_start, name, max_bytes)

    def download(self, name: str) -> Iterator[bytes]:
        for offset in count(0, DOWNLOAD_PIECE_BYTES):
            if not (piece := self._call(_read_piece, name, offset)):
                return
            yield piece

    def remove(self, name: str) -> None:
        self._call(_remove, name)

    def _call[T](self, function: Callable[..., T], *arguments: Any) -> T:  # noqa: ANN401 - those of the function
        try:
            with _PIPE_LOCK:
                return call_at(self._directory, function, *arguments)
        except OperatorError as error:
            raise PeerUnavailable(error.problem) from None


def _list_names(directory: Path, after: str) -> list[str]:
    return DirectoryTarget(directory).list_names(after)


def _read_start(directory: Path, name: str, max_bytes: int) -> bytes | None:
    return DirectoryTarget(directory).read(name, max_bytes)


def _remove(directory: Path, name: str) -> None:
    DirectoryTarget(directory).remove(name)


def _read_piece(directory: Path, name: str, offset: int) -> bytes:
    with (directory / name).open("rb") as file:
        file.seek(offset)
        return file.read(DOWNLOAD_PIECE_BYTES)


@contextmanager
def open_target_of_pods(
    cluster: Cluster, target: str, s3: S3Settings | None, certificates: str | None
) -> Iterator[ReplayOptions]:
    """Yield the coordinator's bucket or volume as a source on this computer; raises OperatorError."""
    with ExitStack() as stack:
        if s3 is not None:
            yield stack.enter_context(open_target_of_other_host(target, s3, certificates))
            return
        pod = cluster.find_pod(service_names.COORDINATOR_SERVICE)
        volume = stack.enter_context(open_pod_directory(cluster, pod)) / target
        yield ReplayOptions(target, open_remote=lambda name: cast("BackupTarget", _VolumeDirectory(volume / name)))
