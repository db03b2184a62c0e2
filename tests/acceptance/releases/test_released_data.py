"""This version opens everything that released versions stored; ``tests/releases/README.md`` describes the archives."""

import asyncio
import json
import shlex
import shutil
import sqlite3
import ssl
import time
import tomllib
from collections.abc import Mapping
from contextlib import closing
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from keystead.admin.common.identity_store import open_identity_store
from keystead.admin.provision.optional_identity import check_identity_service_listed
from keystead.backup.state.copy_mark import describe_copy, is_hidden
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.transport.clients.coordinator_client import fetch_status
from keystead.transport.unix import UnixNetwork
from tests.acceptance.kmip_setup import KMIP_OPTIONS
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import ProductionHost, retry_until_success
from tests.acceptance.released import (
    DAY_SECONDS,
    ReleasedInstallation,
    assert_audit_trails_are_intact,
    assert_complete,
    assert_responses_are_unchanged,
    call_or_get_error,
    find_differences,
    run_database,
    run_service,
    run_successfully,
)
from tests.acceptance.released_requests import Caller
from tests.acceptance.service import (
    ON_POSTGRESQL,
    REPOSITORY,
    Service,
    only_sqlite,
    read_status_json,
    run_keystead_command,
    running_keystead,
)
from tests.acceptance.shifted_clock import shift_clock
from tests.backup_files import write_copy
from tests.release_files import find_last_release_file
from tests.simulators.soft_hsm import LIBRARY, require_soft_hsm

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

RELEASES = REPOSITORY / "tests" / "releases"
LAST_ARCHIVE = find_last_release_file("*/installation.tar.xz")
SINGLE_HOST_ARCHIVES = ("installation", "dropped", "unfinished", "finished", "development", "unencrypted")
JOURNAL_ARCHIVE = RELEASES / "4" / "installation.tar.xz"
TARGET_ARCHIVE = RELEASES / "5" / "installation.tar.xz"
TOMBSTONE_ARCHIVE = RELEASES / "6" / "installation.tar.xz"
CLOCK_ARCHIVE = RELEASES / "7" / "installation.tar.xz"
BOUNDED_ARCHIVE = RELEASES / "8" / "installation.tar.xz"
SALTED_ARCHIVE = RELEASES / "9" / "installation.tar.xz"
DRILLED_ARCHIVE = RELEASES / "10" / "installation.tar.xz"
STATEMENT_ARCHIVE = RELEASES / "10" / "finished.tar.xz"
RENAMED_TARGET_ARCHIVE = RELEASES / "11" / "installation.tar.xz"
HEALED_ARCHIVE = RELEASES / "12" / "installation.tar.xz"
RECOVERY_ARCHIVES = [RELEASES / "1" / "installation.tar.xz", *sorted(RELEASES.glob("*/recovery.tar.xz"))]
IDENTITY_OPTIONS = ("--identity", "--identity-port", "0")


@pytest.fixture
def released(request: pytest.FixtureRequest, tmp_path: Path) -> ReleasedInstallation:
    """Return a copy of the archive that the test names."""
    return ReleasedInstallation(request.param, tmp_path)


def parametrize_archives(*archives: Path, soak: tuple[str, ...] = ()) -> pytest.MarkDecorator:
    """Run a test once for each archive. Only ``make soak`` runs it for the test IDs in ``soak``."""
    cases = []
    for archive in archives:
        name = f"{archive.parent.name}-{archive.name.partition('.')[0]}"
        marks = [pytest.mark.soak] if name in soak else []
        if archive == LAST_ARCHIVE:
            marks.append(pytest.mark.essential)
        cases.append(pytest.param(archive, id=name, marks=marks))
    return pytest.mark.parametrize("released", cases, indirect=True)


def describe_structure(answer: Any) -> Any:
    """Return the members of an answer with their types; for a list, those of its first entry."""
    if isinstance(answer, dict):
        return {name: describe_structure(value) for name, value in answer.items()}
    if isinstance(answer, list):
        return {"entries": describe_structure(answer[0])} if answer else {}
    return type(answer).__name__


def assert_commands_have_the_same_output(release: Path, data: Path) -> None:
    """The output with ``--json`` has the same members with the same types."""
    for command, then in json.loads((release / "answers.json").read_text()).items():
        if ON_POSTGRESQL and command == "env":
            then.pop("AWS_ENDPOINT_URL_S3", None)  # these installations run no storage service
        ended = run_keystead_command(*command.split(), "--data", str(data), "--json")
        assert ended.returncode in {ExitStatus.DONE, ExitStatus.WAITING}, ended.stderr
        now = json.loads(ended.stdout.partition("\n{")[0])
        assert list(find_differences(describe_structure(then), describe_structure(now), command)) == []


