"""``encrypt`` and ``decrypt`` of a tree of small files, beside the AWS Encryption CLI."""

import json
import os
import secrets
import shutil
from typing import Final

from benchmarks.peers import KEYSTEAD, Job, find_program, open_shell
from benchmarks.report import Figure, Options

_FILES_PER_SECOND: Final = 500
"""For each of ``--seconds``, so that the default is 2,000."""
_OUTPUTS: Final = ("ours.enc", "ours", "theirs.enc", "theirs")
_START_PEER: Final = """
import argparse, sys
from aws_encryption_sdk_cli import cli
del argparse._MutuallyExclusiveGroup.add_mutually_exclusive_group
sys.exit(cli())
"""
"""The peer nests groups of options, which Python 3.14 refuses. Without that refusal, both run on the same Python."""


def measure(options: Options) -> list[Figure]:
    """Return the CPU time of each command, and its ratio to that of the peer."""
    count = round(options.seconds * _FILES_PER_SECOND)
    python = find_program(".venv-peers/bin/python")
    random = secrets.SystemRandom()
    with open_shell() as shell:
        program = shell.folder / "aws-encryption-cli"
        program.write_text(f"#!{python}{_START_PEER}")
        program.chmod(0o700)
        peer = (program, "--recursive", "--suppress-metadata", "--suffix")
        for number in range(count):  # new names and sizes in each run: up to three levels, and up to 32 KiB
            path = shell.folder.joinpath("plain", *random.choices("abcde", k=random.randrange(4)), f"{number}.txt")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(os.urandom(int(2 ** random.uniform(6, 15))))
        key = ("--wrapping-keys", "key=" + json.loads(shell.run(KEYSTEAD, "key", "show", "data", "--json"))["arn"])
        for name in _OUTPUTS:
            (shell.folder / name).mkdir()

        def check_and_remove_outputs() -> None:
            for name in ("ours", "theirs"):
                shell.run("diff", "--recursive", "plain", name)
            for name in _OUTPUTS:
                shutil.rmtree(shell.folder / name)
                (shell.folder / name).mkdir()

        jobs = [
            Job(
                f"encrypt {count:,} files",
                (KEYSTEAD, "encrypt", "plain/.", "--key", "data", "--output-dir", "ours.enc"),
                [(*peer, *key, "--encrypt", "--input", "plain", "--output", "theirs.enc")],
                "at most 0.5",
            ),
            Job(
                f"decrypt {count:,} files",
                (KEYSTEAD, "decrypt", "ours.enc/.", "--key", "data", "--output-dir", "ours"),
                [(*peer, *key, "--decrypt", "--input", "theirs.enc", "--output", "theirs")],
                "at most 0.5",
            ),
        ]
        return shell.compare(jobs, options.rounds, check_and_remove_outputs)
