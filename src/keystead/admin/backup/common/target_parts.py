"""Recognizes a part of a backup that an operator has named, and finds the whole or the command that restores it."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.survey import Survey, find_surrounding_target, is_single_file
from keystead.backup.full.archive import Manifest, find_unencrypted_files, read_manifest_of_file
from keystead.backup.state.full_files import CIPHERTEXT_SUFFIX, NAME_PATTERN, STREAM_ID_PATTERN
from keystead.backup.target import notices
from keystead.backup.target.targets import parse_segment_number
from keystead.errors import ForbiddenError, OperatorError, PeerUnavailable, UsageError
from keystead.host.advice import format_arguments, format_remote_command, get_arguments
from keystead.primitives import age, presence

_UNENCRYPTED_SUFFIX: Final = ".backup"
_OPTIONS_WITH_DIRECTORIES: Final = ("--data", "--against", "--changes-from")
_SOURCE_OPTIONS: Final = ("--from", "--changes-from", "--backup")
"""The value of ``--backup`` is a path inside the source, and so does not fit another one."""
_OPTIONS_OF_ENCRYPTED_BACKUPS: Final = ("--from", "--recovery-key", "--backup")


def find_whole_target(source: ReplayOptions) -> ReplayOptions:
    """Return the target of which the source is the only stream's directory, or else the source itself.

    Raises UsageError if that target has other streams, which may be of a later host or of further regions.
    """
    with suppress(OSError, PeerUnavailable):  # the source is then restored by itself, or its error is reported
        parent, name = _split_place(source.target)
        if not STREAM_ID_PATTERN.fullmatch(name) or not _is_stream(source.open_directory("").list_children()):
            return source
        whole = source._replace(target=parent)
        if set(filter(STREAM_ID_PATTERN.fullmatch, whole.open_directory("").list_children())) == {name}:
            return whole
        choice = f". To choose this directory on purpose, add --backup {name}" * _is_restore()
        raise UsageError(
            f"{source.target} is only one directory of the target {parent}, whose others may have later keys",
            f"to use all of them, run: {_repeat_with_source(parent)}{choice}",
        )
    return source


def _split_place(place: str) -> tuple[str, str]:
    if "://" in place:
        parent, _, name = place.rstrip("/").rpartition("/")
        return (parent, name) if "://" in parent else (place, "")
    path = Path(place)
    if not STREAM_ID_PATTERN.fullmatch(path.name):
        path = path.resolve()
    return str(path.parent), path.name


def _is_stream(names: Iterable[str]) -> bool:
    """Go by the files, because a target may be named like a stream too, as after a machine ID."""
    names = list(names)
    has_files = any(NAME_PATTERN.fullmatch(name) or parse_segment_number(name) for name in names)
    return has_files and not any(map(STREAM_ID_PATTERN.fullmatch, names))


def explain_other_part(source: ReplayOptions, found: Survey) -> OperatorError | None:
    """Return the error for a source without a usable backup, if it is a part of one that another command restores."""
    parent, name = _split_place(source.target)
    is_file_in_bucket = source.s3 is not None and name.endswith(CIPHERTEXT_SUFFIX)
    if is_file_in_bucket or parse_segment_number(name) or notices.NAME_PATTERN.fullmatch(name):
        grandparent, stream_id = _split_place(parent)
        target = grandparent if STREAM_ID_PATTERN.fullmatch(stream_id) else parent
        return UsageError(
            f"{source.target} is only one file of the target {target}", f"run: {_repeat_with_source(target)}"
        )
    if source.s3 is not None and name.endswith(_UNENCRYPTED_SUFFIX):
        return UsageError(
            f"{source.target} is named like an unencrypted backup of an earlier version",
            f"download it, and run: {format_remote_command('restore', name)}",
        )
    if found.rejected and not is_single_file(source):
        return None  # another recovery key may open backups that are later than any unencrypted file
    if files := list(_find_unencrypted_files(source)):
        return _explain_unencrypted_file(files[-1])
    if not found.closed and (targets := _find_inner_targets(source)):
        return UsageError(
            f"{source.target} is not a target, but has backups in {', '.join(targets)}",
            f"run: {'; or: '.join(map(_repeat_with_source, targets))}",
        )
    return None


def _find_inner_targets(source: ReplayOptions) -> list[str]:
    """Return the directories with encrypted backups in a local source, such as the mount point of a target."""
    if source.s3 is not None or source.open_remote is not None:
        return []
    children = [Path(source.target, name) for name in sorted(_list_names(Path(source.target)))]
    return [str(child) for child in children if _has_encrypted_backups(child)]


def suggest_unencrypted_file(source: ReplayOptions, found: Survey) -> str:
    """Return a sentence to append to the advice for a source in which nothing opens; empty if there is no such way."""
    if found.streams or not _is_restore():
        return ""
    if files := list(_find_unencrypted_files(source)):
        return f". If you have neither, an unencrypted file may be earlier; run: {_format_restore_of_file(files[-1])}"
    if found.closed and not found.rejected:
        command = format_remote_command("restore", "FILE", "--changes-from", source.target)
        return f". To apply its changes to an unencrypted file of an earlier version: {command}"
    return ""


def suggest_all_regions(source: ReplayOptions) -> str:
    """Return the beginning of the advice for a single file of an additional region; empty for any other source."""
    if not is_single_file(source):
        return ""
    return f"a file has one region; for all, run: {_repeat_with_source(str(find_surrounding_target(source)))}. Or "


def refuse_unencrypted_source(source: str) -> None:
    """Raise UsageError if a source has only unencrypted files, so that nobody looks for a recovery key."""
    if files := list(_find_unencrypted_files(ReplayOptions(source))):
        names = [] if presence.is_file(Path(source)) else [entry.name for entry in Path(source).iterdir()]
        if not any(name.endswith(CIPHERTEXT_SUFFIX) or STREAM_ID_PATTERN.fullmatch(name) for name in names):
            raise _explain_unencrypted_file(files[-1])


def _find_unencrypted_files(source: ReplayOptions) -> dict[Path, Manifest]:
    path = Path(source.target)
    with suppress(OSError):
        if is_single_file(source):
            return {path: manifest} if (manifest := read_manifest_of_file(path)) else {}
        if source.s3 is None and source.open_remote is None:
            return find_unencrypted_files(path)
    return {}


def _explain_unencrypted_file(file: Path) -> UsageError:
    problem = f"{file} is an unencrypted backup of an earlier version, which needs no recovery key"
    if not _is_restore():
        return UsageError(problem, f"to test it, run: {format_remote_command('restore', file, '--dry-run')}")
    return UsageError(problem, f"run: {_format_restore_of_file(file)}")


def _format_restore_of_file(file: Path) -> str:
    words = _omit_argument(_omit_options(_OPTIONS_OF_ENCRYPTED_BACKUPS), file.parent)
    return format_arguments([*words, str(file), *["--changes-from", str(file.parent)] * _has_changes(file.parent)])


def _has_changes(directory: Path) -> bool:
    return any(map(parse_segment_number, _list_names_of_streams(directory)))


def _has_encrypted_backups(directory: Path) -> bool:
    return any(
        name.endswith(CIPHERTEXT_SUFFIX) for name in (*_list_names(directory), *_list_names_of_streams(directory))
    )


def _list_names_of_streams(directory: Path) -> Iterator[str]:
    for stream_id in filter(STREAM_ID_PATTERN.fullmatch, _list_names(directory)):
        yield from _list_names(directory / stream_id)


def _list_names(directory: Path) -> list[str]:
    with suppress(OSError):  # these names only improve the advice
        return [entry.name for entry in directory.iterdir()]
    return []


def name_parts_beside(file: Path, *, uses_changes: bool) -> Iterator[str]:
    """Yield the commands for what lies beside an unencrypted file that is being restored, and may be later."""
    directory = file.parent
    if _has_encrypted_backups(directory):
        command = _format_restore_from(file, directory, has_key=False)
        yield f"{directory} also has encrypted backups, which may be later; to use those, run: {command}"
    elif not uses_changes and _has_changes(directory):
        command = format_arguments([*get_arguments(), "--changes-from", str(directory)])
        yield f"{directory} also has a continuous backup; to apply its changes, run: {command}"


def refuse_part_of_target(argument: Path, recovery_key: Path | None) -> None:
    """Raise OperatorError if the argument of ``keystead restore`` is a directory, or a file that needs ``--from``."""
    source = str(argument)
    step = f"run: {_format_restore_from(argument, argument, has_key=recovery_key is not None)}"
    if presence.is_dir(argument):
        refuse_unencrypted_source(source)
        raise UsageError(f"{argument} is a directory, not a backup file", step)
    if parse_segment_number(argument.name):
        raise ForbiddenError(f"{argument} is only one file of a target", step)
    with suppress(OSError):  # the restore reports that
        if presence.is_file(argument):
            with argument.open("rb") as file:
                if file.read(len(age.VERSION_LINE)) == age.VERSION_LINE:
                    raise (UsageError if recovery_key else ForbiddenError)(f"{argument} is encrypted", step)


def _format_restore_from(argument: Path, source: Path, *, has_key: bool) -> str:
    """Return the running command line with ``--from`` in place of its argument."""
    words = _omit_argument(_omit_options(["--changes-from"]), argument)
    return format_arguments([*words, "--from", str(source), *["--recovery-key", "FILE"] * (not has_key)])


def name_unused_parts(source: ReplayOptions, surroundings: Survey, domain: str, end: int) -> Iterator[str]:
    """Yield the command for what lies beside the restored files of a domain, and goes beyond their ``end``."""
    streams = [one for one in surroundings.streams if domain in {one.newest.domain, *one.newest.regions.values()}]
    if any(stream.end_time > end or stream.newest.domain != domain for stream in streams):
        target = str(find_surrounding_target(source))
        yield f"this file is only a part of {target}; to use all of that, run: {_repeat_with_source(target)}"
    files = _find_unencrypted_files(source).items()
    later = [file for file, manifest in files if manifest.domain == domain and manifest.taken > end]
    for file in later[-1:]:
        yield f"warning: a later file is not used: {_explain_unencrypted_file(file)}"


def _is_restore() -> bool:
    return get_arguments()[:1] == ("restore",)


def _repeat_with_source(target: str) -> str:
    """Return the running command line with another source."""
    is_replay = any(word.partition("=")[0] == "--changes-from" for word in get_arguments())
    return format_arguments([*_omit_options(_SOURCE_OPTIONS), "--changes-from" if is_replay else "--from", target])


def _omit_argument(words: list[str], argument: Path) -> list[str]:
    """Return a command line without this positional argument. The same word may also be the value of an option."""
    places = [index for index, word in enumerate(words) if index and Path(word) == argument]
    omitted = [index for index in places if words[index - 1] not in _OPTIONS_WITH_DIRECTORIES][:1]
    return [word for index, word in enumerate(words) if index not in omitted]


def _omit_options(options: Iterable[str]) -> list[str]:
    """Return the running command line without these options and their values."""
    kept = []
    words = iter(get_arguments())
    for word in words:
        name, sign, _ = word.partition("=")
        if name not in options:
            kept.append(word)
        elif not sign:
            next(words, None)
    return kept