def assert_make_up_works(released: ReleasedInstallation, service: Service) -> None:
    """Nothing that ``--dev`` turns on is broken. If it leaves the identity service off, its advice turns it on."""
    caller = Caller(service, service.environment["AWS_DEFAULT_REGION"], released.then["credentials"]["root"])
    assert caller.call("sts", "GetCallerIdentity", {})["Arn"][0].endswith(":root")
    run_successfully("status", "--data", released.data)
    predates_identity_service = released.release.name in {"1", "2"}
    assert (service.environment["AWS_ENDPOINT_URL_IAM"] == service.endpoint) == predates_identity_service
    if predates_identity_service:
        (advice,) = [line.partition("run: ")[2] for line in service.lines if "to turn them on" in line]
        finish, request = map(shlex.split, advice.split(" && "))
        assert shutil.which(finish[0])
        assert not open_identity_store(HostDisk(released.data / "authentication")).has_rotatable_keys
        run_successfully(*finish[1:], "--yes")
        assert open_identity_store(HostDisk(released.data / "authentication")).has_rotatable_keys
        run_successfully(*request[1:])
        domain = tomllib.loads((released.data / "installation.toml").read_text())["domain"]
        assert check_identity_service_listed(released.data, domain)


@parametrize_archives(
    *[archive for name in SINGLE_HOST_ARCHIVES for archive in sorted(RELEASES.glob(f"*/{name}.tar.xz"))],
    soak=("4-finished", "4-development", "12-finished"),
)
def test_a_released_data_directory_opens(released: ReleasedInstallation) -> None:
    """With keys, users, domain documents, shredded and suspended keys, and audit trails."""
    if ON_POSTGRESQL:
        released.omit_objects()  # the installation is moved there, and its objects are not
    has_backups = bool(released.then["backups"] or released.then.get("restores"))
    is_main_archive = has_backups and released.archive.name == "installation.tar.xz"
    if is_main_archive:  # start it as make up does; its backups are started without --dev
        released.then["options"] = ["--dev", *(option for option in released.then["options"] if option != "--identity")]
    assert_audit_trails_are_intact(released)
    with run_service(released) as service:
        assert_complete(released, service)
        for receipt in set(released.folder.glob("*.receipt")) - {released.folder / "forged.receipt"}:
            run_successfully("shred", "verify", receipt, "--data", released.data)
        if released.archive == LAST_ARCHIVE:
            assert_commands_have_the_same_output(released.release, released.data)
        write_copy(released.data, released.folder)
        if is_main_archive:
            assert_make_up_works(released, service)
    assert_audit_trails_are_intact(released)


@parametrize_archives(*sorted(RELEASES.glob("[1-4]/installation.tar.xz")), soak=("4-installation",))
def test_released_backups_are_restored(released: ReleasedInstallation) -> None:
    """The backups of all regions together restore the whole installation."""
    released.omit_objects()
    released.then |= {"keys": released.then.get("keys_in_backups", released.then["keys"])}
    released.then |= released.then.get("in_backups", {})
    released.omit_usage()
    for name, region in sorted(released.then["backups"].items(), key=lambda backup: backup[1]):
        run_successfully("backup", "verify", released.folder / name)
        run_successfully("restore", released.folder / name, "--data", released.folder / "restored" / region)
    with run_service(released, released.folder / "restored") as service:
        assert_complete(released, service)


@parametrize_archives(JOURNAL_ARCHIVE)
@pytest.mark.parametrize("moment", ["end", pytest.param("in between", marks=pytest.mark.soak)])
def test_a_released_continuous_backup_is_restored(released: ReleasedInstallation, moment: str) -> None:
    """Its segments include a rotation of the domain key."""
    expect_only_keys_and_identities(released)
    (backup,) = released.then["backups"]
    data = released.folder / "restored"
    restore = ("restore", released.folder / backup, "--changes-from", released.folder / "changes", "--data", data)
    if moment == "end":
        report = json.loads(run_successfully(*restore, "--json"))
        assert list(find_differences(released.then["changes"], report["changes"])) == []
    else:
        released.then |= released.then["in_between"]
        expect_revoked_access_keys(released, "ben")  # by a later segment, which the restore knows
        run_successfully(*restore, "--until", released.then["time"])
    with run_service(released, data) as service:
        retry_until_success(lambda: assert_rotation_is_installed(released, service))
        assert_complete(released, service)


