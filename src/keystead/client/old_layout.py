"""Recognizes a job whose outputs are where version 0.12 put them, so that it neither copies nor moves them unnoticed.

Ends with 0.14.

There, the only directory of a command meant its content, and among several paths, even ``DIR/.`` kept its name.
"""

# ruff: noqa: PTH100, PTH112, PTH113, PTH118, PTH120 - Path would drop the dot of DIR/.

import os
from collections.abc import Mapping, Sequence
from typing import Final

from keystead import errors
from keystead.client.file_headers import begins_like_message
from keystead.client.input_files import InputFile, get_own_name
from keystead.client.output_layout import Layout
from keystead.host.advice import format_arguments, get_arguments
from keystead.primitives.presence import LOST_AND_FOUND_DIRECTORY

_OPTIONS_WITHOUT_VALUES: Final = ("--force", "--json", "--")


def refuse_old_layout(layout: Layout, paths: Sequence[str], files: Sequence[InputFile]) -> None:
    """Raise UsageError if the outputs of a directory are only where version 0.12 put them."""
    spellings = {path: spelling for path in paths if (spelling := _spell_old_layout(path, is_alone=len(paths) == 1))}
    moves: dict[str, dict[str, str]] = {path: {} for path in spellings}
    for file in files:
        if file.named_path in spellings and not file.is_named:
            old_tree = layout.locate_tree(spellings[file.named_path])
            old_place = os.path.join(old_tree, layout.rename(file.relative_name))
            moves[file.named_path][old_place] = layout.locate_output(file)
    found = {path: old for path in spellings if (old := _find_old_output(moves[path]))}
    if not found and layout.is_encrypted and len(paths) == 1 and any(moves.values()):
        found = {path: old for path in spellings if (old := _find_output_of_removed_input(layout, path))}
    if found:
        path, example = next(iter(found.items()))
        tree = layout.locate_tree(path)
        alone = f"{spellings[path] if get_own_name(path) else path} with --output-dir {tree}"
        raise errors.UsageError(
            f"nothing was done, because {example} is where version 0.12 put the outputs of {path}, "
            f"which would now go to {tree}",
            f"to go on with the outputs that are there, run: {_format_job({path: spellings[path] for path in found})}",
            details=(
                "a directory now always keeps its name, and DIRECTORY/. means its content",
                f"if that file belongs to another input, move it away, or name only {alone}",
            ),
        )


def _spell_old_layout(path: str, *, is_alone: bool) -> str:
    """Return how to name a directory for the places that it had in 0.12; empty if they are the same."""
    if is_alone:
        return os.path.join(path, os.curdir) if get_own_name(path) else ""
    if get_own_name(path):
        return ""
    named = os.path.normpath(path) if get_own_name(os.path.normpath(path)) else os.path.abspath(path)
    return named if get_own_name(named) else ""


def _find_old_output(moves: Mapping[str, str]) -> str | None:
    """Return an output in the old layout, unless there is one in the new layout. A place in both shows nothing."""
    new_places = set(moves.values())
    old = next((place for place in moves if place not in new_places and os.path.isfile(place)), None)
    return None if old is None or any(map(os.path.isfile, new_places - moves.keys())) else old


def _find_output_of_removed_input(layout: Layout, path: str) -> str | None:
    """Return an encrypted file if the output directory mirrors a directory that has new files for each run.

    A subdirectory that the input lacks, or the output of a file beside the input, shows that other jobs write there.
    """
    if os.path.lexists(layout.locate_tree(path)):
        return None
    parent = os.path.dirname(os.path.abspath(path))
    # The job itself reports an output directory that it cannot use.
    for directory, subdirectories, names in os.walk(layout.directory, onerror=lambda _: None):
        if directory == layout.directory:
            own = [name for name in subdirectories if name != LOST_AND_FOUND_DIRECTORY and not name.startswith(".")]
            if not all(os.path.isdir(os.path.join(path, name)) for name in own):
                return None
            subdirectories[:] = own
        for name in sorted(names):
            output = os.path.join(directory, name)
            neighbours = [os.path.join(parent, source) for source in layout.list_input_names(name)]
            if neighbours and not any(map(os.path.lexists, neighbours)) and begins_like_message(output):
                return output
    return None


def _format_job(spellings: Mapping[str, str]) -> str:
    """Return the running command line with other spellings of some inputs."""
    words = list(get_arguments())
    for index, word in enumerate(words[1:], 1):
        is_value = words[index - 1].startswith("-") and "=" not in words[index - 1]
        if word in spellings and (not is_value or words[index - 1] in _OPTIONS_WITHOUT_VALUES):
            words[index] = spellings[word]
    return format_arguments(words)
