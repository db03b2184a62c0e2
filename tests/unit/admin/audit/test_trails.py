"""``keystead audit`` on trails that modules wrote: selection, verification, and errors for broken trails."""

import csv
import gzip
import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.admin.audit import trails
from keystead.admin.audit.restore_point import RestorePoint, record_restore_point
from keystead.admin.audit.stored_trail import StoredTrail
from keystead.admin.audit.trails import AuditFilterOptions, parse_filter
from keystead.bootstrap.archiver import open_archive
from keystead.cli.app import run_cli
from keystead.core.audit.breaks import create_empty_extent
from keystead.core.audit.reading import TrailReader
from keystead.core.domain.quorum import QuorumRules
from keystead.core.protocols.proof import VIA_SERVICE_CONDITION_KEY
from keystead.host.data_directory import INSTALLATION_FILE, DataDirectory, Installation
from keystead.host.directory_stamp import write_stamp
from keystead.host.system import HostDisk, HostLog
from keystead.host.terminal import ExitStatus
from keystead.output.formatting import format_time
from keystead.persistence.domain.domain_directory import DATA_FORMAT_LEVEL_FILE, publish_genesis_document
from keystead.services.archiver.archives import Archive, format_audit_file_name
from tests.simulators.audit_trails import (
    ACCOUNT,
    KEY_ARN,
    OTHER_KEY_ARN,
    REGION,
    make_audit_block,
    make_session_claims,
    make_user_claims,
    resume_trail,
    write_audit_file,
)
from tests.simulators.parties import FIXED_NOW_MS, Parties, make_module_identity, make_person, make_quorum_rule
from tests.twice import run_twice
from tests.unit.host.ownership import run_with_closed_directory