@pytest.mark.parametrize(
    ("released", "source"),
    [
        pytest.param(TARGET_ARCHIVE, "newest", id="5-newest"),
        pytest.param(TARGET_ARCHIVE, "predecessor", id="5-predecessor", marks=pytest.mark.soak),
        pytest.param(TARGET_ARCHIVE, "job", id="5-job", marks=pytest.mark.soak),
        pytest.param(CLOCK_ARCHIVE, "newest", id="7-newest", marks=pytest.mark.soak),
        pytest.param(BOUNDED_ARCHIVE, "newest", id="8-newest"),
        pytest.param(SALTED_ARCHIVE, "newest", id="9-newest"),
        pytest.param(DRILLED_ARCHIVE, "newest", id="10-newest"),
        pytest.param(RENAMED_TARGET_ARCHIVE, "newest", id="11-newest"),
        pytest.param(RELEASES / "11" / "unencrypted.tar.xz", "unencrypted", id="11-unencrypted"),
        pytest.param(RELEASES / "11" / "unencrypted.tar.xz", "changes", id="11-changes"),
        pytest.param(RELEASES / "11" / "unfinished.tar.xz", "unencrypted", id="11-level-9", marks=pytest.mark.soak),
        pytest.param(RELEASES / "11" / "finished.tar.xz", "job", id="11-job"),
        pytest.param(RELEASES / "11" / "finished.tar.xz", "set-aside", id="11-set-aside", marks=pytest.mark.soak),
        pytest.param(HEALED_ARCHIVE, "newest", id="12-newest", marks=pytest.mark.essential),
        pytest.param(HEALED_ARCHIVE, "copy", id="12-copy", marks=pytest.mark.soak),
        pytest.param(RELEASES / "12" / "finished.tar.xz", "newest", id="12-upgraded", marks=pytest.mark.soak),
        pytest.param(RELEASES / "12" / "options.tar.xz", "newest", id="12-two-regions"),
        pytest.param(RELEASES / "12" / "host.tar.xz", "newest", id="12-host", marks=pytest.mark.soak),
        pytest.param(RELEASES / "9" / "database.tar.xz", "job", id="9-job", marks=pytest.mark.soak),
    ],
    indirect=["released"],
)
def test_a_released_backup_of_any_kind_is_restored(released: ReleasedInstallation, source: str) -> None:
    for lost in filter(Path.exists, (released.data, released.folder / "restored")):
        shutil.rmtree(lost)
    released.then |= released.then["restores"][source]
    for backup in released.then.get("without", []):
        (released.folder / backup).unlink()
    expect_only_keys_and_identities(released)
    data = released.folder / "restored"
    report = json.loads(run_successfully("restore", *released.then["arguments"], "--data", data, "--json"))
    assert list(find_differences(released.then["report"], report)) == []
    with run_service(released, data) as service:
        retry_until_success(lambda: assert_responses_are_unchanged(released, service, released.then["calls"]))
        assert_complete(released, service)


@parametrize_archives(TARGET_ARCHIVE, soak=("5-installation",))
@only_sqlite("the target belongs to the installation on SQLite")
def test_released_automatic_backups_go_on_without_a_new_setup(released: ReleasedInstallation) -> None:
    expect_only_keys_and_identities(released)
    with run_service(released):
        run_successfully("backup", "now", "--data", released.data)
        run_successfully("backup", "drill", "--recovery-key", released.folder / "third.key", "--data", released.data)


@parametrize_archives(TOMBSTONE_ARCHIVE)
@pytest.mark.parametrize("source", ["target", pytest.param("data directory", marks=pytest.mark.soak)])
def test_only_released_deletions_are_undone(released, source, monkeypatch):
    """That is possible for 30 days, so the clock goes back to the day of the release."""
    offset_seconds = int(released.then["released_at"] - time.time())
    environment = shift_clock(released.folder / "clock", offset_seconds, monkeypatch)
    monkeypatch.setenv("PYTHONPATH", environment["PYTHONPATH"])
    request, operator_key = released.folder / "undelete.request", released.folder / "operator_key"
    if source == "target":
        shutil.rmtree(released.data)
        run_successfully("restore", *released.then["restores"]["newest"]["arguments"], "--data", released.data)
    undeletion = released.then["undeletion"]
    undelete = ("domain", "request", f"--data={released.data}", f"--sign-with={operator_key}", "undelete-keys")
    with run_service(released, environment=environment) as service:
        retry_until_success(lambda: assert_responses_are_unchanged(released, service, released.then["calls"]))
        run_successfully("domain", "install", request, f"{request}.sig", "--data", released.data)
        for key in undeletion["final"]:
            assert run_keystead_command(*undelete, key).returncode == ExitStatus.REFUSED
        run_successfully(*undelete, undeletion["deleted"])
        retry_until_success(lambda: assert_responses_are_unchanged(released, service, undeletion["calls"]))


