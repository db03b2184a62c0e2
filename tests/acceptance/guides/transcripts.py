"""Reads the console transcripts of the manual, and runs them."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile

from tests.acceptance.service import DEFAULT_QUOTAS, REPOSITORY, Service, running_keystead
from tests.forking.programs import get_keystead_directory, start_aws_cli
from tests.questions import answer_questions
from tests.secret_search import (
    PRINTS_A_SECRET,
    list_guarded,
    read_installation_secrets,
    read_tree,
    require_no_stray_secrets,
)

BLOCK = re.compile(r"^```console\n(.*?)^```", re.MULTILINE | re.DOTALL)
PROMPT = "$ "
OMISSION = "..."
EXAMPLE_FOLDER = "/srv/trial"
"""The working directory, as transcripts show it."""
VARYING_VALUE = re.compile(
    r"""
    \d{4}-\d\d-\d\d(T[\d:]+\+00:00)?  # a date or time
    | (?<=SHA256:)[A-Za-z0-9+/]{43}  # a fingerprint
    | (?<=\bA(?:KI|SI|ID|RO|NP)A)[A-Z0-9]{16,}  # the ID of an access key, a user, a role or a policy
    | (?<=\bage1)[a-z0-9]{58,}  # the public half of a recovery key
    | \b[0-9a-f][0-9a-f-]{15,}  # an ID, or the number of a backup
    | \b\d+[ ](s|min|h|d)\b([ ]\d+[ ](s|min|h)\b)?  # a duration
    | (?<=127\.0\.0\.1:)\d+  # a port
    """,
    re.VERBOSE,
)
PLACEHOLDER = "\0"
SHORTEST_ID = 16
COMMAND_SEPARATOR = "--- next command ---"
START_COMMAND = re.compile(r"(?:`|^\$ |^ {4})(?:\.venv/bin/)?((?:make|keystead) up\b[^`#\n]*)", re.MULTILINE)


def read_declared_options(document: str) -> tuple[str, ...]:
    """Return the options of ``keystead up`` that result from the first start command on a page."""
    declared = START_COMMAND.search((REPOSITORY / document).read_text())
    assert declared, f"{document} does not say how to start Keystead"
    program, _, *words = shlex.split(declared[1])
    if program == "keystead":
        return tuple(words)
    dry_run = ["make", "--dry-run", "--silent", "--no-print-directory", "--old-file=install", "up", *words]
    recipe = shlex.split(subprocess.check_output(dry_run, cwd=REPOSITORY, text=True))
    return tuple(recipe[recipe.index("up") + 1 :])


def start_as_declared(document: str, folder: Path, **settings) -> AbstractContextManager[Service]:
    """Start Keystead as a page says, with the default quotas. Only the ports differ."""
    options = read_declared_options(document)
    ports = ("--identity-port", "0") if "--identity" in options else ()
    return running_keystead(folder / "keystead-data", *options, *ports, quotas=DEFAULT_QUOTAS, **settings)


def read_transcript_steps(document: str, *, only: str = "", without: str = "") -> list[tuple[str, list[str]]]:
    """Return the commands in a document's transcripts, each with the output that the document shows.

    ``only`` and ``without`` are headings.
    Commands of make are left out: they install and start what the tests have installed and started already.
    """
    found: list[tuple[str, list[str]]] = []
    sections = re.split(r"^#+ (.*)$", (REPOSITORY / document).read_text(), flags=re.MULTILINE)[1:]
    by_heading = zip(sections[::2], sections[1::2], strict=True)
    text = "".join(section for heading, section in by_heading if only in {"", heading} and heading != without)
    assert text, f"{document} has no heading {only!r}"
    for block in BLOCK.findall(text):
        for line in block.splitlines():
            if line.startswith(PROMPT):
                found.append((line.removeprefix(PROMPT), []))
            else:
                found[-1][1].append(line)
    return [(command, printed) for command, printed in found if not command.startswith("make ")]


def run_transcript(transcript: list[tuple[str, list[str]]], folder: Path) -> list[list[str]]:
    """Type the commands into one shell, and return the output of each.

    Fails if a command prints something else than the document shows, or fails although the document shows no error.
    The document may show standard output alone, or with standard error, as on a terminal. Where a command uses an ID
    that an earlier output shows, the ID of this run is typed.
    """
    real_by_shown: dict[str, str] = {}
    printed: list[list[str]] = []
    output_by_command = {}
    with open_shell(folder) as run:
        for command, shown in transcript:
            typed = replace_shown_values(command, real_by_shown)
            if _shows_terminal(shown):
                typed = f"{{ {typed}\n}} 2>&1" + (" || true" if _shows_error(shown) else "")
            output, errors = run(typed)
            printed.append(output)
            output_by_command[command] = "\n".join(output)
            if shown:
                real_by_shown |= _compare(command, shown, output, errors, folder)
    search_for_secrets(folder, output_by_command)
    return printed


def _compare(command: str, shown: list[str], output: list[str], errors: list[str], folder: Path) -> dict[str, str]:
    for lines in (output, errors + output, output + errors):
        relocated = [line.replace(str(folder.resolve()), EXAMPLE_FOLDER) for line in lines]
        if (real_by_shown := match_shown_values(relocated, shown)) is not None:
            return real_by_shown
    raise AssertionError("\n".join([command, *errors, *output]))


def search_for_secrets(folder: Path, output_by_command: dict[str, str]) -> None:
    """Fail if a guide has left a secret in an output, in a log, or anywhere in its folder, which is also the home."""
    files = read_tree(folder)
    known = set()
    for data in (path.parent for path in folder.glob("*/authentication") if (path / "credentials.sealed").exists()):
        known |= read_installation_secrets(data)
    outputs = {command: text for command, text in output_by_command.items() if not PRINTS_A_SECRET.search(command)}
    outputs |= {name: files[name] for name in files if "/logs/" in name}
    require_no_stray_secrets(files, outputs, guarded=list_guarded(files), known=known)


def _shows_terminal(shown: list[str]) -> bool:
    return OMISSION in shown or _shows_error(shown)


def _shows_error(shown: list[str]) -> bool:
    return any(line.startswith("keystead: ") for line in shown)


def is_shown(printed: list[str], shown: list[str]) -> bool:
    """Return whether a transcript has this output, apart from what differs in each run."""
    return match_shown_values(printed, shown) is not None


def match_shown_values(printed: list[str], shown: list[str]) -> dict[str, str] | None:
    """Return the printed value for each varying value that a transcript shows, or None if it shows other output.

    ``...`` stands for any lines if it is alone on its line, and otherwise for any part of that line.
    """
    patterns = []
    for line in shown:
        parts = VARYING_VALUE.sub(PLACEHOLDER, line).split(OMISSION)
        patterns.append(r"(?:.*\n)*?" if line == OMISSION else ".*".join(map(re.escape, parts)) + r"\n")
    text = "".join(VARYING_VALUE.sub(PLACEHOLDER, line.rstrip()) + "\n" for line in printed)
    found = re.fullmatch("".join(patterns).replace(PLACEHOLDER, f"({PLACEHOLDER})"), text)
    if found is None:
        return None
    real = _list_varying_values(printed)
    return {
        value: real[text.count(PLACEHOLDER, 0, found.start(group))]
        for group, value in enumerate(_list_varying_values(shown), 1)
    }


def _list_varying_values(lines: list[str]) -> list[str]:
    return [found[0] for line in lines for found in VARYING_VALUE.finditer(line)]


def replace_shown_values(command: str, real_by_shown: dict[str, str]) -> str:
    """Put the IDs and times of this run into a command. Dates, durations and ports are the reader's own choice."""
    return VARYING_VALUE.sub(
        lambda found: real_by_shown.get(found[0], found[0]) if len(found[0]) >= SHORTEST_ID else found[0], command
    )