ADA = make_person("ada")
PARTIES = Parties([ADA], ("module-1", "module-2"), QuorumRules(make_quorum_rule(1, ADA)))
DOMAIN = PARTIES.state.domain.hex()


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return a data directory with six uses by two modules, one of which restarted."""
    data = tmp_path / "data"
    publish_genesis_document(HostDisk(data / "domain", public=True), PARTIES.genesis)
    DataDirectory(data).complete_initialization(Installation(account_id=ACCOUNT, region=REGION, domain=DOMAIN))
    write_audit_file(
        data / "module-1" / "audit",
        make_audit_block(1),
        make_audit_block(3, standing=make_user_claims("ada"), code="AccessDeniedException", keys=()),
    )
    write_audit_file(
        data / "module-2" / "audit",
        make_audit_block(2, keys=(KEY_ARN, OTHER_KEY_ARN)),
        make_audit_block(4),
        by="module-2",
    )
    write_audit_file(
        data / "module-1" / "audit",
        make_audit_block(5),
        make_audit_block(6, standing=make_session_claims("app", "one")),
    )
    return data


class Shell:
    """Runs ``keystead audit`` commands."""

    def __init__(self, data: Path, printed: pytest.CaptureFixture[str]) -> None:
        self._data = data
        self._printed = printed

    def __call__(self, *arguments: str, ending: ExitStatus = ExitStatus.DONE) -> str:
        """Return the output of a command, or its error if it is to fail."""
        self._printed.readouterr()
        data = () if arguments[0] == "show" and "--trail" in arguments else ("--data", str(self._data))
        assert run_cli(["audit", *arguments, *data]) == ending
        printed = self._printed.readouterr()
        return printed.err if ending and "--json" not in arguments else printed.out

    def list_shown_requests(self, *arguments: str, ending: ExitStatus = ExitStatus.DONE) -> list[int]:
        """Return the numbers of the printed requests."""
        lines = self("show", "--json", *arguments, ending=ending).splitlines()
        return [int(json.loads(line)["requestID"].replace("-", ""), 16) for line in lines]

    def verify_trails(self, *arguments: str, ending: ExitStatus = ExitStatus.DONE) -> list[dict[str, Any]]:
        """Return the report on each trail."""
        found: list[dict[str, Any]] = json.loads(self("verify", "--json", *arguments, ending=ending))
        return found


@pytest.fixture
def shell(data: Path, capsys: pytest.CaptureFixture[str]) -> Shell:
    """Return a shell for the data directory."""
    return Shell(data, capsys)


def test_a_mistyped_duration_names_the_unit_for_minutes(shell: Shell) -> None:
    """``m`` is refused, because someone who means months would take an empty result for "nobody"."""
    assert "10min" in shell("show", "--since", "10m", ending=ExitStatus.USAGE)
    shell("show", "--since", "10min")


@pytest.mark.parametrize("command", [("audit", "show"), ("usage",)])
def test_an_empty_result_names_its_period_in_utc(command, data: Path, capsys) -> None:
    run_cli([*command, "--since", "2001-01-01T12:00+02:00", "--until", "2001-01-02", "--data", str(data)])
    assert "from 2001-01-01T10:00:00+00:00 to 2001-01-02T00:00:00+00:00" in capsys.readouterr().err


@pytest.mark.parametrize("command", [("audit", "show"), ("usage",)])
def test_a_date_as_the_end_of_a_period_warns_that_its_day_is_left_out(command, data: Path, capsys) -> None:
    run_cli([*command, "--until", "2027-01-31", "--data", str(data)])
    assert "to include that day, use --until 2027-01-31T23:59:59.999" in capsys.readouterr().err
    assert run_cli([*command, "--until", "2027-01-31T23:59:59.999", "--data", str(data)]) == ExitStatus.DONE
    assert "that day" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("since", "until", "warns"),
    [
        ("2027-01-30", "2027-01-31", False),
        ("2027-01-01", "2027-04-01", False),
        ("2027-01-01", "2027-01-31", True),
        ("2027-01-01", "2027-01-01", True),
    ],
)
def test_one_day_or_whole_months_need_no_warning_about_the_last_day(since, until, warns, data: Path, capsys) -> None:
    run_cli(["audit", "show", "--since", since, "--until", until, "--data", str(data)])
    assert ("to include that day" in capsys.readouterr().err) == warns


def test_audit_records_of_all_modules_are_shown_in_order(shell: Shell) -> None:
    """Each line has time, operation, principal, keys, result and request id."""
    assert shell.list_shown_requests() == [1, 2, 3, 4, 5, 6]
    lines = shell("show").splitlines()
    assert lines[1] == (
        f"2027-01-15T08:00:02+00:00 Encrypt arn:aws:iam::{ACCOUNT}:root {KEY_ARN},{OTHER_KEY_ARN} ok "
        "00000000-0000-0000-0000-000000000002"
    )
    assert lines[2].split()[3:5] == ["-", "AccessDeniedException"]


def test_filters_show_only_matching_records(shell: Shell) -> None:
    """Each option selects; two options must both match."""
    assert shell.list_shown_requests("--key", OTHER_KEY_ARN) == [2]
    assert shell.list_shown_requests("--operation", "decrypt") == [3]
    assert shell.list_shown_requests("--principal", "role/app") == [6]
    assert shell.list_shown_requests("--operation", "Decrypt", "--failed") == [3]
    assert shell.list_shown_requests("--request", "00000000-0000-0000-0000-000000000004") == [4]
    assert shell.list_shown_requests("--since", "2027-01-15T08:00:03", "--until", "2027-01-15T09:00:05+01:00") == [
        3,
        4,
        5,
    ]


def test_time_filters_accept_timestamps_or_durations_before_now() -> None:
    """Times are in UTC by default."""
    options = AuditFilterOptions(
        key="", principal="", operation="", request="", since="2h", until="2027-01-15T09:00+01:00", failed=False
    )
    sought = parse_filter(options, FIXED_NOW_MS + 1)
    assert (sought.since, sought.until) == (FIXED_NOW_MS + 1 - 7_200_000, FIXED_NOW_MS)


@pytest.mark.parametrize(
    "arguments",
    [
        ("--key", "alias/pay"),
        ("--key", f"arn:aws:kms:{REGION}:{ACCOUNT}:alias/pay"),
        ("--operation", "Decript"),
        ("--request", "7"),
        ("--since", "recently"),
    ],
)
def test_a_filter_that_can_never_match_is_an_error(shell: Shell, arguments: tuple[str, str]) -> None:
    """A mistyped name is not mistaken for one without uses."""
    is_unknown_name = "alias/" in arguments[1]
    ending = ExitStatus.NOT_FOUND if is_unknown_name else ExitStatus.USAGE
    assert arguments[1] in shell("show", *arguments, ending=ending)


def test_terminal_control_characters_are_escaped(shell: Shell, tmp_path: Path) -> None:
    """A trail from elsewhere may contain any text."""
    write_audit_file(tmp_path / "copy", make_audit_block(1, keys=("\x1b[2J",)))
    assert "\\u001b[2J" in shell("show", "--trail", str(tmp_path / "copy"))
    write_audit_file(tmp_path / "other", make_audit_block(1, keys=("\x9b2J",)))  # which JSON may have as it is
    assert "\\u009b2J" in shell("show", "--json", "--trail", str(tmp_path / "other"))


@pytest.mark.parametrize("service", ['=HYPERLINK("https://x.example/?"&A1;"open")', "\x1b]0;title\x07\x1b[2J", "[/x]"])
def test_the_usage_report_escapes_untrusted_text(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], service: str
) -> None:
    """The authentication service says which service acted for a caller."""
    standing = replace(make_user_claims("ada"), context={VIA_SERVICE_CONDITION_KEY: service})
    write_audit_file(tmp_path / "copy", make_audit_block(1, standing=standing))
    printed = {}
    for form in ("", "--csv", "--json"):
        assert run_cli(["usage", "--trail", str(tmp_path / "copy"), *filter(None, [form])]) == ExitStatus.DONE
        printed[form] = capsys.readouterr().out
        assert all(line.isprintable() for line in printed[form].splitlines())
    shown = service.replace("\x1b", "\\u001b").replace("\x07", "\\u0007")
    assert shown in printed[""]
    row = list(csv.reader(printed["--csv"].splitlines()))[1]
    assert row[3] == (f"'{shown}" if shown.startswith("=") else shown)
    assert row[5:] == ["1", "0"]
    assert json.loads(printed["--json"])[0]["service"] == service


def format_second(number: int) -> str:
    """Return the time of the block with this number."""
    return format_time(FIXED_NOW_MS + number * 1000)


def test_the_report_begins_with_the_verdict_and_its_period(shell: Shell) -> None:
    report = shell("verify")
    assert f"  signed {format_second(2)} to {format_second(4)}\n" in report
    assert report.startswith("verdict: intact;")
    assert report.splitlines()[1] == f"period: {format_second(1)} to {format_second(6)}"


def test_the_period_begins_where_every_trail_has_its_records(shell: Shell, data: Path) -> None:
    (data / "module-1" / "audit" / "1.log").unlink()
    assert shell.verify_trails()[0]["conclusion"]["since"] == format_second(5)


@pytest.mark.parametrize(("newest", "verdict", "until"), [(9, "intact", 7), (90, "partial", 90)])
def test_unsigned_records_are_not_covered(shell: Shell, data: Path, newest: int, verdict: str, until: int) -> None:
    write_audit_file(data / "module-1" / "audit", make_audit_block(7))
    file = data / "module-1" / "audit" / "3.log"
    content, reader = file.read_bytes(), TrailReader()
    list(reader.read(content))
    signed_end, reader = reader.end, TrailReader()
    list(reader.read(content[: signed_end - 1]))
    file.write_bytes(content[: reader.end])
    write_audit_file(data / "module-2" / "audit", make_audit_block(newest), by="module-2")
    ending = ExitStatus.DONE if verdict == "intact" else ExitStatus.WAITING
    conclusion = shell.verify_trails(ending=ending)[0]["conclusion"]
    assert (conclusion["verdict"], conclusion["until"]) == (verdict, format_second(until))


def test_a_break_fails_the_verdict_and_stays_an_exception_once_acknowledged(shell: Shell, data: Path, capsys) -> None:
    for options in (["--head", "ab" * 32], []):
        assert run_cli(["audit", "verify", "--data", str(data), *options]) == ExitStatus.FAILED
        assert capsys.readouterr().out.startswith("verdict: failed")
        if options:
            remove_middle_file(data / "module-1" / "audit")
    report = shell("verify", "--acknowledge")
    assert "verdict: partial" in report
    assert "except that module-1 has an acknowledged break" in report


@pytest.mark.parametrize("trail", [".", "keystead-data"])
def test_a_copy_of_all_trails_is_read_in_place(data: Path, tmp_path: Path, monkeypatch, capsys, trail: str) -> None:
    copy = tmp_path / "copy" / "keystead-data"
    shutil.copytree(data, copy, ignore=shutil.ignore_patterns(INSTALLATION_FILE))
    monkeypatch.chdir(copy.parent)
    verify = ["audit", "verify", "--trail", trail, "--domain-directory", "keystead-data/domain", "--domain", DOMAIN]
    assert run_cli(verify) == ExitStatus.DONE
    assert "verdict: intact" in capsys.readouterr().out
    assert run_cli(["audit", "show", "--trail", trail]) == ExitStatus.DONE
    assert len(capsys.readouterr().out.splitlines()) == 6

    shutil.copy(data / INSTALLATION_FILE, copy)  # now it may be a stranger's installation
    assert run_cli(["audit", "show", "--trail", trail]) == ExitStatus.REFUSED


@pytest.mark.slow
@pytest.mark.parametrize("command", ["verify", "show"])
def test_a_directory_that_cannot_be_read_does_not_pass_for_one_without_a_trail(data, tmp_path, command):
    copy = shutil.copytree(data, tmp_path / "copy", ignore=shutil.ignore_patterns(INSTALLATION_FILE))
    result = run_with_closed_directory(copy / "module-2", "audit", command, "--trail", copy)
    assert (result.returncode, result.stdout) == (ExitStatus.NOT_FOUND, "")
    assert f"Permission denied: {copy / 'module-2'}" in result.stderr


def test_an_intact_audit_trail_passes_verification(shell: Shell) -> None:
    """Digests, signatures and membership are verified."""
    first, second = shell.verify_trails()
    assert first == {
        "trail": "module-1",
        "module": make_module_identity("module-1").id.hex(),
        "first_part": 1,
        "last_part": 2,
        "uses": 4,
        "last_use": 4,
        "signed": 4,
        "head": first["head"],
        "trouble": "",
        "breaks": [],
        "domain": DOMAIN,
        "changed": False,
        "absent_writers": [],
        "conclusion": {"verdict": "intact", "since": format_second(1), "until": format_second(6), "exceptions": []},
    }
    assert second["last_part"] == 1
    assert shell("verify").splitlines()[2:5] == [
        "module-1: files 1 to 2, records 1 to 4, signed up to 4",
        f"  signer {first['module']}",
        f"  head   {first['head']}",
    ]


def test_a_module_that_did_nothing_has_no_trail(shell: Shell, data: Path) -> None:
    """The module is still listed, because a removed trail looks the same."""
    (data / "module-2" / "audit" / "1.log").unlink()
    assert "module-2: no records yet" in shell("verify")


def test_a_deleted_trail_is_told_from_that_of_an_unused_module(shell: Shell, data: Path, archive: Path) -> None:
    """From format level 12, every module has recorded at its start that it has no files yet."""
    HostDisk(data / "domain").write(DATA_FORMAT_LEVEL_FILE, b"12")
    (data / "module-2" / "audit" / "1.log").unlink()
    (data / "module-2" / "audit").rmdir()
    for options in ((), ("--archive", str(archive))):
        assert "the trail of module-2 may have been deleted" in shell("verify", *options, ending=ExitStatus.WAITING)
    create_empty_extent(HostDisk(data / "module-2"), "audit")
    for options in ((), ("--archive", str(archive))):
        assert "verdict: intact" in shell("verify", *options)


def test_a_truncated_trail_is_detected_with_a_recorded_head_digest(shell: Shell, data: Path) -> None:
    """The remaining trail is valid. Only a recorded head shows that its end is missing."""
    head = shell.verify_trails()[0]["head"]
    shell("verify", "--head", head)
    (data / "module-1" / "audit" / "2.log").unlink()
    shell("verify")
    assert head in shell("verify", "--head", head, ending=ExitStatus.FAILED)
    assert "not a valid digest for --head" in shell("verify", "--head", head[1:], ending=ExitStatus.USAGE)


def test_audit_files_in_another_directory_can_be_verified(shell: Shell, data: Path, tmp_path: Path) -> None:
    """Older parts may be elsewhere. With the domain's documents, membership is verified too."""
    (tmp_path / "copy").mkdir()
    (data / "module-1" / "audit" / "1.log").rename(tmp_path / "copy" / "1.log")
    assert shell("verify").splitlines()[2] == "module-1: file 2, records 3 to 4, signed up to 4"
    (copy,) = shell.verify_trails("--trail", str(tmp_path / "copy"))
    assert (copy["module"], copy["last_part"]) == (make_module_identity("module-1").id.hex(), 1)
    documents = ("--domain-directory", str(data / "domain"), "--domain", DOMAIN)
    absent = {"absent_writers": [make_module_identity("module-2").id.hex()]}
    partial = copy["conclusion"] | {"verdict": "partial", "exceptions": ["no trail of module-2 was read"]}
    options = ("--trail", str(tmp_path / "copy"), *documents)
    assert shell.verify_trails(*options, ending=ExitStatus.WAITING) == [copy | absent | {"conclusion": partial}]
    shell("verify", *options, *shell("verify", *options, ending=ExitStatus.WAITING).split()[-2:])
    shell("verify", "--trail", str(tmp_path / "copy"), "--domain", "ab" * 32, ending=ExitStatus.REFUSED)
    assert shell.list_shown_requests("--trail", str(tmp_path / "copy")) == [1, 3]