@parametrize_archives(TOMBSTONE_ARCHIVE)
def test_released_receipts_verify_without_an_installation(released):
    for receipt in released.then["receipts"]:
        report = json.loads(run_successfully("shred", "verify", *receipt["arguments"], "--json"))
        assert list(find_differences(receipt["told"], report)) == []


@parametrize_archives(TOMBSTONE_ARCHIVE, soak=("6-installation",))
def test_a_released_restore_point_explains_the_missing_audit_trails(released):
    data = released.folder / "just-restored"
    with run_service(released, data) as service:
        assert_responses_are_unchanged(released, service, released.then["after_restore"])
    run_successfully("audit", "verify", "--data", data)


@parametrize_archives(TOMBSTONE_ARCHIVE)
def test_a_new_host_takes_released_settings_and_finishes_their_certificate_renewal(released):
    def assert_certificate_is_installed(stage):
        pem = (host.configuration / "tls.pem").read_text()
        leaf = pem[: pem.index(ssl.PEM_FOOTER)] + ssl.PEM_FOOTER
        digest = sha256(ssl.PEM_cert_to_DER_cert(leaf)).hexdigest()
        assert ["cryptography", "trust/renewed.pem", digest] in released.then["host"][stage]

    source = ("--from", released.folder / "host-backups", "--recovery-key", released.folder / "host.key")
    host = ProductionHost(released.folder / "new")
    run_successfully("restore", *source, "--data", host.state / "incoming")
    report = json.loads(run_successfully("init", "--root", host.root, "--no-strict", "--json"))
    assert list(find_differences(released.then["host"]["report"], report)) == []
    assert_certificate_is_installed("before_switch")
    run_successfully("host", "trust", "switch", "--yes", "--root", host.root)
    assert_certificate_is_installed("after_switch")


@parametrize_archives(
    CLOCK_ARCHIVE,
    BOUNDED_ARCHIVE,
    SALTED_ARCHIVE,
    RELEASES / "9" / "finished.tar.xz",
    STATEMENT_ARCHIVE,
    soak=("8-installation",),
)
def test_released_audit_archives_and_receipts_keep_their_verdicts(released, monkeypatch):
    monkeypatch.chdir(released.folder)
    run = partial(run_keystead_command, cwd=released.folder)
    for archive in filter(Path.exists, map(Path, ("pruned", "mixed"))):
        shutil.copytree(archive, f"{archive}-start", ignore=shutil.ignore_patterns("*-2"))  # up to the break
    for entry in released.then["verifications"]:
        ended = run(*entry["arguments"], "--json")
        # Up to 0.11, a verification that had left something out ended with 0.
        is_incomplete = entry["status"] == ExitStatus.DONE and "the result is incomplete" in ended.stderr
        assert ended.returncode == (ExitStatus.WAITING if is_incomplete else entry["status"]), ended.stderr
        assert list(find_differences(entry["told"], json.loads(ended.stdout or "null"))) == []
    for entry in released.then["archived_events"]:
        lines = run("audit", "show", "--json", *entry["arguments"]).stdout.splitlines()
        shown = {event["eventID"]: event for event in map(json.loads, lines)}
        assert list(find_differences(entry["events"], shown)) == []
    for receipt in Path().glob("forged.receipt"):
        assert run("shred", "verify", receipt, "--data", "data").returncode == ExitStatus.REFUSED


@parametrize_archives(CLOCK_ARCHIVE)
@pytest.mark.parametrize("directory", ["held", pytest.param("just-restored", marks=pytest.mark.soak)])
def test_a_released_clock_gap_stays_unconfirmed_and_holds_its_keys(released, directory, monkeypatch):
    """The clock goes back to the directory's last use, because a new gap would hide the stored one."""
    offset_seconds = int(released.then["stopped_at"][directory] - time.time())
    environment = shift_clock(released.folder / "clock", offset_seconds, monkeypatch)
    monkeypatch.setenv("PYTHONPATH", environment["PYTHONPATH"])
    data = released.folder / directory
    with run_service(released, data, environment) as service:
        if directory == "held":
            for key in released.then["held"].values():
                assert_held_key_is_revived(released, service, key)
        report = json.loads(run_successfully("repository", "confirm-clock", "--yes", "--json", "--data", data))
    assert list(find_differences([{"gaps": released.then["gaps"][directory]}], report["confirmed"])) == []


