"""Without a terminal, every question is refused, and the refusal names a command that the program takes."""

import ast
import re
from pathlib import Path

import pytest

import keystead
from keystead.errors import ForbiddenError
from keystead.host.advice import remember_arguments
from keystead.host.questions import require_matching_fingerprints, require_yes
from tests.questions import find_repetition
from tests.unit.interfaces.commands import find_usage_error
from tests.unit.interfaces.failures import FAILURES

SOURCE = Path(keystead.__file__).parent
ASKING_COMMANDS = {
    "admin/backup/common/predecessors.py": ["backup setup"],
    "admin/backup/restore/old_copies.py": ["backup drill"],
    "admin/domain/approval.py": ["host add", "host remove", "host admit", "shred finish"],
    "admin/domain/operators.py": ["operator sign"],
    "admin/domain/requests.py": ["domain request add-operator"],
    "admin/iam/confirmed_change.py": [
        "principal put",
        "principal update",
        "principal reinstate",
        "kmip restore-policy",
    ],
    "admin/iam/forgotten_users.py": ["repository accept-loss"],
    "admin/iam/issuers.py": ["principal issuer put"],
    "admin/iam/sealing_keys.py": ["principal reinstate"],
    "admin/provision/changes/emergency_mode.py": ["host emergency on"],
    "admin/provision/changes/take_over.py": ["take-over"],
    "admin/provision/changes/apply.py": ["host apply"],
    "admin/provision/changes/trust_commands.py": ["host trust switch"],
    "admin/provision/healing/command.py": ["rotation begin"],
    "admin/provision/setup/join_hosts.py": ["host accept"],
    "admin/recovery/following.py": ["recovery offer", "recovery attest", "recovery finish"],
    "admin/repository/clock.py": ["repository confirm-clock"],
    "admin/repository/lost_changes.py": ["repository recover", "repository accept-loss"],
    "client/access/profiles.py": ["access retire"],
    "client/key_changes.py": ["key shred", "key suspend", "key delete"],
    "client/key_import.py": ["key import"],
    "client/key_labels.py": ["key tag", "key name", "key create", "key import"],
}
"""The files that ask through ``host.questions``, and their commands."""


def find_files(pattern: str) -> set[str]:
    return {str(file.relative_to(SOURCE)) for file in SOURCE.rglob("*.py") if re.search(pattern, file.read_text())}


def refuse(ask, arguments: list[str]) -> list[str]:
    with remember_arguments(arguments), pytest.raises(ForbiddenError) as refusal:
        ask()
    return find_repetition(refusal.value.next_step)


def test_the_table_has_every_file_that_asks():
    assert find_files(r"keystead\.host\.questions import") == set(ASKING_COMMANDS)


@pytest.mark.parametrize("command", [command for commands in ASKING_COMMANDS.values() for command in commands])
def test_a_command_that_asks_takes_the_advised_option(command):
    advised = refuse(lambda: require_yes("Sure?", yes=False), [*command.split(), *FAILURES[command][0]])
    assert "--yes" in advised
    assert not re.search("No such option|unexpected", find_usage_error(advised))


def test_a_question_about_fingerprints_advises_them_instead():
    arguments = ["domain", "request", "--sign-with", "a key", "abandon"]
    advised = refuse(lambda: require_matching_fingerprints(["SHA256:a", "SHA256:b"]), arguments)
    assert advised == [*arguments[:2], "--fingerprint", "SHA256:a", "--fingerprint", "SHA256:b", *arguments[2:]]


def test_the_option_goes_before_the_end_of_options():
    advised = refuse(lambda: require_yes("Sure?", yes=False), ["key", "delete", "--", "-a"])
    assert advised == ["key", "delete", "--yes", "--", "-a"]


def test_nobody_tells_a_missing_answer_from_a_no():
    for name in find_files(r"confirm\("):
        comparisons = (node for node in ast.walk(ast.parse((SOURCE / name).read_text())) if type(node) is ast.Compare)
        assert not [text for text in map(ast.unparse, comparisons) if re.search(r"\bconfirm\(", text)], name