def make_byte_changer(place: bytes) -> Callable[..., None]:
    """Return a function that changes a byte in the first part of a trail."""

    def change(directory: Path, name: str = "1.log") -> None:
        content = bytearray((directory / name).read_bytes())
        content[content.index(place)] ^= 1
        (directory / name).write_bytes(content)

    return change


def substitute_other_trail(directory: Path) -> None:
    """Replace a module's trail by that of another module."""
    for path in directory.iterdir():
        path.unlink()
    write_audit_file(directory, make_audit_block(1), by="module-2")


def truncate_last_block(directory: Path) -> None:
    """Truncate the newest part within its last block."""
    content = (directory / "2.log").read_bytes()
    (directory / "2.log").write_bytes(content[:-1000])


def remove_middle_file(directory: Path) -> None:
    """Remove a part in the middle."""
    write_audit_file(directory, make_audit_block(7))
    (directory / "2.log").unlink()


def empty_first_file(directory: Path) -> None:
    """Empty the first part."""
    (directory / "1.log").write_bytes(b"")


BROKEN_TRAIL_CASES: dict[str, tuple[Callable[[Path], None], str]] = {
    "a change is told where it is": (
        make_byte_changer((3).to_bytes(16, "big")),
        "module-1 is broken in file 1 after record 1: file 2 does not continue where file 1 ends",
    ),
    "a part is missing": (remove_middle_file, "in file 1 after record 2: file 3 follows file 1: others are missing"),
    "the trail is another module's": (substitute_other_trail, "signed by a key that the domain does not list"),
    "the end is no whole block": (
        truncate_last_block,
        "in file 2 after record 4: what follows was changed, or its writer crashed",
    ),
    "a file is no part": (empty_first_file, "in file 1 after record 0: not a file"),
}


