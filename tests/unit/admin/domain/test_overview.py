"""The output of ``keystead domain status``: stage, promises, missing members, and errors."""

import msgspec
import pytest

from keystead.admin.domain.overview import DomainStateReport, build_status_report, describe_state, describe_status
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.identifiers import DomainId, ModuleId
from keystead.output.printing import print_result
from keystead.output.result import Result

NOW_MS = 1_700_000_000_000
FIRST_MODULE = ModuleStatus(ModuleId(bytes(16)), "module-1", reachable=True, version=3, promised=True)
SECOND_MODULE = ModuleStatus(
    ModuleId(bytes([1]) * 16),
    "module-2",
    reachable=False,
    version=3,
    trouble="connection refused",
    waited_for=True,
    since=NOW_MS - 65_000,
    retry=NOW_MS + 250,
)
NON_MEMBER_MODULE = ModuleStatus(ModuleId(bytes([2]) * 16), "", reachable=True, version=0)
STATUS = DomainStatus(
    DomainId(bytes(32)), 3, bytes(32), 4, "accepted", (NON_MEMBER_MODULE, FIRST_MODULE, SECOND_MODULE), NOW_MS - 90_000
)
IDLE_STATUS = msgspec.structs.replace(STATUS, in_flight=None, stage="", begun=None)


def test_a_pending_installation_reports_the_awaited_module_the_time_and_the_reason(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Members that have promised are not missing."""
    monkeypatch.setenv("COLUMNS", "200")
    report = build_status_report(STATUS, ("all is in memory",))
    assert report.waiting_for == ["module-2"]
    print_result(Result(lines=describe_status(report, NOW_MS)))
    printed = capsys.readouterr().out
    assert "installing version 4 (accepted) for 1 min 30 s, waiting for module-2" in printed
    assert "connection refused, for 1 min 5 s, next retry in 0.2 s" in printed
    (line,) = [line for line in printed.splitlines() if line.lstrip().startswith("module-1")]
    assert "promised" in line
    assert "retried until it succeeds" in printed
    assert "all is in memory" in printed


def test_only_a_terminal_is_shown_colours(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Files and other programs get plain text."""
    report = build_status_report(STATUS, ())
    print_result(Result(lines=describe_status(report, NOW_MS)))
    assert "\x1b" not in capsys.readouterr().out
    monkeypatch.setenv("FORCE_COLOR", "1")  # a terminal, as the library that prints takes it
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr("keystead.host.terminal.is_output_a_terminal", lambda: True)
    print_result(Result(lines=describe_status(report, NOW_MS)))
    assert "\x1b[33minstalling version" in capsys.readouterr().out


def test_an_outdated_member_is_reported_even_without_a_pending_installation() -> None:
    """A module that is not a member is not missing."""
    behind = msgspec.structs.replace(SECOND_MODULE, reachable=True, version=2, waited_for=False, trouble="")
    for missing in (behind, msgspec.structs.replace(SECOND_MODULE, waited_for=False)):
        status = msgspec.structs.replace(IDLE_STATUS, modules=(NON_MEMBER_MODULE, FIRST_MODULE, missing))
        assert build_status_report(status, ()).waiting_for == ["module-2"]
    assert (
        build_status_report(
            msgspec.structs.replace(IDLE_STATUS, modules=(NON_MEMBER_MODULE, FIRST_MODULE)), ()
        ).waiting_for
        == []
    )


def test_only_the_newest_dropped_keys_are_printed(capsys):
    lines = tuple(f"key {number}" for number in range(3_650))
    print_result(Result(lines=describe_state(DomainStateReport("00", 1, "00", {"dropped domain keys": lines}, ()))))
    printed = [line.strip() for line in capsys.readouterr().out.splitlines()]
    assert printed[4:] == ["3630 earlier ones, which --json lists", *lines[-20:]]


def test_a_version_is_not_confirmed_for_a_member_that_is_unreachable(capsys: pytest.CaptureFixture[str]) -> None:
    print_result(Result(lines=describe_status(build_status_report(IDLE_STATUS, ()), NOW_MS)))
    printed = capsys.readouterr().out
    assert "at every member" not in printed
    assert "installation is retried" not in printed
    reachable = msgspec.structs.replace(IDLE_STATUS, modules=(NON_MEMBER_MODULE, FIRST_MODULE))
    print_result(Result(lines=describe_status(build_status_report(reachable, ()), NOW_MS)))
    assert "version 3 at every member" in capsys.readouterr().out
