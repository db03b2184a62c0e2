"""The backup commands say little about a healthy installation, begin with what is wrong, and lose no warning."""

import shutil
import sys

import pytest

from keystead.admin.backup.common import stored_objects
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.cli import backup as backup_cli
from keystead.cli.app import run_cli
from keystead.errors import ForbiddenError
from keystead.host import volumes
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostDisk
from keystead.output import printing
from keystead.output.printing import TerminalDialog, print_result
from keystead.output.result import Remark, Result
from tests.simulators.backup_host import site
from tests.unit.admin.backup.commanded_host import host

__all__ = ["host", "site"]

_PROGRESS = ("keystead: decrypting", "keystead: comparing with")


@pytest.mark.slow
def test_a_successful_command_has_at_most_two_lines_of_remarks(site, host, monkeypatch):
    def record(result, **options):
        results.append(result)
        return print_result(result, **options)

    results = []
    monkeypatch.setattr(backup_cli, "print_result", record, raising=False)
    monkeypatch.setattr(printing, "print_result", record)
    monkeypatch.setattr(volumes, "is_lost_with", lambda *_: False)
    data = f"--data {host.data}"
    for command, limit in (
        (f"backup setup --to {site.target} --recovery-key recovery.key {data}", 0),
        (f"backup now {data}", 0),
        (f"backup list {data}", 0),
        (f"backup drill --recovery-key recovery.key {data}", 0),
        (f"backup recipient add --recovery-key second.key {data}", 0),
        (f"backup recipient replace --recovery-key third.key {data}", 1),
        (f"backup --to copy.age {data}", 0),
        (f"restore --from {site.target} --recovery-key third.key --data restored", 2),
    ):
        site.run_command(*command.split())
        lines = [line for remark in results[-1].remarks for line in (remark.text, *remark.details)]
        assert len(lines) <= limit, command
        assert len(results[-1].headlines) <= 1, command


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "problem"),
    [("backup list", "may be lost"), ("backup drill --recovery-key recovery.key", "gap: the result lacks key")],
)
def test_a_problem_is_named_within_three_lines(site, host, command, problem, monkeypatch, capsys):
    for _ in range(3):
        host.back_up()
    if command == "backup list":
        shutil.rmtree(host.stream)
    else:
        host.create_key()  # which is not shipped
    capsys.readouterr()
    monkeypatch.setattr(sys, "stderr", sys.stdout)  # noqa: TID251 - a terminal shows both in order
    run_cli([*command.split(), "--data", str(host.data)])
    lines = [line for line in capsys.readouterr().out.splitlines() if not line.startswith(_PROGRESS)]
    assert problem in "".join(lines[:3])


@pytest.mark.slow
def test_a_restore_speaks_of_stored_objects_only_if_there_may_be_any(site, host):
    site.restore("--data", "first")
    assert "stored objects" not in site.messages
    HostDisk(host.data / "object-store").write("object", b"")
    site.restore("--data", "second", "--against", host.data)
    assert f"copy the directory {host.data / 'object-store'}" in site.messages
    HostDisk(host.data / "storage").write("file", b"")
    assert stored_objects.find_missing_objects(host.data, None)


@pytest.mark.parametrize("error", [KeyboardInterrupt(), OSError(), ForbiddenError("refused", "repeat it")])
def test_a_warning_is_told_if_a_later_step_raises(error, capsys):
    def run():
        with ResultBuilder(TerminalDialog()) as builder:
            builder.add_remarks([Remark("deleted: old")])
            raise error

    with pytest.raises(type(error)):
        run()
    assert capsys.readouterr().err == "keystead: deleted: old\n"


def test_a_failure_after_the_report_keeps_it_and_becomes_the_verdict():
    with ResultBuilder(TerminalDialog()) as builder:
        builder.add(Result(report={}, headlines=[Remark("gap")], lines=["backup"]))
        raise ForbiddenError("refused", "repeat it")
    assert builder.result == Result(
        report={},
        headlines=[Remark("refused"), Remark("gap")],
        lines=["backup"],
        remarks=[Remark("next: repeat it")],
        status=ExitStatus.REFUSED,
    )
