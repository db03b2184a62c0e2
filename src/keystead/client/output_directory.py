"""Writes the outputs of a command with ``--output-dir``, so that none replaces an input or another output."""

import os
import unicodedata
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final, Literal

from keystead import errors
from keystead.client import streams
from keystead.client.input_files import InputFile
from keystead.client.many_files import OVERWRITE_ADVICE, Batch
from keystead.client.output_layout import Layout
from keystead.host.output_file import create_output_directory, create_output_file

_RENAME_ADVICE: Final = "rename one of the two, or give each its own --output-dir"


class OutputDirectory:
    """The outputs of one batch."""

    def __init__(self, batch: Batch, layout: Layout) -> None:
        """Name each output, and take those out of the batch; raises UsageError if two arguments would share one."""
        self._directory = layout.directory
        self.names = {file: layout.locate_output(file) for file in batch.files}
        self._resolve_directory = cache(os.path.realpath)
        self._input_identities = {_identify(file.name) for file in batch.files}
        self._output_identities: set[tuple[int, int] | None] = set()
        """Of the outputs that are done, which the file system may know under further names."""
        self._rivals: dict[InputFile, InputFile] = {}
        """Files of one directory that would have the same output."""
        self._listings: dict[str, set[str]] = {}
        self._done_spellings: defaultdict[str, list[str]] = defaultdict(list)
        inputs = {file: self._locate(file.name) for file in batch.files}
        outputs = {file: self._locate(name) for file, name in self.names.items()}
        writers = {output: file for file, output in reversed(outputs.items())}
        batch.skip(lambda file: inputs[writers.get(inputs[file], file)] != inputs[file], "outputs")
        writers = {outputs[file]: file for file in reversed(batch.files)}
        batch.skip(lambda file: file != writers[outputs[file]] and inputs[file] == inputs[writers[outputs[file]]])
        for file in batch.files:
            if (first := writers[outputs[file]]) != file:
                self._note_rivals(first, file)
        spellings = defaultdict(list)
        for path in {*inputs.values(), *outputs.values()}:
            spellings[_fold(path)].append(path)
        similar = {path: folded for folded, paths in spellings.items() if len(paths) > 1 for path in paths}
        self._folded_names = {file: similar[output] for file, output in outputs.items() if output in similar}
        """Only for outputs whose names some file systems do not tell from those of other outputs or inputs."""

    def _note_rivals(self, first: InputFile, second: InputFile) -> None:
        if first.named_path != second.named_path:
            output = self.names[first]
            raise errors.UsageError(
                f"nothing was done, because both {first.name} and {second.name} would be written to {output}",
                "name a directory that contains both, or give each its own --output-dir",
            )
        self._rivals |= {first: second, second: first}

    def _locate(self, name: str) -> str:
        """Return one spelling of a path, however the path to its directory is spelt."""
        directory, last = os.path.split(name)
        return os.path.join(self._resolve_directory(directory), last)  # noqa: PTH118 - faster

    def find_existing(self, file: InputFile) -> InputFile | None:
        """Return the output if it exists; raises ForbiddenError if it belongs to another file too."""
        output = self.names[file]
        if rival := self._rivals.get(file):
            raise errors.ForbiddenError(f"{rival.name} would also be written to {output}", _RENAME_ADVICE)
        if not os.path.lexists(output):
            return None
        identity = _identify(output)
        if (identity and identity in self._output_identities) or not self._has_own_name(file):
            raise errors.ForbiddenError(
                f"its output {output} is also another file of this command, "
                "as on a file system that ignores upper and lower case",
                _RENAME_ADVICE,
            )
        if self._locate(output) == self._locate(file.name):
            raise _build_input_error(output)
        return InputFile(output, self._directory)

    def _has_own_name(self, file: InputFile) -> bool:
        """Return whether the directory lists an output and the similar ones that are done, each exactly as it is spelt.

        File numbers cannot tell, because exFAT through FUSE and some shares give each spelling its own.
        """
        folded = self._folded_names.get(file)
        return folded is None or all(map(self._is_listed, [self.names[file], *self._done_spellings[folded]]))

    def _is_listed(self, output: str, unicode_forms: Sequence[Literal["NFC", "NFD"]] = ()) -> bool:
        directory = self._directory
        for name in InputFile(output, self._directory).relative_name.split(os.sep):  # noqa: PTH206
            spellings = {name, *(unicodedata.normalize(form, name) for form in unicode_forms)}
            if self._listings.setdefault(directory, set()).isdisjoint(spellings):
                self._listings[directory] = set(os.listdir(directory))  # noqa: PTH208 - only the names
                if self._listings[directory].isdisjoint(spellings):
                    return False
            directory = os.path.join(directory, name)  # noqa: PTH118
        return True

    def keep(self, file: InputFile) -> str:
        """Note that a file has its output, and return the name of that."""
        output = self.names[file]
        with suppress(OSError):
            status = os.stat(output)  # noqa: PTH116 - twice as fast
            if status.st_nlink <= 1:  # a hard link is a name of its own, which can be replaced alone
                self._output_identities.add(_get_identity(status))
        if file in self._folded_names:
            self._done_spellings[self._folded_names[file]].append(output)
        return output

    def write(self, file: InputFile, source: streams.CountingSource, chunks: Iterator[bytes], *, replaces: bool) -> str:
        """Write the output, and return its name; raises OperatorError."""
        output = self.names[file]
        InputFile(output, self._directory).resolve()
        if replaces and (identity := _identify(output)) and identity in self._input_identities:
            raise _build_input_error(output)
        if replaces and not self._is_listed(output, ("NFC", "NFD")):  # macOS may store either form
            raise errors.ForbiddenError(
                f"{output} exists under another spelling, so it may be the output of another file",
                "if it is not, remove it; otherwise choose another --output-dir",
            )
        path = Path(output)
        create_output_directory(path.parent)
        with create_output_file(path, overwrite=replaces, advice=OVERWRITE_ADVICE) as target:
            streams.write_with_progress(chunks, source, target.write)
        return self.keep(file)


def _build_input_error(output: str) -> errors.ForbiddenError:
    return errors.ForbiddenError(
        f"its output would replace {output}, which this command reads", "choose another --output-dir"
    )


def _fold(path: str) -> str:
    """Return the same text for all spellings that FAT, NTFS or APFS can take for one name."""
    folded = unicodedata.normalize("NFD", path).upper().casefold()
    return os.sep.join(name.rstrip(". ") for name in folded.split(os.sep))  # noqa: PTH118, PTH206


def _identify(name: str) -> tuple[int, int] | None:
    with suppress(OSError):
        return _get_identity(os.stat(name))  # noqa: PTH116 - twice as fast
    return None


def _get_identity(status: os.stat_result) -> tuple[int, int] | None:
    return (status.st_dev, status.st_ino) if status.st_ino else None  # some shares have no file numbers