@parametrize_archives(BOUNDED_ARCHIVE, soak=("8-installation",))
def test_a_released_hold_keeps_its_length_on_a_history_that_a_link_stored(released, monkeypatch):
    """The clock goes back to the day after the directory's last use, because skipped time lengthens a hold."""
    offset_seconds = int(released.then["stopped_at"]["data"] + 16 * 3600 - time.time())
    environment = shift_clock(released.folder / "clock", offset_seconds, monkeypatch)
    monkeypatch.setenv("PYTHONPATH", environment["PYTHONPATH"])
    shutil.rmtree(released.data / "domain")
    shutil.copytree(released.folder / "linked", released.data / "domain")

    def assert_hold_is_unchanged() -> None:
        (ending,) = read_status_json(released.data)["ending_keys"].values()
        holds = [key for key in ending["named"] if key["kind"] == "held"]
        assert ending["checked"] > (released.then["stopped_at"]["data"] + 3600) * 1000
        assert list(find_differences([released.then["hold"]], holds)) == []

    with run_service(released, environment=environment) as service:
        assert_responses_are_unchanged(released, service, released.then["during_hold"])
        retry_until_success(assert_hold_is_unchanged)
        assert_held_key_is_revived(released, service, released.then["held"]["held"])


@parametrize_archives(SALTED_ARCHIVE)
def test_a_released_hold_after_a_restore_keeps_its_dates_and_consents(released, monkeypatch):
    offset_seconds = int(released.then["stopped_at"]["copy"] + 3600 - time.time())
    environment = shift_clock(released.folder / "clock", offset_seconds, monkeypatch)
    monkeypatch.setenv("PYTHONPATH", environment["PYTHONPATH"])
    data, key_ids = released.folder / "copy", released.then["key_ids"]
    revive = ("domain", "request", f"--data={data}", f"--sign-with={released.folder / 'operator_key'}", "undelete-keys")
    with run_service(released, data, environment) as service:
        retry_until_success(lambda: assert_responses_are_unchanged(released, service, released.then["during_hold"]))
        assert_held_key_is_revived(released, service, released.then["held"]["held"])
        run_successfully(*revive, key_ids["with consent"])
        assert run_keystead_command(*revive, key_ids["without consent"]).returncode == ExitStatus.REFUSED


@parametrize_archives(SALTED_ARCHIVE)
def test_released_places_tell_a_copy_from_the_original(released, monkeypatch):
    shutil.copytree(released.data, released.folder / "moved")
    copies = [name for name in ("data", "successor", "copy", "moved") if describe_copy(released.folder / name)]
    assert copies == ["copy", "moved"]
    with run_service(released):
        monkeypatch.setattr("os.access", lambda *_: False)  # permissions would not stop tests that run as root
        assert not is_hidden(released.data)


def list_finding_codes(status):
    return {finding["code"] for finding in status["findings"]}


@parametrize_archives(DRILLED_ARCHIVE)
def test_a_released_drill_counts_until_its_interval_ends(released, monkeypatch):
    """The interval is 90 days."""

    def read_status_after(days):
        offset_seconds = int(released.then["stopped_at"]["data"] + days * DAY_SECONDS - time.time())
        environment = shift_clock(released.folder / f"clock-{days}", offset_seconds, monkeypatch)
        monkeypatch.setenv("PYTHONPATH", environment["PYTHONPATH"])
        return json.loads(run_keystead_command("status", "--json", "--data", released.data).stdout)

    early, late = read_status_after(80), read_status_after(100)
    assert list(find_differences(released.then["drilled"], early["automatic_backup"])) == []
    assert "backups-unrecorded" in list_finding_codes(early)
    assert "drill-required" in list_finding_codes(late) - list_finding_codes(early)


@parametrize_archives(DRILLED_ARCHIVE)
@only_sqlite("the target belongs to the installation on SQLite")
def test_released_access_is_listed_and_a_released_member_joins_the_backups(released, monkeypatch):
    monkeypatch.setenv("KEYSTEAD_DATA", str(released.data))
    run = partial(run_keystead_command, cwd=released.folder)
    signed = ("domain", "request", "--yes", "--sign-with=data/operator/operator_key")
    add_member = (*signed, "add-module", "recovery", "--offline")
    by_principal = partial(sorted, key=lambda access: access["principal"])
    with run_service(released):
        listed = json.loads(run_successfully("access", "list", "--json"))
        assert list(find_differences(by_principal(released.then["access"]), by_principal(listed))) == []
        assert run(*add_member, "file:foreign.identity").returncode == ExitStatus.REFUSED
        assert run(*add_member, "file:recovery.identity").returncode == ExitStatus.DONE
        run_successfully("backup", "now")
        medium = ("--medium=medium", "--passphrase-file=passphrase")
        drill = run("backup", "drill", "--recovery-key=recovery.key", *medium, "--json")
    assert json.loads(drill.stdout)["proof"] == "proved"
    assert (released.folder / "backups" / released.then["unrecorded"]).exists()


