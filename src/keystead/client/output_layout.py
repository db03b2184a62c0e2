"""Says where in the output directory the output of each input belongs, and finds what earlier runs have left there."""

# ruff: noqa: PTH100, PTH113, PTH118, PTH120, PTH122 - Path would drop the dot of DIR/. and of ./-

import os
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from keystead.client.file_headers import ENCRYPTED_SUFFIXES
from keystead.client.input_files import Exclusions, InputFile, get_own_name, is_below, is_directory
from keystead.host.output_file import is_temporary_name


class Layout(NamedTuple):
    """The places in an output directory. Each depends only on its input, and on the argument that stands for that."""

    directory: str
    is_encrypted: bool

    def locate_tree(self, named_directory: str) -> str:
        """Return the directory that gets the outputs of a named one."""
        name = get_own_name(named_directory)
        return os.path.join(self.directory, name) if name else self.directory

    def locate_output(self, file: InputFile) -> str:
        """Return the name of a file's output."""
        if file.is_named:
            return os.path.join(self.directory, self.rename(get_own_name(file.name)))
        return os.path.join(self.locate_tree(file.named_path), self.rename(file.relative_name))

    def rename(self, name: str) -> str:
        """Add or remove the suffix."""
        if self.is_encrypted:
            return name + ENCRYPTED_SUFFIXES[0]
        stem, suffix = os.path.splitext(name)
        return stem if suffix in ENCRYPTED_SUFFIXES else name

    def list_input_names(self, output: str) -> list[str]:
        """Return the names that ``rename`` turns into this one."""
        names = [output.removesuffix(ENCRYPTED_SUFFIXES[0]), *(output + suffix for suffix in ENCRYPTED_SUFFIXES)]
        return [name for name in names if self.rename(name) == output]

    def holds(self, file: InputFile) -> bool:
        """Return whether an input is in the output directory, and that lies among the inputs."""
        if not is_below(self.directory, file.name):
            return False
        parent = os.path.dirname(os.path.abspath(file.named_path))
        is_beside = bool(get_own_name(file.named_path)) and is_below(parent, self.directory)
        return is_beside or is_below(file.named_path, self.directory)


class Leftovers:
    """The files among the outputs of some directories that belong to no input."""

    def __init__(self, layout: Layout, exclusions: Exclusions, used: Collection[str]) -> None:
        """``used`` has the inputs and outputs of the running command."""
        self._layout, self._exclusions = layout, exclusions
        self._used = set(map(os.path.normpath, used))
        self.orphans: dict[str, None] = {}
        """Outputs whose inputs are gone."""
        self.partial: dict[str, None] = {}
        """What a killed command has left."""
        self.unread: list[OSError] = []

    def search(self, directories: Sequence[str]) -> None:
        """Look at the output directory, and at the tree of each named directory in it."""
        next(self._walk(self._layout.directory), None)
        for top in directories:
            self._search_tree(top)

    def _search_tree(self, top: str) -> None:
        tree = self._layout.locate_tree(top)
        # Any file could be a plaintext, and the output directory may be as large as a home directory.
        is_shared = tree == self._layout.directory and not self._layout.is_encrypted
        for directory, subdirectories, names in self._walk(tree):
            below = InputFile(directory, tree).relative_name
            for name in list(subdirectories):
                path, source = os.path.join(directory, name), InputFile(os.path.join(top, below, name), top)
                if self._exclusions.matches(source) or (is_shared and is_below(path, top)):
                    subdirectories.remove(name)
                elif is_shared and self._is_gone(source, path):
                    subdirectories.remove(name)
                    self._note_orphan_directory(path)
            for name in names:
                path = os.path.join(directory, name)
                if os.path.normpath(path) not in self._used:
                    sources = [os.path.join(top, below, source) for source in self._layout.list_input_names(name)]
                    if sources and all(self._is_gone(InputFile(source, top), path) for source in sources):
                        self.orphans[path] = None

    def _note_orphan_directory(self, path: str) -> None:
        prefix = os.path.join(os.path.normpath(path), "")
        if not any(name.startswith(prefix) for name in self._used):  # another argument may fill it
            self.orphans[os.path.join(path, "")] = None

    def _walk(self, top: str) -> Iterator[tuple[str, list[str], list[str]]]:
        for directory, subdirectories, names in os.walk(top, onerror=self._note_error):
            subdirectories.sort()
            self.partial |= {os.path.join(directory, name): None for name in names if is_temporary_name(name)}
            yield directory, subdirectories, sorted(name for name in names if not is_temporary_name(name))

    def _note_error(self, error: OSError) -> None:
        if not isinstance(error, FileNotFoundError | NotADirectoryError):
            self.unread.append(error)

    def _is_gone(self, source: InputFile, output: str) -> bool:
        """Return whether an input is known not to exist. Neither a directory nor the file itself is a file's input."""
        if self._exclusions.matches(source):
            return False
        try:
            os.lstat(source.name)
        except OSError as error:
            return isinstance(error, FileNotFoundError | NotADirectoryError)
        is_output_itself = os.path.realpath(source.name) == os.path.realpath(output)
        return (is_output_itself or is_directory(source.name)) and os.path.isfile(output)
