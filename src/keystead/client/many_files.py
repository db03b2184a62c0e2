"""For commands that take several files and directories: finds the files, and works through them."""

import os
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

import msgspec

from keystead import errors
from keystead.client import streams
from keystead.client.windows import expand_wildcards
from keystead.host.terminal import print_json, print_message, reopen_closed_standard_streams
from keystead.output.coverage import Unread, report_unfinished

OVERWRITE_ADVICE: Final = "remove that file, or add --force to write all outputs anew"
REPEAT_ADVICE: Final = "correct the errors, and repeat the command"
_MAX_NAMED_FILES: Final = 3
_NOT_TRIED: Final = "not tried"


class InputFile(NamedTuple):
    """A file that the user has named, or that is below a named directory."""

    name: str
    named_path: str
    """The file itself, or that directory."""

    @property
    def is_named(self) -> bool:
        """Whether the user has named the file itself."""
        return self.name == self.named_path

    def resolve(self) -> str:
        """Return the path without links; raises NotFoundError if one leads out of the named directory."""
        resolved = os.path.realpath(self.name)
        if not (self.is_named or _is_resolved_below(self.named_path, resolved)):
            raise _build_link_error(self.named_path, self.name)
        return resolved

    @contextmanager
    def open(self) -> Iterator[streams.CountingSource]:
        """Yield the content of a regular file; raises OperatorError."""
        if self.name == streams.STANDARD_STREAM_ARGUMENT or streams.is_stream(self.name):
            raise errors.UsageError(
                f"{streams.describe_source(self.name)} is not a regular file", "save the data in a file first"
            )
        with streams.open_source(self.name) as source:
            # Checked after opening, because whoever can write the directory can put a link there at any time.
            if not (self.is_named or os.path.samestat(source.status, os.lstat(self.resolve()))):
                raise errors.ForbiddenError(f"another program has replaced {self.name}", "repeat the command")
            yield source


class FileResult(msgspec.Struct, frozen=True):
    """One entry of the output of ``--json``."""

    file: str
    keys: Sequence[str] = ()
    output: str = ""
    error: str = ""


Action = Callable[[InputFile], tuple[str, FileResult]]
"""Does the work for one file, and returns the outcome in words and the result; raises OperatorError."""


def is_directory(path: str) -> bool:
    """Return whether an argument names a directory. Never raises."""
    return path != streams.STANDARD_STREAM_ARGUMENT and os.path.isdir(path)  # noqa: PTH112 - never raises


def find_single_file(paths: Sequence[str]) -> str | None:
    """Return the argument if it is the only one, and stands for one file or for standard input."""
    names = expand_wildcards(paths)
    return names[0] if len(names) == 1 and not is_directory(names[0]) else None


def is_below(directory: str, path: str) -> bool:
    """Return whether a path is in a directory, after all links are followed."""
    return _is_resolved_below(directory, os.path.realpath(path))


def _is_resolved_below(directory: str, resolved: str) -> bool:
    return f"{resolved}{os.sep}".startswith(os.path.realpath(directory).rstrip(os.sep) + os.sep)


def _build_link_error(directory: str, path: str) -> errors.NotFoundError:
    return errors.NotFoundError(
        f"the link {path} was not followed, because it leads out of {directory}", "remove it, or name its target"
    )