@parametrize_archives(RELEASES / "10" / "troubled.tar.xz")
@only_sqlite("the target belongs to the installation on SQLite")
def test_a_released_unfinished_change_of_the_backups_is_finished(released):
    data, second_key = f"--data={released.data}", f"--recovery-key={released.folder / 'second.key'}"
    stopped = json.loads(run_keystead_command("status", "--json", data).stdout)
    assert "backup-change-unfinished" in list_finding_codes(stopped)
    with run_service(released) as service:
        assert_responses_are_unchanged(released, service, released.then["calls"])
        run_successfully("backup", "recipient", "add", second_key, data)
        assert "backup-change-unfinished" not in list_finding_codes(read_status_json(released.data))
        drill = json.loads(run_successfully("backup", "drill", second_key, data, "--json"))
    assert (drill["proof"], drill["opened_keys"]) == ("proved", 8)


@parametrize_archives(STATEMENT_ARCHIVE)
@only_sqlite("the release's records are in SQLite")
def test_a_released_receipt_and_the_drills_of_a_job_are_kept(released):
    """A module was lost after the erasure, so only the kept receipt shows that the erasure is complete."""
    data, receipts = f"--data={released.data}", released.folder / "receipts"
    (secret,) = released.then["drills"]["secrets"]
    with run_service(released):
        # Modules inspect no erasure before the coordinator has told them the format level.
        retry_until_success(lambda: run_successfully("shred", "finish", "--yes", "-o", receipts, data))
        run_successfully("shred", "verify", receipts / f"{released.then['key_ids']['erased']}.receipt", data)
        drills = json.loads(run_successfully("backup", "drill", "--record", *secret["names"], data, "--json"))
    assert drills["interval_days"] == released.then["drills"]["interval_days"]


@parametrize_archives(RENAMED_TARGET_ARCHIVE)
@only_sqlite("the target belongs to the installation on SQLite")
def test_a_released_host_knows_its_backups_in_a_renamed_target(released):
    data = f"--data={released.data}"
    with run_service(released):
        listing = run_successfully("backup", "list", "--json", data)
        run_successfully("backup", "drill", f"--recovery-key={released.folder / 'recovery.key'}", data)
    assert [name for name in released.then["listed_backups"] if name not in listing] == []


@parametrize_archives(RENAMED_TARGET_ARCHIVE)
def test_released_erasure_statements_verify_with_only_the_domain_id(released):
    statements = released.then["statements"]
    for name, values in statements["files"].items():
        file = str(released.folder / "statements" / name)
        ended = run_keystead_command("shred", "verify", file, "--domain", statements["domain"], "--json")
        assert ended.returncode == (ExitStatus.WAITING if "SHRED_PENDING" in values else ExitStatus.DONE)
        report = str(json.loads(ended.stdout))
        assert [value for value in values if value not in report] == []


@parametrize_archives(HEALED_ARCHIVE)
@only_sqlite("the target belongs to the installation on SQLite")
def test_a_released_host_knows_its_backups_and_its_replaced_recovery_key(released):
    run = partial(run_keystead_command, cwd=released.folder)
    with run_service(released):
        listing = run("backup", "list", "--json", "--data=data").stdout
        assert run("backup", "drill", "--recovery-key=recovery.key", "--data=data").returncode == ExitStatus.DONE
        stolen = run("backup", "--to=stolen.age", "--encrypt-with=replaced.recipients", "--data=data")
    assert [name for name in released.then["listed_backups"] if name not in listing] == []
    assert stolen.returncode == ExitStatus.REFUSED


@parametrize_archives(RELEASES / "12" / "reverted.tar.xz", soak=("12-reverted",))
@only_sqlite("the release's data is in SQLite")
def test_a_released_host_keeps_the_users_that_it_took_from_its_target(released):
    with run_service(released) as service:
        assert_responses_are_unchanged(released, service, released.then["calls"])


