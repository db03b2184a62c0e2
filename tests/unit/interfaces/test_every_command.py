"""Checks that all commands have help, ``--json`` and documented exit statuses."""

import errno
import json
import os
from collections.abc import Mapping
from pathlib import Path

import pytest
from typer.core import TyperArgument, TyperGroup, TyperOption

from keystead import __version__
from keystead.cli.app import HELP_PANELS, HELP_PANELS_BY_GROUP, build_cli, run_cli
from keystead.errors import OperatorError
from keystead.host.exit_status import EXIT_STATUS_DESCRIPTIONS, EXIT_STATUSES
from keystead.host.terminal import ExitStatus
from keystead.transport.modules import module_client
from tests.unit.interfaces.commands import COMMANDS_BY_PATH, Path_

COMMANDS_WITHOUT_JSON = {("up",), ("serve",), ("help",), ("host", "step")}
"""Commands that run until they are stopped, or have only one kind of output."""
MISSING_DATA_OPTIONS = ("--data", "nowhere")
MISSING_PROFILE_OPTIONS = ("--profile", "of-nobody")
LEAF_COMMAND_PATHS = [path for path, command in COMMANDS_BY_PATH.items() if not isinstance(command, TyperGroup)] + [
    ("backup",)
]

FAILURES: Mapping[str, tuple[tuple[str, ...], ExitStatus]] = {
    "up": (("--host", "192.0.2.1"), ExitStatus.REFUSED),
    "init": (("--operator-key", "key", "--host", "192.0.2.1"), ExitStatus.REFUSED),
    "join": (("none.json", "--name", "host-b", "--address", "host-b:7601"), ExitStatus.NOT_FOUND),
    "host invite": (("new.json", "--address", "host-a:7601", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host add": (("host-b", "--via", "host-a", "--key", "none"), ExitStatus.NOT_FOUND),
    "host remove": (("host-b", "--via", "host-a"), ExitStatus.USAGE),
    "host step": (("0.0.0",), ExitStatus.REFUSED),
    "host fingerprints": (("--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host settings request": (("new", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host settings send": (("taken", "--fingerprint", "0", "--root", "nowhere"), ExitStatus.REFUSED),
    "host settings receive": (("taken", "--fingerprint", "0", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host accept": (("none.json", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host grow": (("--name", "host-a", "--address", "localhost"), ExitStatus.FAILED),
    "host password": (("none", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host emergency on": (("--expires", "8d"), ExitStatus.USAGE),
    "host emergency off": ((), ExitStatus.NOT_FOUND),
    "host endpoint": (("--port", "443", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host trust add": (("none", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host trust share": (("--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host trust renew": (("--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host trust switch": (("--yes", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host trust retire": (("--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host declare-encryption": (("", "--root", "nowhere"), ExitStatus.USAGE),
    "host remove-operator-key": (("none", "--copy-sha256", "0", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host admit": (("--key", "none"), ExitStatus.USAGE),
    "host cores": (("4", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host add-service storage": (
        ("--object-store", "https://s3.example", "--object-store-credentials", "none", "--root", "nowhere"),
        ExitStatus.NOT_FOUND,
    ),
    "host add-service identity": (("--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host add-service kmip": (("--root", "nowhere"), ExitStatus.NOT_FOUND),
    "kmip add-client": (("nas", "--output", "nas", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "kmip renew": (("nas", "--certificate", "taken", *MISSING_DATA_OPTIONS), ExitStatus.REFUSED),
    "kmip revoke": (("nas", *MISSING_DATA_OPTIONS), ExitStatus.USAGE),
    "kmip restore-policy": (("nas", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "kmip add-rsa-certificate": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "kmip add-to-kubernetes": (("none", "--output", "new"), ExitStatus.NOT_FOUND),
    "kmip import": (
        ("old", "--source-ca=a", "--certificate=b", "--key=c", *MISSING_DATA_OPTIONS),
        ExitStatus.NOT_FOUND,
    ),
    "kmip list-clients": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "kmip create-key": (("ceph", "photos", "--bits", "100", *MISSING_PROFILE_OPTIONS), ExitStatus.USAGE),
    "host add-service events": (("--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host add-service fetcher": (("--issuer-host", "issuer.example", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host add-service audit": (("--audit-archive", "/archive", "--root", "nowhere"), ExitStatus.NOT_FOUND),
    "host add-service keystores": (("--root", "nowhere"), ExitStatus.NOT_FOUND),
    "env": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "help": (("--", "--version"), ExitStatus.USAGE),
    "console": (MISSING_PROFILE_OPTIONS, ExitStatus.NOT_FOUND),
    "encrypt": (("none", "--key", "payroll", "--output", "new", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "decrypt": (("taken", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key create": (("two words", *MISSING_PROFILE_OPTIONS), ExitStatus.USAGE),
    "reencrypt": (("taken", "--mode", "rw"), ExitStatus.USAGE),
    "inspect": (("taken",), ExitStatus.FAILED),
    "key import": (("payroll", "none"), ExitStatus.NOT_FOUND),
    "key delete": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key undelete": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key list": (MISSING_PROFILE_OPTIONS, ExitStatus.NOT_FOUND),
    "sign": (("none", "--key", "releases"), ExitStatus.NOT_FOUND),
    "verify": (("none",), ExitStatus.USAGE),
    "key public": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key show": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key tag": (("payroll", "team=red", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key name": (("payroll", "wages", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key who": (("payroll", "--since", "soon", *MISSING_PROFILE_OPTIONS), ExitStatus.USAGE),
    "access grant": (("ada", "--key", "payroll", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "access import": (("taken",), ExitStatus.REFUSED),
    "access who": (("payroll", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "access issue": (("ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "access retire": (("ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "access list": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "access revoke": (("ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "key rotate": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key disable": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key enable": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key allow": (("payroll", "shred", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key shred": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.NOT_FOUND),
    "key suspend": (("payroll", "--sealed-key", "taken", *MISSING_PROFILE_OPTIONS), ExitStatus.REFUSED),
    "key reinstate": (("payroll", *MISSING_PROFILE_OPTIONS), ExitStatus.USAGE),
    "client-model": (("--directory", "taken"), ExitStatus.FAILED),
    "signer": (("--register", "alice", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "status": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "health": (("--config", "none.toml"), ExitStatus.NOT_FOUND),
    "identify": (("unix:nobody.sock",), ExitStatus.UNREACHABLE),
    "restore": (("none.backup", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "objects check-store": (("--object-store", "http://127.0.0.1", "--credentials", "none"), ExitStatus.FAILED),
    "objects decrypt": (
        ("s3://documents/plans", "plans", "--object-store", "http://127.0.0.1", "--credentials", "none"),
        ExitStatus.FAILED,
    ),
    "objects repair": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "objects rewrap": (("documents",), ExitStatus.USAGE),
    "usage": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "serve": (("module", "--config", "none.toml"), ExitStatus.FAILED),
    "domain show": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "domain status": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "domain history": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "domain install": (("none.approved", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "domain request add-domain-key": ((), ExitStatus.NOT_FOUND),
    "domain request retire-domain-key": (("00",), ExitStatus.NOT_FOUND),
    "domain request reinstate-domain-key": (("00",), ExitStatus.NOT_FOUND),
    "domain request drop-domain-key": (("00",), ExitStatus.NOT_FOUND),
    "domain request add-module": (("module-3", "unix:nobody.sock"), ExitStatus.NOT_FOUND),
    "domain request add-host": (("none.json",), ExitStatus.NOT_FOUND),
    "domain request remove-host": (("host-b",), ExitStatus.NOT_FOUND),
    "domain request share-rotation": ((), ExitStatus.NOT_FOUND),
    "domain request remove-module": (("module-3",), ExitStatus.NOT_FOUND),
    "domain request add-operator": (("ada", "none.pub"), ExitStatus.NOT_FOUND),
    "domain request remove-operator": (("ada",), ExitStatus.NOT_FOUND),
    "domain request change-rules": (("--constitutional", "1 of (ada)"), ExitStatus.NOT_FOUND),
    "domain request change-parameters": (("--retirement", "soon"), ExitStatus.USAGE),
    "domain request renew-holder": (("unix:nobody.sock",), ExitStatus.NOT_FOUND),
    "domain request record-destruction": (("unix:nobody.sock",), ExitStatus.NOT_FOUND),
    "domain request abandon": ((), ExitStatus.NOT_FOUND),
    "domain request set-attributes": (("module-1", "place=frankfurt"), ExitStatus.NOT_FOUND),
    "domain request demand-attributes": (("modules", "place=frankfurt"), ExitStatus.NOT_FOUND),
    "domain request undelete-keys": (("11111111-1111-8111-8111-111111111111",), ExitStatus.NOT_FOUND),
    "domain request discard-damaged": (("11111111-1111-8111-8111-111111111111",), ExitStatus.NOT_FOUND),
    "domain request recover": (("module-1",), ExitStatus.NOT_FOUND),
    "operator show": (("none.request", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "operator sign": (("none.request", "--key", "none"), ExitStatus.NOT_FOUND),
    "operator gather": (("none.request", "none.sig", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "operator keygen": (("taken",), ExitStatus.REFUSED),
    "login": (
        ("arn:aws:iam::111122223333:role/app", "--issuer", "nowhere", "--client-id", "cli", "--url", "nowhere"),
        ExitStatus.REFUSED,
    ),
    "module add": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "module remove": (("module-1", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "policy explain": (
        ("none.json", "--principal", "arn:aws:iam::111122223333:user/ada", "--action", "kms:Decrypt"),
        ExitStatus.NOT_FOUND,
    ),
    "principal put": (("user/ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal update": (("user/ada", "--tag", "team=red", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal key": (("user/ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal session": (("role/app", "--name", "ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal end-sessions": (("user/ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal revoke": (("AKIANOBODY", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal remove": (("user/ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal issuer put": (
        ("issuer.example", "--keys", "none.json", "--audience", "a", *MISSING_DATA_OPTIONS),
        ExitStatus.NOT_FOUND,
    ),
    "principal issuer remove": (("issuer.example", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal issuer list": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "principal show": (("user/ada", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "principal list": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "principal check": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "principal replace-keys": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "principal reinstate": (("restored", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "shred finish": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "shred receipt": (("00000000-0000-4000-8000-000000000000", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "shred verify": (("none.receipt", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "repository move": (("postgresql://localhost/keys", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "repository confirm-clock": (("--yes", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "take-over": (("--yes", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "repository losses": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "repository recover": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "repository accept-loss": (("--yes", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "rotation status": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "rotation throttle": (("7", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "rotation begin": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "rotation pause": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "rotation resume": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "rotation abort": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "rotation waive-backup": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "upgrade status": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "upgrade host": ((), ExitStatus.NOT_FOUND),
    "upgrade finish": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "upgrade undo": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "recovery make": (("medium", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "recovery offer": (("medium", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "recovery attest": (("medium", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "recovery begin": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "recovery finish": (("none.approved", "medium", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "audit show": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "audit verify": (("--trail", "nowhere"), ExitStatus.NOT_FOUND),
    "backup": ((), ExitStatus.USAGE),
    "backup continuous": (("--off", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "backup setup": (("--to", ".", "--recovery-key", "key", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "backup now": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "backup list": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "backup write": (MISSING_DATA_OPTIONS, ExitStatus.NOT_FOUND),
    "backup drill": (("--from", ".", "--recovery-key", "none.key"), ExitStatus.NOT_FOUND),
    "backup fetch": (("--recovery-key", "key", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "backup keygen": (("--recovery-key", "key", "--output", "key"), ExitStatus.REFUSED),
    "backup recipient add": (("--recovery-key", "key", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "backup recipient replace": (("--recovery-key", "key", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "backup recipient remove": (("0", *MISSING_DATA_OPTIONS), ExitStatus.NOT_FOUND),
    "backup verify": (("none.backup",), ExitStatus.NOT_FOUND),
}
"""One failing call of each command without a service, and its exit status."""


@pytest.fixture(autouse=True)
def scratch_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Start in a directory with one file, whose name is taken; do not wait long for absent modules."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "taken").touch()
    monkeypatch.setattr(module_client, "CALL_TIMEOUT_SECONDS", 0.01)


@pytest.mark.parametrize("path", COMMANDS_BY_PATH, ids=" ".join)
def test_every_command_option_and_argument_is_explained(path: Path_) -> None:
    """Every command, option and argument has a help text."""
    command = COMMANDS_BY_PATH[path]
    assert command.help
    for parameter in command.params:
        assert isinstance(parameter, TyperOption | TyperArgument)
        assert parameter.help, parameter.name


@pytest.mark.slow
@pytest.mark.parametrize("path", COMMANDS_BY_PATH, ids=" ".join)
def test_every_command_has_help_by_its_short_name(path: Path_, capsys: pytest.CaptureFixture[str]) -> None:
    """``-h`` prints the same as ``--help``."""
    assert run_cli([*path, "-h"]) == 0
    helped = capsys.readouterr().out
    assert run_cli([*path, "--help"]) == 0
    assert helped == capsys.readouterr().out
    assert "Usage: " in helped


def test_the_help_lists_each_command_under_the_people_who_need_it(capsys: pytest.CaptureFixture[str]) -> None:
    assert sorted(name for names in HELP_PANELS.values() for name in names) == sorted(build_cli().commands)
    assert run_cli(["--help"]) == ExitStatus.DONE
    printed = capsys.readouterr().out
    positions = [printed.index(heading) for heading in HELP_PANELS]
    assert positions == sorted(positions)
    assert positions[0] < printed.index(" encrypt ") < positions[1]


@pytest.mark.parametrize("arguments", [["--help"], []])
def test_the_help_fits_on_a_screen_with_one_line_for_each_command(arguments, capsys):
    run_cli(arguments)
    lines = capsys.readouterr().out.rstrip().splitlines()
    assert len(lines) <= 55
    assert max(map(len, lines)) <= 80
    listed = [line.split()[0] for line in lines if line.startswith("  ")]
    assert sorted(name for name in listed if not name.startswith("-")) == sorted(build_cli().commands)
    assert {"--version", "--namespace", "--context"} < set(listed)


def test_the_help_for_backups_begins_with_the_recommended_way(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_cli(["backup", "--help"]) == ExitStatus.DONE
    assert "keystead backup setup" in capsys.readouterr().out.partition("Options")[0]


@pytest.mark.parametrize("command", ["up", "init", "join"])
def test_the_help_for_setting_up_a_host_groups_all_but_the_general_options(command: str) -> None:
    ungrouped = {option.opts[0] for option in build_cli(command).commands[command].params if not option.rich_help_panel}
    assert ungrouped <= {"invitation", "--data", "--dev", "--layout", "--root", "--credentials", "--start", "--json"}


@pytest.mark.parametrize("group", HELP_PANELS_BY_GROUP)
def test_the_help_of_a_large_group_has_a_heading_for_each_command(group: str) -> None:
    commands = build_cli().commands[group].commands
    shown = [(command.rich_help_panel, name) for name, command in commands.items() if not command.hidden]
    assert shown == [(panel, name) for panel, names in HELP_PANELS_BY_GROUP[group].items() for name in names]


@pytest.mark.parametrize("words", [[], ["key"], ["key", "create"], ["up"]], ids=" ".join)
def test_the_help_command_prints_the_same_as_the_option(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run_cli(["help", *words]) == ExitStatus.DONE
    printed = capsys.readouterr().out
    run_cli([*words, "--help"])
    assert printed == capsys.readouterr().out


def test_help_for_an_unknown_command_is_a_usage_error() -> None:
    assert run_cli(["help", "unknown"]) == ExitStatus.USAGE


def test_the_version_command_prints_the_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_cli(["version"]) == run_cli(["--version"]) == ExitStatus.DONE
    assert capsys.readouterr().out == f"keystead {__version__}\n" * 2
    run_cli(["version", "--json"])
    assert json.loads(capsys.readouterr().out) == {"version": __version__}


@pytest.mark.parametrize("path", LEAF_COMMAND_PATHS, ids=" ".join)
def test_every_command_with_a_result_offers_json_output(path: Path_) -> None:
    """The option belongs to the command, or to the group before it."""
    commands = [COMMANDS_BY_PATH[path[:length]] for length in range(1, len(path) + 1)]
    has = any("--json" in parameter.opts for command in commands for parameter in command.params)
    assert has is (path not in COMMANDS_WITHOUT_JSON)


def test_an_unreadable_file_of_another_user_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The message names the file and says who can read it. The error is simulated, since root can read every file."""

    def refused(path: Path) -> bytes:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    (tmp_path / "run").mkdir()
    monkeypatch.setattr(Path, "read_bytes", refused)
    assert run_cli(["env", "--data", str(tmp_path)]) == ExitStatus.NOT_FOUND
    told = capsys.readouterr().err
    assert f"Permission denied: {tmp_path / 'run' / 'endpoint.json'}" in told
    assert "as the owner of that file" in told


def test_every_command_is_in_the_table_of_failures() -> None:
    """Only ``version`` cannot fail."""
    assert sorted([*FAILURES, "version"]) == sorted(map(" ".join, LEAF_COMMAND_PATHS))


@pytest.mark.parametrize("command", FAILURES)
def test_every_error_ends_with_what_to_do_next(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Errors go to standard error, start in lower case, have no full stop, and set the exit status."""
    arguments, ending = FAILURES[command]
    words = command.split()
    if words[:2] == ["domain", "request"]:
        words[2:2] = MISSING_DATA_OPTIONS
    assert run_cli([*words, *arguments]) == ending
    printed = capsys.readouterr()
    assert printed.out == ""
    told = printed.err.removeprefix("keystead: ").rstrip("\n")
    problem, _, next_step = told.partition("; " if command == "serve" else "\n  ")
    for sentence in (problem, next_step):
        assert sentence
        assert sentence[0] == sentence[0].lower()
        assert not sentence.endswith(".")


@pytest.mark.parametrize("path", LEAF_COMMAND_PATHS, ids=" ".join)
def test_an_unknown_option_is_a_usage_error(path: Path_, capsys: pytest.CaptureFixture[str]) -> None:
    """An unknown option is reported before anything is done."""
    assert run_cli([*path, "--no-such-option"]) == ExitStatus.USAGE
    assert "--no-such-option" in capsys.readouterr().err


def test_every_exit_status_is_described_and_every_error_type_has_its_own() -> None:
    """Each exit status has a meaning, and each kind of error its own status."""
    assert set(EXIT_STATUS_DESCRIPTIONS) == set(ExitStatus)
    assert set(EXIT_STATUSES) == {OperatorError, *OperatorError.__subclasses__()}
    assert len(set(EXIT_STATUSES.values())) == len(EXIT_STATUSES)


def test_json_is_the_only_thing_on_standard_output(capsys: pytest.CaptureFixture[str]) -> None:
    """Messages for people go to standard error."""
    assert run_cli(["operator", "keygen", "key", "--comment", "ada", "--json"]) == ExitStatus.DONE
    printed = capsys.readouterr()
    report = json.loads(printed.out)
    assert (report["key"], report["public"]) == ("key", Path("key.pub").read_text().strip())
    assert report["fingerprint"] in printed.err