def walk_directory(top: str, failures: list[errors.OperatorError], skipped: list[str]) -> Iterator[str]:
    """Yield the regular files below a directory, and its links to files outside it, which ``InputFile`` refuses.

    Links within the directory are skipped, because their targets are found anyway. So are pipes and devices.
    """

    def note_error(error: OSError) -> None:
        failures.append(streams.build_read_error(error.filename, error))

    for directory, subdirectories, names in os.walk(top, onerror=note_error):
        subdirectories.sort()
        for name in (*subdirectories, *sorted(names)):
            path = os.path.join(directory, name)  # noqa: PTH118 - Path would shorten ./- to standard input
            try:
                mode = os.stat(path).st_mode  # noqa: PTH116
            except OSError as error:
                note_error(error)
                continue
            is_link = os.path.islink(path)  # noqa: PTH114
            if (is_link and is_below(top, path)) or not (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
                skipped.append(path)
            elif stat.S_ISREG(mode):
                yield path
            elif is_link:
                failures.append(_build_link_error(top, path))


def print_skipped(files: Sequence[str], reason: str) -> None:
    """Name the first of the files that a command has left out."""
    if files:
        more = f" and {len(files) - _MAX_NAMED_FILES} more" if len(files) > _MAX_NAMED_FILES else ""
        print_message(f"skipped as {reason}: {', '.join(files[:_MAX_NAMED_FILES])}{more}")


class Batch:
    """The files of one command, and what has become of each."""

    def __init__(self, paths: Sequence[str]) -> None:
        """Search the directories among the paths."""
        reopen_closed_standard_streams()
        self.files: list[InputFile] = []
        self.results: list[FileResult] = []
        self._failures: list[type[errors.OperatorError]] = []
        """Only their kinds, because a traceback would keep the data of its file in memory."""
        self.paths = expand_wildcards(paths)
        skipped: list[str] = []
        for path in self.paths:
            failures: list[errors.OperatorError] = []
            names = walk_directory(path, failures, skipped) if is_directory(path) else [path]
            self.files += [InputFile(name, path) for name in names]
            for error in failures:
                self._note_failure(path, error, error.problem)
        print_skipped(skipped, "links, pipes or devices")

    def skip(self, is_unwanted: Callable[[InputFile], bool], reason: str = "") -> None:
        """Leave out some files, and with a reason, say so."""
        unwanted = dict.fromkeys(filter(is_unwanted, self.files))
        self.files = [file for file in self.files if file not in unwanted]
        if reason:
            print_skipped([file.name for file in unwanted], reason)

    def require_files(self, kind: str) -> None:
        """Count each directory without any of the files as a failure: it may be a share that is not mounted."""
        accounted_for = {file.named_path for file in self.files} | {result.file for result in self.results}
        for path in self.paths:
            if path not in accounted_for and is_directory(path):
                error = errors.NotFoundError(f"there is no {kind} in {path}", "check the path")
                self._note_failure(path, error, error.problem)

    def run(self, action: Action) -> None:
        """Work through the files, even if some fail, and print a line for each."""
        for number, file in enumerate(self.files, 1):
            position = f"[{number}/{len(self.files)}] {file.name}"
            try:
                outcome, result = _run_action(action, file)
            except errors.OperatorError as error:
                self._note_failure(file.name, error, f"{position} failed: {error.problem}")
                if isinstance(error, errors.UnreachableError | errors.CredentialsError):  # so would each further file
                    self.results += [FileResult(skipped.name, error=_NOT_TRIED) for skipped in self.files[number:]]
                    return
            else:
                print_message(f"{position} {outcome} with {', '.join(result.keys)}")
                self.results.append(result)

    def conclude(self, participle: str, advice: str, unfinished: Sequence[Unread] = (), *, as_json: bool) -> int:
        """Return WAITING if something is left to do. If no file has succeeded, raises the first kind of error."""
        if as_json:
            print_json(self.results)
        if not self.results:
            raise errors.NotFoundError(f"no file was {participle}, because all were skipped", "check the paths")
        if self._failures:
            failed = len(self._failures) + sum(result.error == _NOT_TRIED for result in self.results)
            problem = f"{failed} of {len(self.results)} files were not {participle}"
            if failed == len(self.results):
                raise self._failures[0](problem, advice)
            unfinished = [Unread(problem, advice), *unfinished]
        return report_unfinished(unfinished)

    def _note_failure(self, name: str, error: errors.OperatorError, message: str) -> None:
        print_message(message, error.next_step)
        self.results.append(FileResult(name, error=error.problem))
        self._failures.append(type(error))


def _run_action(action: Action, file: InputFile) -> tuple[str, FileResult]:
    try:
        return action(file)
    except errors.FormatError as error:
        raise errors.OperatorError(
            str(error), "nothing was written; if the file is damaged, get an intact copy"
        ) from None
    except OSError as error:
        raise errors.OperatorError(
            f"{error.strerror}: {error.filename or file.name}", "check the path and its permissions"
        ) from None