def run_in_one_shell(commands: list[str], folder: Path) -> list[list[str]]:
    """Return the output of each command, typed one after another into one shell; fails if a command fails."""
    with open_shell(folder) as run:
        return [run(command)[0] for command in commands]


@contextmanager
def open_shell(folder: Path) -> Iterator[Callable[[str], tuple[list[str], list[str]]]]:
    """Yield a function that types a command, and returns its standard output and error, or fails with it."""
    directories = (folder / "bin", start_aws_cli(), get_keystead_directory(), Path(sys.executable).parent)
    path = ":".join([*map(str, directories), os.environ["PATH"]])
    environment = {"PATH": path, "HOME": str(folder), "AWS_PAGER": "", "LC_ALL": "C.UTF-8"}
    environment["AWS_EC2_METADATA_DISABLED"] = "true"
    reader, writer = os.pipe()  # for the script, so that no command reads it as its input
    with (
        NamedTemporaryFile("a") as error_file,
        Path(error_file.name).open() as errors,
        subprocess.Popen(
            ["bash", "-eu", f"/dev/fd/{reader}"],
            stdout=subprocess.PIPE,
            stderr=error_file,
            pass_fds=[reader],
            text=True,
            cwd=folder,
            env=environment,
        ) as shell,
        os.fdopen(writer, "w") as script,
    ):
        os.close(reader)

        def run(command: str) -> tuple[list[str], list[str]]:
            print(answer_questions(command), f"echo '{COMMAND_SEPARATOR}'", sep="\n", file=script, flush=True)
            output = ""
            while COMMAND_SEPARATOR not in output:
                line = shell.stdout.readline()
                assert line, f"{command}\n{output}{errors.read()}"
                output += line
            return output.partition(COMMAND_SEPARATOR)[0].strip().splitlines(), errors.read().strip().splitlines()

        try:
            yield run
        except BaseException:
            shell.kill()
            raise