@pytest.mark.parametrize("sentence", BROKEN_TRAIL_CASES)
def test_a_broken_audit_trail_is_reported(shell: Shell, data: Path, sentence: str) -> None:
    """The error names the place, and the other module's trail is still read."""
    harm, expected = BROKEN_TRAIL_CASES[sentence]
    harm(data / "module-1" / "audit")
    told = shell("verify", ending=ExitStatus.FAILED)
    assert expected in told
    assert "module-2" not in told


def test_a_block_that_is_being_written_is_waited_for(data: Path) -> None:
    """A reader may see half of a block at first."""
    part = data / "module-2" / "audit" / "1.log"
    whole = part.read_bytes()
    part.write_bytes(whole[:-1000])
    trail = StoredTrail("module-2", part.parent)
    uses = trail.read_entries()
    next(uses)
    part.write_bytes(whole)
    assert [entry.number for entry in uses] == [2]
    assert (trail.problem, trail.reader.signed) == ("", 2)


def test_audit_files_before_the_start_time_are_not_read(data: Path) -> None:
    """Showing the last hour does not read the trails of years."""
    directory = data / "module-1" / "audit"
    write_audit_file(directory, make_audit_block(7))
    assert [entry.number for entry in StoredTrail("", directory).read_entries(since=FIXED_NOW_MS + 5000)] == [
        1,
        2,
        3,
        4,
        5,
    ]
    trail = StoredTrail("", directory)
    assert [entry.number for entry in trail.read_entries(since=FIXED_NOW_MS + 5001)] == [3, 4, 5]
    assert trail.first_part == 2