@parametrize_archives(RELEASES / "12" / "outdated.tar.xz")
@only_sqlite("the release's data is in SQLite")
def test_a_released_host_that_lacks_a_revocation_serves_only_after_the_loss_is_accepted(released):
    """Without the target, only the host's own record shows that its users are outdated."""
    shutil.rmtree(released.folder / "backups")
    with pytest.raises(AssertionError, match="accept-loss"), run_service(released):
        pass
    run_successfully("repository", "accept-loss", "--yes", "--data", released.data)
    with run_service(released) as service:
        assert_responses_are_unchanged(released, service, released.then["calls"])


def assert_held_key_is_revived(released: ReleasedInstallation, service: Service, held: Mapping[str, Any]) -> None:
    call = partial(call_or_get_error, released.make_caller(service, "us-east-1"))
    decrypt = partial(call, "Decrypt", CiphertextBlob=held["blob"], EncryptionContext=held["context"])
    assert decrypt() == "AccessDeniedException"
    request = ("domain", "request", "--data", service.data, "--sign-with", released.folder / "operator_key")
    retry_until_success(lambda: run_successfully(*request, "undelete-keys", held["key"]))
    wait_until(lambda: call("EnableKey", KeyId=held["key"]) == {})
    wait_until(lambda: not any(find_differences({"Plaintext": held["plaintext"]}, decrypt())))


def assert_rotation_is_installed(released: ReleasedInstallation, service: Service) -> None:
    """Restored modules start before the rotation. Once they have caught up, the services need new sessions."""
    status = asyncio.run(fetch_status(UnixNetwork(), service.coordinator))
    assert status.in_flight is None
    assert {module.version for module in status.modules} == {status.version}
    assert_responses_are_unchanged(released, service, released.then["calls"])


def expect_revoked_access_keys(released: ReleasedInstallation, user: str) -> None:
    revoked = {"error": "UnrecognizedClientException"}
    released.then["calls"] = [call | revoked if call["by"] == user else call for call in released.then["calls"]]
    (listing,) = [entry["told"] for entry in released.then["commands"] if entry["what"] == "principal list --json"]
    (principal,) = [entry for entry in listing if entry["arn"].endswith(f":user/{user}")]
    principal["access_keys"] = []


def expect_only_keys_and_identities(released: ReleasedInstallation) -> None:
    """Start fewer services and commands. The test of the data directory covers the rest."""
    released.omit_objects()
    released.omit_usage()
    released.then |= {"options": [*IDENTITY_OPTIONS, *KMIP_OPTIONS], "files": [], "signed_files": [], "commands": []}


def assert_lost_changes_are_recovered(released: ReleasedInstallation) -> None:
    def assert_loss_is_detected() -> None:
        assert_responses_are_unchanged(released, service, released.then["blocked"])
        losses = run_keystead_command("repository", "losses", "--json", "--data", str(released.data))
        assert list(find_differences(released.then["losses"], json.loads(losses.stdout))) == []

    with run_service(released) as service:
        retry_until_success(assert_loss_is_detected)
        run_successfully("repository", "recover", "--yes", "--data", released.data)
        # Services cache records for a second.
        retry_until_success(lambda: assert_responses_are_unchanged(released, service, released.then["calls"]))
        assert_complete(released, service)


@pytest.mark.parametrize(
    ("released", "database"),
    [
        pytest.param(JOURNAL_ARCHIVE, "earlier.sqlite", id="4-earlier"),
        pytest.param(JOURNAL_ARCHIVE, "lost.sqlite", id="4-lost", marks=pytest.mark.soak),
        pytest.param(TARGET_ARCHIVE, "earlier.sqlite", id="5-earlier", marks=pytest.mark.soak),
    ],
    indirect=["released"],
)
@only_sqlite("the release has another archive for PostgreSQL")
def test_lost_changes_are_recovered_from_a_released_journal(released: ReleasedInstallation, database: str) -> None:
    """They are only in the coordinator's copy of the journal, or only in the database's list of lost changes."""
    expect_only_keys_and_identities(released)
    (released.folder / database).replace(released.data / "repository.sqlite")
    (released.data / "coordinator" / "continuous-backup.settings").unlink()
    if database == "lost.sqlite":
        shutil.rmtree(released.data / "coordinator" / "journal")
    assert_lost_changes_are_recovered(released)


