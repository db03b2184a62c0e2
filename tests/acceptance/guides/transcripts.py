"""Reads the console transcripts of the manual, and runs them."""

import os
import re
import shlex
import subprocess
from contextlib import AbstractContextManager
from pathlib import Path

from tests.acceptance.service import DEFAULT_QUOTAS, REPOSITORY, Service, running_keystead
from tests.forking.programs import get_keystead_directory, start_aws_cli

BLOCK = re.compile(r"^```console\n(.*?)^```", re.MULTILINE | re.DOTALL)
PROMPT = "$ "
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


def read_transcript_steps(document: str) -> list[tuple[str, list[str]]]:
    """Return the commands in a document's transcripts, each with the output that the document shows.

    Commands of make are left out: they install and start what the tests have installed and started already.
    """
    found: list[tuple[str, list[str]]] = []
    for block in BLOCK.findall((REPOSITORY / document).read_text()):
        for line in block.splitlines():
            if line.startswith(PROMPT):
                found.append((line.removeprefix(PROMPT), []))
            else:
                found[-1][1].append(line)
    return [(command, printed) for command, printed in found if not command.startswith("make ")]


def run_transcript(transcript: list[tuple[str, list[str]]], folder: Path) -> list[list[str]]:
    """Type the commands into one shell, and return the output of each.

    Fails if a command fails, or prints something else than the document shows.
    """
    printed = run_in_one_shell([command for command, _ in transcript], folder)
    for (command, shown), found in zip(transcript, printed, strict=True):
        assert not shown or found == shown, command
    return printed


def run_in_one_shell(commands: list[str], folder: Path) -> list[list[str]]:
    """Return the output of each command, typed one after another into one shell; fails if a command fails."""
    directories = (folder / "bin", start_aws_cli(), get_keystead_directory(), REPOSITORY / ".venv" / "bin")
    path = ":".join([*map(str, directories), os.environ["PATH"]])
    environment = {"PATH": path, "HOME": str(folder), "AWS_PAGER": "", "LC_ALL": "C.UTF-8"}
    environment["AWS_EC2_METADATA_DISABLED"] = "true"
    script = f"\necho '{COMMAND_SEPARATOR}'\n".join(commands)
    ended = subprocess.run(
        ["bash", "-eu", "-c", script], capture_output=True, text=True, check=False, cwd=folder, env=environment
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    printed = [part.strip().splitlines() for part in ended.stdout.split(f"{COMMAND_SEPARATOR}\n")]
    assert len(printed) == len(commands)
    return printed