@pytest.fixture
def archive(data: Path, tmp_path: Path) -> Path:
    """Return an archive with both parts of module-1, of which only the newest is left on its disk, and other trails."""
    archive = tmp_path / "archive"
    archive.mkdir()
    stored, first = open_archive(str(archive)), make_module_identity("module-1").id.hex()
    for number in (1, 2):
        stored.store(first, number, (data / "module-1" / "audit" / f"{number}.log").read_bytes())
    (data / "module-1" / "audit" / "1.log").unlink()
    write_audit_file(tmp_path / "restored", make_audit_block(8))
    stored.store(f"{first}-2", 1, (tmp_path / "restored" / "1.log").read_bytes())
    return archive


def test_audit_files_removed_from_the_disk_are_read_from_the_archive(shell: Shell, archive: Path) -> None:
    """The part that stayed continues the archived ones. Trails of other modules, or of other times, are kept apart."""
    assert "start  file 1 not found" in shell("verify")
    first, second, restored = shell.verify_trails("--archive", str(archive))
    assert [(one["trail"], one["uses"], one["last_part"]) for one in (first, second, restored)] == [
        ("module-1", 4, 2),
        ("module-2", 2, 1),
        (f"{make_module_identity('module-1').id.hex()}-2", 1, 1),
    ]
    assert "not found" not in shell("verify", "--archive", str(archive))
    assert shell.list_shown_requests("--archive", str(archive)) == [1, 2, 3, 4, 5, 6, 8]
    assert shell.list_shown_requests("--archive", str(archive), "--since", "2027-01-15T08:00:07") == [8]


def test_an_auditor_on_the_host_reads_its_trails_only_on_request(archive, data, monkeypatch, capsys):
    """They would make up for files that the archive lacks, as it does those of module-2."""
    monkeypatch.chdir(data.parent)
    data = data.rename("keystead-data")
    write_stamp(data)
    options = ["--archive", str(archive), "--domain-directory", str(data / "domain"), "--domain", DOMAIN]
    assert run_cli(["audit", "verify", *options]) == ExitStatus.WAITING
    assert "no trail of module-2 was read" in capsys.readouterr().err
    assert run_cli(["audit", "verify", *options, "--data", str(data)]) == ExitStatus.DONE


