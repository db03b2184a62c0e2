"""On a healthy installation, an everyday command prints its result and at most two lines of remarks."""

import shlex
from contextlib import chdir

import pytest

from keystead.cli.app import run_cli
from tests.acceptance.service import running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

MAX_REMARK_LINES = 2
RESULT_LINES_ON_STDERR = {
    "key create orders": 1,
    "key create signing --spec ECC_NIST_P256 --usage SIGN_VERIFY": 1,
    "encrypt invoice --key orders -o invoice.enc": 1,
    "key rotate orders": 1,
    "reencrypt invoice.enc": 1,
    "decrypt invoice.enc -o decrypted": 1,
    "inspect invoice.enc": 0,
    "sign invoice --key signing -o invoice.sig": 1,
    "verify invoice --key signing --signature invoice.sig": 1,
    "key list": 0,
    "key show orders": 0,
    "key tag orders team=sales": 4,
    "key who orders": 0,
    "audit show": 0,
    "audit show --since 2001-01-01 --until 2001-01-02": 1,
    "audit verify": 0,
    "domain show": 0,
    "operator keygen ada": 1,
    "domain request --output change.request change-parameters --retirement 2h": 4,
    "operator show change.request": 0,
    "operator sign change.request --key keystead-data/operator/operator_key": 1,
    "key create unused": 0,
    "key delete unused --days 7": 1,
    "key allow orders shred": 1,
    "key shred orders --yes": 1,
    "rotation begin": 0,
    "rotation status": 0,
}
"""The commands in their order. Those that leave standard output to a pipe say their result on standard error."""


def test_everyday_commands_print_at_most_two_lines_of_remarks(tmp_path, capfd):
    (tmp_path / "invoice").write_text("17")
    wordy = {}
    with running_keystead(tmp_path / "keystead-data", "--events"), chdir(tmp_path):
        for command, result_lines in RESULT_LINES_ON_STDERR.items():
            capfd.readouterr()
            with chdir(tmp_path):
                status = run_cli(shlex.split(command))
            messages = capfd.readouterr().err.splitlines()
            if status or len(messages) > result_lines + MAX_REMARK_LINES:
                wordy[command] = (status, messages)
    assert not wordy, str(wordy)
