"""Reads the console transcripts of the manual, and runs them."""

import os
import re
import shlex
import subprocess
import sys
from contextlib import AbstractContextManager
from pathlib import Path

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
    | \b[0-9a-f][0-9a-f-]{15,}  # an ID, or the number of a backup
    | \b\d+[ ](s|min|h|d)\b([ ]\d+[ ](s|min|h)\b)?  # a duration
    | (?<=127\.0\.0\.1:)\d+  # a port
    """,
    re.VERBOSE,
)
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

    Fails if a command fails, or prints something else than the document shows. If the document shows a message or
    leaves out lines, the output includes standard error, as on a terminal.
    """
    commands = [f"{{ {command}\n}} 2>&1" if _shows_terminal(shown) else command for command, shown in transcript]
    printed = run_in_one_shell(commands, folder)
    for (command, shown), found in zip(transcript, printed, strict=True):
        relocated = [line.replace(str(folder.resolve()), EXAMPLE_FOLDER) for line in found]
        assert not shown or is_shown(relocated, shown), "\n".join([command, *relocated])
    search_for_secrets(folder, {command: "\n".join(found) for command, found in zip(commands, printed, strict=True)})
    return printed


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
    return any(line.startswith("keystead: ") or line == OMISSION for line in shown)


def is_shown(printed: list[str], shown: list[str]) -> bool:
    """Return whether a transcript has this output, apart from what differs in each run.

    ``...`` stands for any lines if it is alone on its line, and otherwise for any part of that line.
    """
    patterns = []
    for line in shown:
        parts = VARYING_VALUE.sub("VALUE", line).split(OMISSION)
        patterns.append(r"(?:.*\n)*?" if line == OMISSION else ".*".join(map(re.escape, parts)) + r"\n")
    text = "".join(VARYING_VALUE.sub("VALUE", line.rstrip()) + "\n" for line in printed)
    return re.fullmatch("".join(patterns), text) is not None


def run_in_one_shell(commands: list[str], folder: Path) -> list[list[str]]:
    """Return the output of each command, typed one after another into one shell; fails if a command fails."""
    directories = (folder / "bin", start_aws_cli(), get_keystead_directory(), Path(sys.executable).parent)
    path = ":".join([*map(str, directories), os.environ["PATH"]])
    environment = {"PATH": path, "HOME": str(folder), "AWS_PAGER": "", "LC_ALL": "C.UTF-8"}
    environment["AWS_EC2_METADATA_DISABLED"] = "true"
    script = f"\necho '{COMMAND_SEPARATOR}'\n".join(map(answer_questions, commands))
    ended = subprocess.run(
        ["bash", "-eu", "-c", script], capture_output=True, text=True, check=False, cwd=folder, env=environment
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    printed = [part.strip().splitlines() for part in ended.stdout.split(f"{COMMAND_SEPARATOR}\n")]
    assert len(printed) == len(commands)
    return printed