def test_an_archive_is_verified_without_the_service(
    archive: Path, data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """On any host; with the domain's documents, the signers are verified too."""
    elsewhere = Shell(tmp_path / "nowhere", capsys)
    documents = ("--domain-directory", str(data / "domain"), "--domain", DOMAIN)
    for arguments in ((), documents):
        whole, restored = elsewhere.verify_trails("--archive", str(archive), *arguments, ending=ExitStatus.WAITING)
        assert (whole["uses"], whole["signed"], restored["uses"]) == (4, 4, 1)
    make_byte_changer((3).to_bytes(16, "big"))(
        archive / make_module_identity("module-1").id.hex(), format_audit_file_name(1)
    )
    told = elsewhere("verify", "--archive", str(archive), ending=ExitStatus.FAILED)
    assert "is broken in file 1 after record 1: file 2 does not continue where file 1 ends" in told
    assert "nowhere" in elsewhere("verify", "--archive", "nowhere", ending=ExitStatus.NOT_FOUND)


@pytest.mark.slow
def test_a_closed_output_pipe_ends_the_command_without_an_error(tmp_path: Path) -> None:
    """The command ends without an error, as with ``head``."""
    block = make_audit_block(1)
    write_audit_file(tmp_path, replace(block, uses=block.uses * 2000))
    arguments = [sys.executable, "-m", "keystead", "audit", "show", "--trail", str(tmp_path)]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as showing:
        assert showing.stdout is not None
        assert showing.stderr is not None
        assert b"Encrypt" in showing.stdout.readline()
        showing.stdout.close()
        assert showing.stderr.read() == b""
    assert showing.returncode == 0


def test_a_report_on_a_broken_trail_fails(shell: Shell, data: Path) -> None:
    remove_middle_file(data / "module-1" / "audit")
    assert "others are missing" in shell("show", ending=ExitStatus.FAILED)
    assert run_cli(["usage", "--data", str(data)]) == ExitStatus.FAILED


def test_an_empty_archive_fails_verification(shell, data, tmp_path) -> None:
    archive = tmp_path / "empty"
    archive.mkdir()
    assert "no audit trail" in shell("verify", "--archive", str(archive), ending=ExitStatus.NOT_FOUND)

    for file in data.glob("*/audit/*.log"):
        file.unlink()
    assert "no audit trail" in shell("verify", "--archive", str(archive), ending=ExitStatus.NOT_FOUND)


@pytest.mark.parametrize("operation", ["backup-add-recipient", "repository-accept-loss"])
def test_every_audited_command_can_be_searched_for(shell: Shell, operation: str) -> None:
    assert shell.list_shown_requests("--operation", operation) == []


LEAKED, FIRST_SESSION, SECOND_SESSION, THIRD_SESSION = "AKIA" + "L" * 16, *("ASIA" + letter * 16 for letter in "ABC")


def make_signed_block(number: int, access_key: str, action: str = "Decrypt", **details: str) -> Any:
    context = {"access-key": access_key} | ({"origin-access-key": LEAKED} if access_key.startswith("ASIA") else {})
    claims = replace(make_user_claims("ada"), action=action, context=context)
    return make_audit_block(number, standing=claims, contexts=(details,))


def test_a_search_by_access_key_follows_sessions_that_began_before_its_start(data, capsys):
    write_audit_file(
        data / "module-3" / "audit",
        make_signed_block(10, FIRST_SESSION, "sts:AssumeRole", accessKeyId=SECOND_SESSION),
        make_signed_block(11, SECOND_SESSION, "sts:AssumeRole", accessKeyId=THIRD_SESSION),
    )
    signers = (LEAKED, FIRST_SESSION, SECOND_SESSION, THIRD_SESSION, "AKIA" + "X" * 16)
    write_audit_file(data / "module-1" / "audit", *[make_signed_block(*pair) for pair in enumerate(signers, 20)])
    show, options = Shell(data, capsys).list_shown_requests, ("--since", format_time(FIXED_NOW_MS + 15_000))
    assert show(*options, "--access-key", LEAKED) == [20, 21, 22, 23]
    assert show(*options, "--access-key", FIRST_SESSION) == [21, 22, 23]
    assert show(*options, "--access-key", SECOND_SESSION) == [22, 23]


def test_a_search_by_access_key_says_since_when_events_name_it(data, capsys):
    write_audit_file(data / "module-1" / "audit", make_signed_block(20, LEAKED))
    assert run_cli(["audit", "show", "--access-key", LEAKED, "--data", str(data)]) == ExitStatus.DONE
    assert f"only since {format_time(FIXED_NOW_MS + 6000)}" in capsys.readouterr().err


@pytest.mark.parametrize("value", [" " + LEAKED, LEAKED.lower(), LEAKED[:-1], "s3cr3t/+" * 5])
def test_a_malformed_access_key_is_refused_and_not_repeated(data, capsys, value):
    error = Shell(data, capsys)("show", "--access-key", value, ending=ExitStatus.USAGE)
    assert "not the ID of an access key" in error
    assert "s3cr3t" not in error


def test_looking_for_key_names_does_not_create_a_lost_repository(data):
    before = set(data.rglob("*"))
    assert run_cli(["usage", "--data", str(data)]) == ExitStatus.DONE
    assert set(data.rglob("*")) == before


def test_a_search_by_access_key_covers_all_regions_of_the_host(data, capsys):
    europe = data / "regions" / "eu-north-1"
    write_audit_file(data / "module-1" / "audit", make_signed_block(20, LEAKED))
    write_audit_file(europe / "module-2" / "audit", make_signed_block(21, LEAKED), by="module-2")
    DataDirectory(europe).complete_initialization(Installation(account_id=ACCOUNT, region=europe.name, domain=DOMAIN))
    for directory in (data, europe):
        assert Shell(directory, capsys).list_shown_requests("--access-key", LEAKED) == [20, 21]
    assert run_cli(["audit", "show", "--data", str(data)]) == ExitStatus.DONE
    assert f"not searched; use --data {europe}" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["audit show", "usage"])
def test_a_search_warns_of_an_empty_archive(data, tmp_path, capsys, command):
    (tmp_path / "empty").mkdir()
    assert run_cli([*command.split(), "--archive", str(tmp_path / "empty"), "--data", str(data)]) == ExitStatus.WAITING
    assert "there is no audit trail in the archive" in capsys.readouterr().err


def test_a_pruned_archive_passes_only_when_that_is_allowed(shell, archive):
    (archive / make_module_identity("module-1").id.hex() / format_audit_file_name(1)).unlink()
    assert "--allow-missing-start" in shell("verify", "--archive", str(archive), ending=ExitStatus.FAILED)
    assert "were not verified" in shell("verify", "--archive", str(archive), "--allow-missing-start")


def test_the_archived_directories_on_both_sides_of_a_break_are_one_trail(shell, data, tmp_path):
    local, name, archive = data / "module-1/audit", make_module_identity("module-1").id.hex(), tmp_path / "archive"
    remove_middle_file(local)
    archive.mkdir()
    open_archive(str(archive)).store(name, 1, (local / "1.log").read_bytes())
    open_archive(str(archive)).store(f"{name}-2", 3, (local / "3.log").read_bytes())
    shell("verify", "--archive", str(archive), "--allow-missing-start", ending=ExitStatus.FAILED)
    shell("verify", "--archive", str(archive), "--acknowledge")
    assert shell.list_shown_requests("--archive", str(archive), ending=ExitStatus.WAITING) == [1, 2, 3, 4, 7]


