"""For commands that take several files and directories: works through the files, and accounts for each."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead import errors
from keystead.client.input_files import Exclusions, InputFile, PathSearch, is_directory
from keystead.client.windows import expand_wildcards
from keystead.host.output_file import advise_on_write_error
from keystead.host.terminal import print_message, reopen_closed_standard_streams
from keystead.output.coverage import Unread, add_failure, add_unfinished
from keystead.output.result import Remark, Result

OVERWRITE_ADVICE: Final = "remove that file, or add --force to replace the outputs that do not match"
REPEAT_ADVICE: Final = "correct the errors or leave those files out with --exclude, and repeat the command"
SIGNATURE_SUFFIX: Final = ".sig"
_MAX_NAMED_FILES: Final = 3
_NOT_TRIED: Final = "not tried"


class FileResult(msgspec.Struct, frozen=True):
    """One entry of the output of ``--json``."""

    file: str
    keys: Sequence[str] = ()
    output: str = ""
    error: str = ""
    changed: bool = False


Action = Callable[[InputFile], tuple[str, FileResult]]
"""Does the work for one file, and returns the outcome in words and the result; raises OperatorError."""


def find_single_file(paths: Sequence[str]) -> str | None:
    """Return the argument if it is the only one, and stands for one file or for standard input."""
    names = expand_wildcards(paths)
    return names[0] if len(names) == 1 and not is_directory(names[0]) else None


def describe_skipped(files: Sequence[str], reason: str) -> list[Remark]:
    """Name the first of the files that are none of a command's business."""
    more = f" and {len(files) - _MAX_NAMED_FILES} more" if len(files) > _MAX_NAMED_FILES else ""
    return [Remark(f"skipped as {reason}: {', '.join(files[:_MAX_NAMED_FILES])}{more}")] if files else []


def _print_skipped(files: Iterable[InputFile], reason: str) -> None:
    for remark in describe_skipped([file.name for file in files], reason):
        print_message(remark.text)


def search_paths(paths: Sequence[str], exclusions: Exclusions, output_directory: str = "") -> PathSearch:
    """Search the directories among the paths, and say what is skipped without being missed."""
    search = PathSearch(paths, exclusions, output_directory)
    _print_skipped(search.excluded, "excluded")
    _print_skipped(search.linked_directories, "links to directories")
    return search


class Batch:
    """The files of one command, and what has become of each."""

    def __init__(self, paths: Sequence[str], exclude: Sequence[str], output_directory: str = "") -> None:
        """Search the directories among the paths."""
        reopen_closed_standard_streams()
        self.results: list[FileResult] = []
        self._failures: list[type[errors.OperatorError]] = []
        """Only their kinds, because a traceback would keep the data of its file in memory."""
        self.paths = expand_wildcards(paths)
        self.exclusions = Exclusions(exclude)
        search = search_paths(self.paths, self.exclusions, output_directory)
        self.files, self.excluded = search.files, search.excluded
        self._accounted_for = {file.named_path for file in self.excluded}
        for file, error in search.failures:
            self._note_failure(file, error, error.problem)

    def skip(self, is_unwanted: Callable[[InputFile], bool], reason: str = "") -> list[InputFile]:
        """Take out and return some files that the command need not cover, and with a reason, say so."""
        unwanted = dict.fromkeys(filter(is_unwanted, self.files))
        self.files = [file for file in self.files if file not in unwanted]
        if reason:
            _print_skipped(unwanted, reason)
        return list(unwanted)

    def leave_out(self, file: InputFile, error: errors.OperatorError) -> None:
        """Count a skipped file as one that the command should have covered."""
        self._note_failure(file, error, error.problem)

    def require_files(self, kind: str) -> None:
        """Count each directory without any of the files as a failure: it may be a share that is not mounted."""
        accounted_for = {file.named_path for file in self.files} | self._accounted_for
        for path in self.paths:
            if path not in accounted_for and is_directory(path):
                error = errors.NotFoundError(f"there is no {kind} in {path}", "check the path")
                self.leave_out(InputFile(path, path), error)

    def run(self, action: Action) -> None:
        """Work through the files, even if some fail, and print a line for each."""
        for number, file in enumerate(self.files, 1):
            position = f"[{number}/{len(self.files)}] {file.name}"
            try:
                outcome, result = _run_action(action, file)
            except errors.OperatorError as error:
                self._note_failure(file, error, f"{position} failed: {error.problem}")
                if is_fatal(error):
                    self.results += [FileResult(skipped.name, error=_NOT_TRIED) for skipped in self.files[number:]]
                    return
            else:
                print_message(f"{position} {outcome} with {', '.join(result.keys)}")
                self.results.append(result)

    def conclude(
        self,
        participle: str,
        advice: str,
        unfinished: Sequence[Unread] = (),
        *,
        remarks: Sequence[Remark] = (),
        is_check: bool = False,
    ) -> Result:
        """The status is WAITING if something is left to do, and that of the first error if no file has succeeded.

        It is a success if all files are excluded, except for a check, which would vouch for nothing.
        """
        total, changed = len(self.results), sum(result.changed for result in self.results)
        failed = len(self._failures) + sum(result.error == _NOT_TRIED for result in self.results)
        result = Result(report=self.results, changed=None if is_check else changed > 0, remarks=remarks)
        if not total:
            problem = f"no file was {participle}, because all were skipped"
            if is_check or not self.excluded:
                return add_failure(result, errors.NotFoundError(problem, "check the paths"))
            return replace(result, headlines=[Remark(problem)])
        problem = f"{failed} of {total} files were not {participle}"
        if failed == total:
            return add_failure(result, self._failures[0](problem, advice))
        if total > 1:  # the line of a single file says it all
            kept = 0 if is_check else total - failed - changed
            summary = f"{participle} {total - failed - kept} of {total} files"
            result = replace(result, headlines=[Remark(f"{summary}; {kept} needed no change" if kept else summary)])
        return add_unfinished(result, [Unread(problem, advice), *unfinished] if failed else unfinished)

    def _note_failure(self, file: InputFile, error: errors.OperatorError, message: str) -> None:
        print_message(message, error.next_step)
        self.results.append(FileResult(file.name, error=error.problem))
        self._failures.append(type(error))
        self._accounted_for.add(file.named_path)


def is_fatal(error: Exception) -> bool:
    """Return whether an error is not about one file, so that each further file would fail too."""
    return isinstance(error, errors.UnreachableError | errors.CredentialsError)


def _run_action(action: Action, file: InputFile) -> tuple[str, FileResult]:
    try:
        return action(file)
    except errors.FormatError as error:
        raise errors.OperatorError(
            str(error), "nothing was written; if the file is damaged, get an intact copy"
        ) from None
    except OSError as error:
        name = str(error.filename or file.name)
        raise errors.OperatorError(f"{error.strerror}: {name}", advise_on_write_error(error, name)) from None