@parametrize_archives(TARGET_ARCHIVE, soak=("5-installation",))
@only_sqlite("the release's data is in SQLite")
def test_a_released_index_detects_a_rolled_back_key(released: ReleasedInstallation) -> None:
    expect_only_keys_and_identities(released)
    key_id = released.then["rolled_back_key"]
    with closing(sqlite3.connect(released.data / "repository.sqlite", isolation_level=None)) as database:
        database.execute("DELETE FROM keys WHERE key_id = ?", [key_id])
        database.execute("DELETE FROM journal WHERE position NOT IN (SELECT max(position) FROM journal)")

    def assert_key_is_reported() -> None:
        losses = run_keystead_command("repository", "losses", "--json", "--data", str(released.data))
        assert json.loads(losses.stdout)["rolled_back_keys"] == [key_id]

    with run_service(released):
        retry_until_success(assert_key_is_reported)


@parametrize_archives(
    RELEASES / "3" / "installation.tar.xz", JOURNAL_ARCHIVE, TARGET_ARCHIVE, soak=("4-installation", "5-installation")
)
def test_released_temporary_credentials_keep_their_state(
    released: ReleasedInstallation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They last 36 hours at most, so the clocks of the service and the client go back to the day of the release."""
    offset_seconds = int(released.then["temporary_at"] - time.time())
    environment = shift_clock(released.folder / "clock", offset_seconds, monkeypatch)
    kmip = KMIP_OPTIONS if "kmip_clients" in released.then else ()
    with running_keystead(released.data, *IDENTITY_OPTIONS, *kmip, environment=environment) as service:
        assert_responses_are_unchanged(released, service, released.then["temporary"])


@parametrize_archives(*RECOVERY_ARCHIVES, BOUNDED_ARCHIVE, SALTED_ARCHIVE, soak=("8-installation", "9-installation"))
def test_a_released_recovery_member_works(released: ReleasedInstallation) -> None:
    """Its medium and a backup without root slots give the region's keys to new modules."""
    recovery, data, request = released.then["recovery"], released.folder / "recovered", released.folder / "request"
    if "backup" in recovery:
        run_successfully("restore", released.folder / recovery["backup"], "--data", data)
        operator_key = data / "operator" / "operator_key"
    else:
        run_successfully("restore", *released.then["restores"]["newest"]["arguments"], "--data", data)
        for root_slot in data.glob("module-*/root-slot-*"):
            root_slot.unlink()
        operator_key = released.folder / "operator_key"
        released.omit_usage()
    run_successfully("recovery", "begin", "--data", data, "--output", request)
    run_successfully("operator", "sign", request, "--key", operator_key)
    run_successfully("operator", "gather", request, f"{request}.sig", "--data", data)
    medium = (released.folder / recovery["medium"], "--passphrase-file", released.folder / recovery["passphrase"])
    run_successfully("recovery", "finish", f"{request}.approved", *medium, "--data", data)
    region = next(iter(released.then["keys"]))
    for kind in ("calls", "signatures", "later"):
        released.then[kind] = [one for one in released.then[kind] if one["region"] == region]
    released.then["keys"] = {region: released.then["keys"][region]}
    with run_service(released, data) as service:
        assert_complete(released, service, by_new_modules=True)


@parametrize_archives(*sorted(RELEASES.glob("*/objects.tar.xz")), soak=("8-objects",))
@only_sqlite("the installation is moved there, and its objects are not")
def test_released_objects_are_read(released: ReleasedInstallation) -> None:
    """With versions, tags, locks, parts, and bucket policies."""
    with run_service(released) as service:
        assert_complete(released, service)


@parametrize_archives(*sorted(RELEASES.glob("*/devices.tar.xz")))
def test_keys_in_released_devices_work(released: ReleasedInstallation) -> None:
    """The modules' root secrets, domain keys, and customers' keys are in tokens of SoftHSM."""
    require_soft_hsm()
    for device in released.data.glob("module-*/device.toml"):
        text = device.read_text().replace("FOLDER", str(released.folder)).replace("LIBRARY", LIBRARY)
        device.write_text(text)
    configuration = released.folder / "softhsm2.conf"
    configuration.write_text(f"directories.tokendir = {released.folder / 'tokens'}\nlog.level = ERROR\n")
    with run_service(released, environment={"SOFTHSM2_CONF": str(configuration)}) as service:
        assert_complete(released, service)


@parametrize_archives(*sorted(RELEASES.glob("*/database.tar.xz")), soak=("8-database",))
def test_a_released_database_is_used(released: ReleasedInstallation) -> None:
    """Keys and users are in PostgreSQL."""
    with run_database(released), run_service(released) as service:
        assert_complete(released, service)


@parametrize_archives(*sorted(RELEASES.glob("*/rolled-back.tar.xz")))
@pytest.mark.soak
def test_lost_changes_of_a_released_database_are_recovered(released: ReleasedInstallation) -> None:
    with run_database(released):
        assert_lost_changes_are_recovered(released)