@pytest.mark.parametrize("wrong_hours", [0, 9000, -9000])
def test_a_search_reads_only_its_period_even_if_the_clock_was_wrong(tmp_path, wrong_hours):
    def to_time(hours):
        return FIXED_NOW_MS + hours * 3_600_000

    for hour in range(1, 21):
        is_wrong = hour in {10, 11}
        write_audit_file(tmp_path / "audit", make_audit_block(hour, time=to_time(hour + is_wrong * wrong_hours)))
    numbers = [entry.number for entry in StoredTrail("", tmp_path / "audit").read_entries(to_time(7), to_time(13))]
    assert {7, 8, 9, 12, 13} <= set(numbers)
    assert numbers[-1] == 14


@pytest.mark.parametrize(
    ("missing", "ahead", "first_listed"),
    [((), (), 16), ((1, 2), (), 16), ((9,), (), 8), ((), (14, 15), 13)],
    ids=["whole", "pruned", "old file lost", "clock was ahead"],
)
def test_a_search_lists_an_archive_only_from_its_start(tmp_path, capsys, monkeypatch, missing, ahead, first_listed):
    (tmp_path / "archive").mkdir()
    archive = open_archive(str(tmp_path / "archive"))
    for hour in range(1, 21):
        time = FIXED_NOW_MS + (hour + 9000 * (hour in ahead)) * 3_600_000
        write_audit_file(tmp_path / "audit", make_audit_block(hour, time=time))
        if hour not in missing:
            archive.store(
                make_module_identity("module-1").id.hex(), hour, (tmp_path / f"audit/{hour}.log").read_bytes()
            )
    listed = []
    list_numbers = Archive.list_audit_file_numbers

    def record_listing(*arguments):
        listed.extend(list_numbers(*arguments))
        return listed

    monkeypatch.setattr(Archive, "list_audit_file_numbers", record_listing)
    monkeypatch.setattr("keystead.admin.audit.stored_trail._FILES_PER_LISTING_PAGE", 2)
    since = format_time(FIXED_NOW_MS + 17 * 3_600_000)
    shown = Shell(tmp_path / "none", capsys).list_shown_requests("--archive", archive.name, "--since", since)
    assert sorted(shown) == [*ahead, 17, 18, 19, 20]
    assert listed[0] == first_listed


def test_an_emptied_directory_in_an_archive_fails_verification(shell, archive):
    next(archive.glob("*-2/*")).unlink()
    assert "-2 is missing" in shell("verify", "--archive", str(archive), ending=ExitStatus.FAILED)


@pytest.mark.parametrize(("source", "reason"), [("module-1", "is a copy of file 1"), ("module-2", "another module's")])
def test_a_misplaced_file_is_named_and_its_records_are_not_shown(shell, data, source, reason):
    (data / "module-1/audit/2.log").write_bytes((data / source / "audit/1.log").read_bytes())
    assert reason in shell("verify", ending=ExitStatus.FAILED)
    reports = run_twice(
        lambda _group, *words: subprocess.CompletedProcess(words, 0, shell(*words)), "audit verify", "--acknowledge"
    )
    assert [trails[0]["breaks"] for trails in reports] == [[[2, 2]]] * 2
    assert shell.list_shown_requests(ending=ExitStatus.WAITING) == [1, 2, 3, 4]


def test_the_file_after_a_damaged_one_is_still_read(shell, data):
    make_byte_changer((3).to_bytes(16, "big"))(data / "module-1/audit")
    shell("verify", "--acknowledge")
    assert shell.list_shown_requests(ending=ExitStatus.WAITING) == [1, 2, 4, 5, 6]
    assert shell.list_shown_requests("--since", format_second(6)) == [6]


def test_a_truncated_archive_file_is_named(shell: Shell, archive: Path) -> None:
    file = archive / make_module_identity("module-1").id.hex() / format_audit_file_name(2)
    file.with_suffix(".log.gz").write_bytes(gzip.compress(file.read_bytes())[:-100])
    file.unlink()
    message = shell("verify", "--archive", str(archive), ending=ExitStatus.FAILED)
    assert "broken in file 2" in message
    assert file.name in message


def test_a_search_of_a_pruned_archive_names_each_writer_once(data, archive, capsys) -> None:
    writer = make_module_identity("module-1").id.hex()
    (archive / writer / format_audit_file_name(1)).unlink()
    assert run_cli(["audit", "show", "--data", str(data), "--archive", str(archive), "--principal", "user/nobody"]) == 6
    messages = capsys.readouterr().err
    assert "older records of module-1 may have been pruned" in messages
    assert "add --archive" not in messages
    assert "in the audit trails of module-1, module-2\n" in messages


def test_the_json_output_has_the_words_that_people_read(data, capsys) -> None:
    remove_middle_file(data / "module-1/audit")
    assert run_cli(["audit", "verify", "--json", "--data", str(data)]) == ExitStatus.FAILED
    assert json.loads(capsys.readouterr().out)[0]["trouble"].startswith("broken in file 1 after record 2")


