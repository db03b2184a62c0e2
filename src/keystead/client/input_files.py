"""Finds the files that the arguments of a command stand for, and opens them without leaving their directories."""

import glob
import os
import re
import shlex
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

from keystead import errors
from keystead.client import streams

_SEPARATORS: Final = f"/{os.sep}"


class InputFile(NamedTuple):
    """A file that the user has named, or that is below a named directory."""

    name: str
    named_path: str
    """The file itself, or that directory."""

    @property
    def is_named(self) -> bool:
        """Whether the user has named the file itself."""
        return self.name == self.named_path

    @property
    def relative_name(self) -> str:
        """The path below the named directory."""
        return self.name.removeprefix(self.named_path).lstrip(_SEPARATORS)

    def resolve(self) -> str:
        """Return the path without links; raises NotFoundError if one leads out of the named directory."""
        resolved = os.path.realpath(self.name)
        if not (self.is_named or _is_resolved_below(self.named_path, resolved)):
            raise _build_link_error(self)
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


def is_directory(path: str) -> bool:
    """Return whether an argument names a directory. Never raises."""
    return path != streams.STANDARD_STREAM_ARGUMENT and os.path.isdir(path)  # noqa: PTH112 - never raises


def is_below(directory: str, path: str) -> bool:
    """Return whether a path is in a directory, after all links are followed."""
    return _is_resolved_below(directory, os.path.realpath(path))


def _is_resolved_below(directory: str, resolved: str) -> bool:
    return f"{resolved}{os.sep}".startswith(os.path.realpath(directory).rstrip(os.sep) + os.sep)


def get_own_name(path: str) -> str:
    """Return the last part of an argument; empty if it means the content of a directory, as ``DIR/.`` does for cp."""
    name = os.path.basename(path.rstrip(_SEPARATORS))  # noqa: PTH119 - Path would drop the dot
    return "" if name in {os.curdir, os.pardir} else name


def _build_link_error(link: InputFile) -> errors.NotFoundError:
    return errors.NotFoundError(
        f"the link {link.name} was not followed, because it leads out of {link.named_path}",
        "remove it, or name its target",
    )


class Exclusions:
    """The patterns of ``--exclude``. Each matches the end of a path, or with a leading slash, a whole one."""

    def __init__(self, patterns: Sequence[str]) -> None:
        self._expressions = [re.compile(_translate_pattern(pattern)) for pattern in patterns]

    def matches(self, file: InputFile) -> bool:
        """Return whether a pattern matches the path as it is typed, or as seen from the named directory."""
        if not (self._expressions and get_own_name(file.name)):
            return False
        paths = (_normalize(file.name), f"/{_normalize(file.relative_name or get_own_name(file.name))}")
        return any(expression.match(path) for expression in self._expressions for path in paths)


def _normalize(path: str) -> str:
    return os.path.normcase(os.path.normpath(path)).replace(os.sep, "/")


def _translate_pattern(pattern: str) -> str:
    pattern = _normalize(pattern)
    expression = glob.translate(pattern, recursive=True, include_hidden=True, seps="/")
    return expression if pattern.startswith("/") else f"(?s:.*/)?{expression}"


def format_exclusion(file: InputFile) -> str:
    """Return the option that leaves out one file or directory, quoted for a shell."""
    start = "/" if _normalize(file.named_path) == os.curdir else ""  # a bare name would match in every subdirectory
    # A terminal shows the other characters as escapes, which a shell would take literally.
    pattern = start + "".join(char if char.isprintable() else "?" for char in glob.escape(_normalize(file.name)))
    return f"--exclude {shlex.quote(pattern)}"


class PathSearch:
    """Sorts all that some arguments stand for into files to work on, and what is left out."""

    def __init__(self, paths: Sequence[str], exclusions: Exclusions, output_directory: str = "") -> None:
        """Search the directories among the paths. A link to ``output_directory`` hides no input."""
        self._exclusions = exclusions
        self._output_directory = output_directory and os.path.realpath(output_directory)
        self.files: list[InputFile] = []
        """Includes the links to files, of which ``InputFile`` refuses those that lead out of the directory."""
        self.excluded: list[InputFile] = []
        self.linked_directories: list[InputFile] = []
        """These are not followed, because their files are found anyway."""
        self.failures: list[tuple[InputFile, errors.OperatorError]] = []
        """What should have been covered, but cannot be read."""
        for path in paths:
            named = InputFile(path, path)
            if exclusions.matches(named):
                self.excluded.append(named)
            elif is_directory(path):
                self._search_tree(named)
            else:
                self.files.append(named)

    def _search_tree(self, top: InputFile) -> None:
        remaining = [top]
        while remaining:
            directory = remaining.pop()
            try:
                with os.scandir(directory.name) as listing:
                    entries = sorted(listing, key=lambda entry: entry.name)
            except OSError as error:
                self._note_unreadable(directory, error)
                continue
            subdirectories: list[InputFile] = []
            for entry in entries:
                file = InputFile(entry.path, top.name)
                try:
                    self._sort_entry(entry, file, subdirectories)
                except OSError as error:
                    self._note_unreadable(file, error)
            remaining += reversed(subdirectories)

    def _sort_entry(self, dir_entry: os.DirEntry[str], file: InputFile, subdirectories: list[InputFile]) -> None:
        if self._exclusions.matches(file):
            self.excluded.append(file)
        elif dir_entry.is_file():
            self.files.append(file)
        elif not stat.S_ISDIR(dir_entry.stat().st_mode):
            self._note_failure(file, f"{file.name} is a pipe, a socket or a device", "remove it")
        elif not (dir_entry.is_symlink() or dir_entry.is_junction()):
            subdirectories.append(file)
        elif is_below(file.named_path, file.name) or os.path.realpath(file.name) == self._output_directory:
            self.linked_directories.append(file)
        else:
            self._note_failure(file, _build_link_error(file).problem, "name its target")

    def _note_unreadable(self, file: InputFile, error: OSError) -> None:
        if isinstance(error, FileNotFoundError) and os.path.islink(file.name):  # noqa: PTH114 - never raises
            self._note_failure(file, f"the target of the link {file.name} does not exist", "remove the link")
        else:
            self._note_failure(file, f"cannot read {file.name}: {error.strerror}", "make it readable")

    def _note_failure(self, file: InputFile, problem: str, remedy: str) -> None:
        self.failures.append((file, errors.NotFoundError(problem, f"{remedy}, or add {format_exclusion(file)}")))
