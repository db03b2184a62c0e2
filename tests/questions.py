"""The guides are for people at a terminal, and the tests that type their commands have none."""

import re
import shlex

_BEFORE_THE_OPTION = re.compile(
    r"""
    domain[ ]request(?=[ ].*--sign-with[ ].*[ ](?:add-host|add-module|add-operator|recover)[ ])
    | (?:access[ ]retire|host[ ]trust[ ]switch|repository[ ]recover)(?![\w-])
    """,
    re.VERBOSE,
)


def answer_questions(script: str) -> str:
    """Add ``--yes`` to the commands whose questions a reader of the guides would answer."""
    return _BEFORE_THE_OPTION.sub(r"\g<0> --yes", script)


def find_repetition(refusal: str) -> list[str]:
    """Return the arguments of the command that a refusal ends with."""
    return shlex.split(refusal.rstrip().rpartition("run: keystead ")[2])