SEARCHES = pytest.mark.parametrize("command", [("audit", "show"), ("usage",), ("usage", "--json")])


@SEARCHES
@pytest.mark.parametrize("lost", ["*.log", "2.log"])
def test_a_search_notices_that_a_stopped_module_has_lost_its_newest_files(data, capsys, command, lost):
    directory = data / "module-2" / "audit"
    log = HostLog(directory)
    trail = resume_trail(log, make_module_identity("module-2").signing)
    trail.record(make_audit_block(7))
    trail.sign()
    log.close()
    search = [*command, "--data", str(data)]
    assert run_cli(search) == ExitStatus.DONE
    assert "may be missing" not in capsys.readouterr().err

    for file in directory.glob(lost):
        file.unlink()
    assert run_cli(search) == ExitStatus.WAITING
    assert "records of module-2 may be missing" in capsys.readouterr().err


@SEARCHES
def test_a_search_that_reaches_back_to_archived_files_is_incomplete(data, archive, capsys, command):
    search = [*command, "--data", str(data)]
    assert run_cli([*search, "--since", "2001-01-01"]) == ExitStatus.WAITING
    output, messages = capsys.readouterr()
    assert "Encrypt" in output
    assert "older records of module-1 are not here" in messages

    assert run_cli(search) == ExitStatus.WAITING
    assert "older records of module-1 are not here" in capsys.readouterr().err

    assert run_cli([*search, "--since", "2001-01-01", "--archive", str(archive)]) == ExitStatus.DONE
    assert run_cli([*search, "--since", format_time(FIXED_NOW_MS + 6000)]) == ExitStatus.DONE
    assert "older records" not in capsys.readouterr().err


def test_a_restored_trail_does_not_make_up_for_pruned_files(shell, archive):
    (archive / make_module_identity("module-1").id.hex() / format_audit_file_name(1)).unlink()
    assert "pruned" in shell("show", "--since", "2001-01-01", "--archive", str(archive), ending=ExitStatus.WAITING)


def test_a_verification_names_other_hosts_only_if_there_are_any(data, capsys):
    assert run_cli(["audit", "verify", "--data", str(data)]) == ExitStatus.DONE
    assert "other hosts" not in "".join(capsys.readouterr())
    (data / "link").mkdir()
    assert run_cli(["audit", "verify", "--data", str(data)]) == ExitStatus.DONE
    assert "other hosts' trails were not verified" in capsys.readouterr().err


@SEARCHES
@pytest.mark.parametrize("period", [(), ("--since", "2001-01-01")])
def test_a_search_names_a_restore_and_other_hosts(data, capsys, monkeypatch, command, period):
    monkeypatch.setattr(trails, "read_restore_point", lambda _: RestorePoint(FIXED_NOW_MS))
    (data / "link").mkdir()
    assert run_cli([*command, *period, "--data", str(data)]) == ExitStatus.WAITING
    messages = capsys.readouterr().err
    assert "this host was restored" in messages
    assert "other hosts' trails were not searched" in messages


def test_a_restore_is_recorded_even_if_no_user_was_ever_changed(tmp_path):
    (tmp_path / "authentication").mkdir()
    record_restore_point(tmp_path)
    assert trails.read_restore_point(tmp_path).time


def test_an_operation_includes_its_batches_and_other_forms(shell, data):
    actions = ("Decrypt", "Keystead.DecryptBatch", "Keystead.Encrypt", "Keystead.EncryptBatch", "ReEncrypt")
    blocks = [make_signed_block(number, LEAKED, action) for number, action in enumerate(actions, 20)]
    write_audit_file(data / "module-1" / "audit", *blocks)
    show = partial(shell.list_shown_requests, "--since", format_second(20), "--operation")
    assert (show("Decrypt"), show("Encrypt"), show("Keystead.EncryptBatch")) == ([20, 21], [22, 23], [23])


def test_an_unused_module_of_this_host_does_not_leave_an_archive_unverified(shell, data, archive):
    (data / "module-2" / "audit" / "1.log").unlink()
    assert "module-2: no records yet" in shell("verify", "--archive", str(archive))


def test_a_copied_trail_must_belong_to_the_named_installation(shell, tmp_path):
    write_audit_file(tmp_path / "foreign", make_audit_block(1), by="stranger")
    assert "does not list" in shell("verify", "--trail", str(tmp_path / "foreign"), ending=ExitStatus.FAILED)


@pytest.mark.parametrize("options", [(), ("--data", "mistyped")])
def test_signers_that_were_not_checked_are_reported_as_such(archive, tmp_path, capsys, monkeypatch, options):
    monkeypatch.chdir(tmp_path)
    for source in (("--archive", str(archive)), ("--trail", "restored")):
        assert run_cli(["audit", "verify", "--json", *source, *options]) == ExitStatus.WAITING
        output, messages = capsys.readouterr()
        assert {report["domain"] for report in json.loads(output)} == {""}
        assert {report["conclusion"]["verdict"] for report in json.loads(output)} == {"partial"}
        assert "the signers were not checked" in messages
        assert ("mistyped" in messages) == bool(options)
