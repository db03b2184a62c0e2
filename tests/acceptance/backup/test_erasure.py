"""``keystead shred finish``: each guard before the drop, and the receipts after it."""

import io
import json
import shlex
import shutil
import sys
from contextlib import chdir, contextmanager, redirect_stderr, redirect_stdout
from functools import partial
from subprocess import CompletedProcess
from unittest.mock import Mock

import botocore.auth
import pytest

from keystead.admin.domain import shred_receipts
from keystead.admin.domain.approval import Approval
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.erasure import drop, receipt_stores
from keystead.admin.provision.admission.erasure_calls import continue_for_remote_operator
from keystead.admin.provision.admission.remote_erasure import _follow_erasures
from keystead.admin.provision.setup.join_hosts import read_public_documents
from keystead.cli.app import run_cli
from keystead.core.protocols.coordination import RotationAction
from keystead.errors import OperatorError
from keystead.host import terminal
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog
from tests.acceptance.domain_operator import DomainOperator, remove_delay_before_retirement
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import modify_repository, run_keystead_command, running_keystead
from tests.acceptance.shifted_clock import shift_clock
from tests.acceptance.unbounded_domains import create_unbounded_installation
from tests.postgresql import running_server
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180), pytest.mark.xdist_group("erasure")]


class Host:
    """Runs commands in this process, next to the default data directory."""

    def __init__(self, service):
        self.service, self.folder = service, service.data.parent
        self.operator = DomainOperator(service)
        self.messages = ""

    def run(self, line, status=ExitStatus.DONE):
        with chdir(self.folder), redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
            actual = run_cli(shlex.split(line))
        self.messages = err.getvalue()
        assert actual == status, self.messages + out.getvalue()
        return out.getvalue()

    def follow_advice(self):
        return self.run(self.messages.rpartition(": keystead ")[2].splitlines()[0])

    def change(self, line):
        self.run(f"domain request --sign-with keystead-data/operator/operator_key {line}")

    def shred(self, name):
        self.run(f"key allow {name} shred")
        return json.loads(self.run(f"key shred {name} --yes --json"))["id"]

    def set_up_backups(self):
        (self.folder / "target").mkdir()
        self.run("backup setup --to target --recovery-key recovery.key")

    def wait_for_sessions(self):
        """Without the usual minute before the retirement, the services first have to renew their sessions."""
        client = self.service.create_client()
        wait_until(lambda: all(get_outcome(client.generate_random, NumberOfBytes=1) == "served" for _ in range(10)))

    def retire_domain_keys(self, count):
        """Rotate as the coordinator does by itself, without renewals and their backups."""
        for _ in range(count):
            self.operator.send_command(RotationAction.BEGIN)
            self.operator.wait_for_stage("retired")

    def advance_to_question(self):
        """With ``--no-wait``, the command asks only when it can drop."""
        self.require_no_drop("--no-wait", ExitStatus.WAITING, "began a domain key rotation")
        self.operator.wait_for_stage("retired")
        self.run("backup now")
        wait_until(lambda: not self.operator.read_rotation_status().obstacles)
        self.require_no_drop("--no-wait", ExitStatus.REFUSED, "did not confirm")

    def require_no_drop(self, options, status, reason):
        self.run(f"shred finish {options}", status)
        assert reason in self.messages
        assert not self.operator.state.dropped


@contextmanager
def running_host(folder, *options):
    """Yield a host without waiting periods, with the shredded key ``tenant`` and the live key ``kept``."""
    data = folder / "keystead-data"
    with running_keystead(data, *options) as service:
        service.stop()
    remove_delay_before_retirement(data)
    with running_keystead(data, *options) as service:
        host = Host(service)
        host.operator.set_min_retirement_time(0)
        host.kept = json.loads(host.run("key create kept --json"))["id"]
        host.run("encrypt /dev/null -k kept -o kept.enc")
        host.run("key create tenant")
        host.tenant = host.shred("tenant")
        yield host


@pytest.fixture
def host(tmp_path):
    with running_host(tmp_path) as running:
        yield running


@pytest.fixture(scope="module")
def ready(tmp_path_factory):
    """Yield a host on which only the confirmation is missing. Each test undoes its changes."""
    with running_host(tmp_path_factory.mktemp("ready")) as host:
        host.set_up_backups()
        host.advance_to_question()
        yield host


def test_an_inactive_slot_blocks_the_drop_with_its_cure_but_a_wal_archiver_does_not(tmp_path, tmp_path_factory):
    with (
        running_server() as server,
        server.run_wal_archiver(tmp_path_factory.mktemp("wal")),
        running_host(tmp_path, "--database", server.format_url(server.create_database())) as host,
    ):
        host.set_up_backups()
        host.advance_to_question()
        host.wait_for_sessions()
        server.query("SELECT pg_create_physical_replication_slot('forgotten')")
        host.require_no_drop("--yes --no-wait", ExitStatus.WAITING, "forgotten is a replication slot")
        failures = json.loads(host.run("status --check --json", ExitStatus.FAILED))["failed_checks"]
        (failure,) = [failure for failure in failures if "replicas" in failure]
        server.query(failure.partition("run in PostgreSQL: ")[2])
        (receipt,) = json.loads(host.run("shred finish --yes --json"))["receipts"]
        assert "The erasure is complete" in host.run(f"shred verify {receipt['file']}")
        assert json.loads(host.run("status --json"))["erasures"] == {"pending": [], "unchecked": 0}


def test_one_command_leads_to_receipts_and_to_a_backup_of_the_other_keys(host):
    host.set_up_backups()
    (host.folder / "raw").write_bytes(bytes(range(200, 232)))
    client = host.service.create_client()
    client.delete_imported_key_material(KeyId=host.run("key import emptied raw").strip())
    host.shred("emptied")
    host.shred(client.create_key(Origin="EXTERNAL")["KeyMetadata"]["KeyId"])
    assert f"tenant ({host.tenant})" in host.run("status")

    report = json.loads(host.run("shred finish --yes --json"))
    assert sorted(receipt["names"] for receipt in report["receipts"]) == [["emptied"], ["tenant"]]
    for receipt in report["receipts"]:
        assert "The erasure is complete" in host.run(f"shred verify {receipt['file']}")
    backups = json.loads(host.run("backup list --json"))
    holding = {backup["file"] for backup in backups if host.tenant in backup["recoverable_keys"]}
    assert holding <= {backup["file"] for backup in report["backups"]} < {backup["file"] for backup in backups}
    host.run("backup drill --recovery-key recovery.key")
    host.wait_for_sessions()
    host.run("decrypt kept.enc -o kept")
    assert json.loads(host.run("status --json"))["erasures"] == {"pending": [], "unchecked": 0}
    offline = f"shred verify receipts/{host.tenant}.receipt --domain-directory keystead-data/domain --domain"
    host.run(f"{offline} {host.operator.state.domain.hex()[:16]}", ExitStatus.USAGE)
    assert "first line of keystead domain show" in host.messages
    host.run(f"{offline} {host.run('domain show').split()[1].rstrip(',')}")

    assert host.run("shred finish --yes") == ""
    assert host.operator.read_rotation_status().number == 1
    shutil.copy(*(receipt["file"] for receipt in report["receipts"]))
    host.run("shred finish", ExitStatus.REFUSED)


def list_pending(host):
    return [erasure["key"] for erasure in json.loads(host.run("status --json"))["erasures"]["pending"]]


def test_a_single_extra_copy_is_named_as_holding_the_key(host):
    host.set_up_backups()
    host.run("backup --to before.age")
    host.run("shred finish --yes")
    assert f"{host.folder / 'before.age'} (an extra copy of" in host.messages.partition("still hold the keys")[2]


def test_one_key_takes_few_lines_and_stays_final_when_a_module_is_lost(host):
    host.set_up_backups()
    (verdict,) = host.run("shred finish --yes").splitlines()
    assert verdict.startswith("tenant  SHRED_COMPLETE")
    remarks = [line for line in host.messages.splitlines() if not line.startswith("keystead: waiting")]
    assert len(remarks) <= 9, remarks
    assert host.messages.count("same file system") == 1
    counted = int(host.messages.partition("automatic backups from before the drop: ")[2].partition(";")[0])
    host.follow_advice()
    statement = (host.folder / f"receipts/{host.tenant}.txt").read_text()
    assert "UNVERIFIED: The erasure was completed on or before 20" in statement
    assert "UNVERIFIED: Backups hold the key, and the last of them will not expire before 20" in statement
    host.run(f"shred verify receipts/{host.tenant}.receipt --statement final --last-copy-gone", ExitStatus.REFUSED)
    assert f"automatic backups from before the drop: {counted} " in host.messages
    backups = json.loads(host.run("backup list --json"))
    assert 0 < sum(host.tenant in backup["recoverable_keys"] for backup in backups) <= counted

    host.change("remove-module --lost module-2")
    announced = host.messages.partition("publish the new statement fingerprint: ")[2].split()[0]
    assert f"statement fingerprint {announced}\n" in host.run("domain show")
    assert list_pending(host) == []
    assert "tenant  SHRED_COMPLETE" in host.run("shred finish --output elsewhere")

    data, output = host.service.data, host.folder / "receipts"
    kept = data / "coordinator/kept-receipts" / host.tenant
    kept.write_bytes(kept.read_bytes()[:-1])
    assert list_pending(host) == [host.tenant]
    assert "tenant  SHRED_PENDING" in host.run("shred finish --output unproved", ExitStatus.WAITING)
    host.run("shred finish")
    assert list_pending(host) == []

    kept.unlink()  # as on another host, or after a restore
    assert list_pending(host) == [host.tenant]
    fetch = partial(read_domain, DomainDocumentLocation(data=data))
    advance = partial(continue_for_remote_operator, data)
    options = drop.Options(wait=True, retired_keys=False)
    assert not _follow_erasures(advance, fetch, fetch(), Approval(), output, options, TerminalDialog()).waiting_for
    assert list_pending(host) == []


def test_a_statement_outlives_a_healing_rotation_and_says_when_the_last_copy_is_gone(host):
    published = json.loads(host.run("domain show --json"))["statement_fingerprint"]
    host.set_up_backups()
    host.run("shred finish --yes")
    host.run("rotation begin")
    assert "renewed    yes" in host.run("rotation status")
    host.run("backup setup --to target --keep 1 --keep-days 0")
    host.run("backup now")
    wait_until(lambda: len(json.loads(host.run("backup list --json"))) == 1)
    write = f"shred verify receipts/{host.tenant}.receipt --statement final.txt --last-copy-gone"
    (host.folder / "target").rename(host.folder / "unmounted")
    host.run(write, ExitStatus.REFUSED)
    assert "cannot be listed" in host.messages
    (host.folder / "unmounted").rename(host.folder / "target")
    wait_until(lambda: "has not compared" not in host.run("backup list") + host.messages)
    host.run(write)
    assert "UNVERIFIED: The last backup or disk copy" in host.run(f"shred verify final.txt --fingerprint {published}")
    assert (host.folder / "final.txt").stat().st_size <= 8_000 * len(host.operator.state.active_member_ids) + 8_000


def test_a_remote_operator_gets_receipts_in_batches_and_verifies_each_once(host, monkeypatch):
    host.set_up_backups()
    host.run("key create other")
    keys = {host.tenant, host.shred("other")}
    data, output, batch_sizes = host.service.data, host.folder / "receipts", []
    fetch = partial(read_domain, DomainDocumentLocation(data=data))
    approval = Approval(keys=(data / "operator/operator_key",), yes=True)
    verify = Mock(wraps=shred_receipts.receipts.verify_receipt)
    monkeypatch.setattr(shred_receipts.receipts, "verify_receipt", verify)
    monkeypatch.setattr(receipt_stores, "_MAX_BATCH_BYTES", 1)

    def advance(call):
        result = continue_for_remote_operator(data, call)
        batch_sizes.append(len(result.contents))
        return result

    for _ in range(2):
        verify.reset_mock()
        options = drop.Options(wait=True, retired_keys=False)
        assert not _follow_erasures(advance, fetch, fetch(), approval, output, options, TerminalDialog()).waiting_for
        assert {file.stem for file in output.iterdir()} == keys
        assert verify.call_count == len(keys)
    assert [size for size in batch_sizes if size] == [1, 1]


def test_retired_keys_are_dropped_without_an_erasure_after_one_question(host, monkeypatch):
    host.set_up_backups()
    host.run("shred finish --yes")
    host.retire_domain_keys(3)
    host.run("shred finish --yes")
    assert "us-east-1: 3; to drop them, repeat this command with --retired-keys" in host.messages
    host.run("shred finish --retired-keys", ExitStatus.REFUSED)
    host.run("rotation pause")
    host.run("shred finish --retired-keys --yes", ExitStatus.WAITING)
    host.follow_advice()
    with monkeypatch.context() as patch:
        patch.setattr(drop, "_wait_for_documents", Mock(side_effect=OperatorError("interrupted", "")))
        host.run("shred finish --retired-keys --yes", ExitStatus.FAILED)
    assert len(host.operator.state.retired_key_ids) == 2

    monkeypatch.setattr(terminal, "confirm", Mock(side_effect=[True]))
    host.run("shred finish --retired-keys")
    assert "left to drop in us-east-1: 1" in host.messages
    assert len(host.operator.state.domain_keys) == 1
    host.run("shred finish --retired-keys")
    assert host.operator.read_rotation_status().number == 4
    host.run("backup drill --recovery-key recovery.key")
    host.wait_for_sessions()
    host.run("decrypt kept.enc -o kept")


def test_a_remote_series_of_drops_repeats_no_question_survey_or_download(host, monkeypatch):
    host.set_up_backups()
    host.retire_domain_keys(4)
    data, copies = host.service.data, []
    survey = Mock(wraps=drop.find_erasures)
    monkeypatch.setattr(drop, "find_erasures", survey)
    monkeypatch.setattr(terminal, "confirm", Mock(side_effect=[True]))

    def fetch():
        copies.append(host.folder / f"copy-{len(copies)}")
        for name, content in read_public_documents(data).items():
            HostDisk(copies[-1]).write(name, content)
        domain = host.operator.state.domain.hex()
        return read_domain(DomainDocumentLocation(data=data, directory=copies[-1], domain=domain))

    advance = partial(continue_for_remote_operator, data)
    approval = Approval(keys=(data / "operator/operator_key",))
    options = drop.Options(wait=True, retired_keys=True)
    report = _follow_erasures(advance, fetch, fetch(), approval, host.folder / "receipts", options, TerminalDialog())
    assert ([receipt.status for receipt in report.receipts], report.waiting_for) == (["SHRED_COMPLETE"], [])
    assert (len(host.operator.state.dropped), survey.call_count, len(copies)) == (4, 2, 3)


def test_the_question_follows_the_keys_the_secrets_and_the_backups(ready, monkeypatch):
    keyboard = io.StringIO("no\n")
    keyboard.isatty = lambda: True
    monkeypatch.setattr(sys, "stdin", keyboard)
    ready.require_no_drop("", ExitStatus.REFUSED, "Type yes")
    shown = ready.messages.partition("Type yes")[0]
    assert all(
        text in shown for text in (f"tenant ({ready.tenant})", "root secrets of that time", "the last is kept until 20")
    )
    assert ready.kept not in shown


def test_the_retirement_period_is_not_skipped(ready):
    ready.operator.set_min_retirement_time(3_600_000)
    ready.require_no_drop("--yes --no-wait", ExitStatus.WAITING, "must be retired for")
    assert "out of use for 1 h" in ready.messages
    assert "you can interrupt" in ready.messages
    ready.operator.set_min_retirement_time(0)


def test_a_paused_rotation_stays_paused(ready):
    ready.run("rotation pause")
    ready.require_no_drop("--yes", ExitStatus.WAITING, "paused")
    ready.follow_advice()


def test_a_rollback_during_the_question_stops_the_drop(ready, monkeypatch):
    def roll_back(_question):
        modify_repository(ready.service.data, ("INSERT INTO rolled_back_keys (key_id) VALUES (?)", (ready.kept,)))
        return True

    monkeypatch.setattr(terminal, "confirm", roll_back)
    ready.require_no_drop("", ExitStatus.REFUSED, ready.kept)
    modify_repository(ready.service.data, ("DELETE FROM rolled_back_keys", ()))


def test_a_key_that_no_module_confirms_as_erased_stops_the_drop(ready):
    statement = "UPDATE key_tokens SET domain_key = ? WHERE key_id = ?"
    leave_behind = "INSERT INTO keys_left_behind SELECT ?, key_id, head_hash FROM keys WHERE key_id = ?"
    old, new = ((key.id, ready.kept) for key in ready.operator.state.domain_keys)
    modify_repository(ready.service.data, (leave_behind, old), (statement, old))
    ready.require_no_drop("--yes", ExitStatus.REFUSED, f"confirms as shredded or deleted: {ready.kept}")
    undo = "DELETE FROM keys_left_behind WHERE domain_key = ? AND key_id = ?"
    modify_repository(ready.service.data, (statement, new), (undo, old))


def test_another_file_is_not_replaced_by_a_receipt(ready, tmp_path):
    (tmp_path / f"{ready.tenant}.receipt").write_text("from another region")
    ready.require_no_drop(f"--yes -o {tmp_path}", ExitStatus.REFUSED, "not a receipt of this domain")


def test_the_receipt_of_a_key_that_has_material_again_is_not_passed_over(host):
    host.set_up_backups()
    host.run("shred finish --yes")
    host.wait_for_sessions()
    data, output = host.service.data, host.folder / "receipts"
    # After a restore, the receipt of a live key is no longer in the domain's history, so its content must not matter.
    outdated = output / f"{host.kept}.receipt"
    outdated.write_text("from before a restore")
    step = f"{host.kept} has a receipt, but has key material again"

    host.run("shred finish", ExitStatus.WAITING)
    assert step in host.messages
    fetch = partial(read_domain, DomainDocumentLocation(data=data))
    advance = partial(continue_for_remote_operator, data)
    options = drop.Options(wait=True, retired_keys=False)
    (remote_step,) = _follow_erasures(
        advance, fetch, fetch(), Approval(), output, options, TerminalDialog()
    ).waiting_for
    assert step in remote_step

    outdated.unlink()
    host.run("shred finish")


def test_the_command_stops_for_a_backup_and_a_quorum_and_then_continues(host):
    host.run("operator keygen ada")
    host.change("--yes add-operator ada ada.pub --permission govern")
    routine = " ".join(f"--rule '{kind}-domain-key=1 of (operator, coordinator)'" for kind in ("add", "retire"))
    host.change(f"--sign-with ada change-rules --constitutional '2 of (ada, operator)' {routine}")
    host.require_no_drop("--yes", ExitStatus.WAITING, "needs a new backup")
    (host.folder / "TARGET").mkdir()
    host.follow_advice()
    host.require_no_drop("--yes", ExitStatus.WAITING, "a quorum must sign")
    host.change(f"--sign-with ada {host.messages.rpartition('keystead domain request ')[2].splitlines()[0]}")
    assert "tenant  SHRED_COMPLETE" in host.run("shred finish")
    assert "erasures" not in host.run("status")


def test_the_default_key_of_a_removed_operator_is_refused_only_if_a_drop_is_due(host):
    host.set_up_backups()
    host.run("operator keygen ada")
    host.change("--yes add-operator ada ada.pub --permission govern")
    routine = " ".join(f"--rule '{kind}-domain-key=1 of (ada, coordinator)'" for kind in ("add", "retire"))
    host.change(f"--sign-with ada change-rules --constitutional '1 of (ada)' {routine}")
    host.run("domain request --sign-with ada remove-operator operator")
    host.require_no_drop("--yes", ExitStatus.REFUSED, "no longer an operator's")
    assert "began" not in host.messages
    host.run("shred finish --yes --key ada")
    host.run("shred finish --yes")
    assert "no erasure is pending" in host.messages
    assert "no receipt is missing" in host.messages


def test_a_key_that_was_shredded_after_its_rewrapping_gets_a_second_rotation(host):
    host.require_no_drop("--yes", ExitStatus.WAITING, "needs a new backup")
    host.set_up_backups()
    host.wait_for_sessions()
    host.shred("kept")
    assert host.run("shred finish --yes").count("SHRED_COMPLETE") == 2


def test_status_lists_a_key_that_was_shredded_before_its_rewrapping_until_the_next_drop(host):
    first = host.operator.state.newest_key_id
    host.change("add-domain-key")
    host.shred("kept")
    host.retire_domain_keys(1)
    host.run("rotation waive-backup")
    host.operator.drop(first)
    erasures = json.loads(host.run("status --json"))["erasures"]
    assert ([erasure["key"] for erasure in erasures["pending"]], erasures["unchecked"]) == ([host.kept], 0)
    assert host.run("shred finish --yes").count("SHRED_COMPLETE") == 2
    assert "erasures" not in host.run("status")


@pytest.mark.real_processes
def test_a_key_that_can_be_undeleted_keeps_its_domain_key_until_it_is_shredded(tmp_path, monkeypatch):
    data = tmp_path / "keystead-data"
    with running_keystead(data) as service:
        arn = Host(service).run("key create old").strip()
        Host(service).run("key allow old shred")
        Host(service).run("key delete old --days 7")
        Host(service).operator.set_min_retirement_time(0)
    remove_delay_before_retirement(data)
    environment = shift_clock(tmp_path / "clock", 8 * 86400, monkeypatch)
    with running_keystead(data, environment=environment) as service:
        with monkeypatch.context() as shifted:
            shifted.setenv("PYTHONPATH", environment["PYTHONPATH"])
            run_keystead_command("repository", "confirm-clock", "--yes", "--data", str(data))
        wait_until(lambda: "keys_ended" in service.read_logs())
        host = Host(service)
        host.require_no_drop("--yes --no-wait", ExitStatus.WAITING, "can be undeleted until")
        assert host.operator.read_rotation_status().number == 0
        host.retire_domain_keys(2)
        needed = host.operator.state.domain_keys[0].id
        host.run("rotation waive-backup")
        with monkeypatch.context() as shifted:
            shifted.setenv("PYTHONPATH", environment["PYTHONPATH"])
            places = ("--data", str(data), "--output", str(tmp_path))
            finished = run_keystead_command("shred", "finish", "--retired-keys", "--yes", *places)
        assert "is kept for old" in finished.stderr
        assert host.operator.state.retired_key_ids == {needed}
        monkeypatch.setitem(botocore.auth.AUTH_TYPE_MAPS, "v4", botocore.auth.SigV4Auth)  # uses the shifted clock
        host.wait_for_sessions()
        run_twice(lambda *words: CompletedProcess(words, 0, host.run(shlex.join(words))), "key shred", arn, "--yes")
        host.run("shred finish", ExitStatus.REFUSED)
        assert "did not confirm" in host.messages
        assert "can be undeleted" not in host.messages


def test_a_failed_backup_stops_the_drop(host):
    host.set_up_backups()
    (host.folder / "target").rename(host.folder / "unmounted")
    host.require_no_drop("--yes", ExitStatus.FAILED, "backup")


def test_erasures_of_a_second_region_need_no_data_option(tmp_path):
    data, europe = tmp_path / "keystead-data", "keystead-data/regions/eu-west-1"
    regions = ("--region", "us-east-1", "--region", "eu-west-1")
    with running_keystead(data, *regions) as service:
        service.stop()
    remove_delay_before_retirement(tmp_path / europe)
    with running_keystead(data, *regions) as service:
        host = Host(service)
        host.run("shred finish")
        assert "no erasure is pending in us-east-1, eu-west-1" in host.messages
        (tmp_path / "raw").write_bytes(bytes(range(200, 232)))
        host.run("key import t2 raw --region eu-west-1")
        assert host.messages.count("acting as the root user") == 1
        replicable = service.create_client().create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        service.create_client().replicate_key(KeyId=replicable, ReplicaRegion="eu-west-1")
        for key in ("t2", replicable):
            host.run(f"key allow {key} shred --region eu-west-1")
            host.run(f"key shred {key} --yes --region eu-west-1")
        assert "eu-west-1: t2" in host.run("status")
        signer = f"--sign-with {europe}/operator/operator_key"
        host.run(f"domain request --data {europe} {signer} change-parameters --retirement 1s")
        host.require_no_drop("--yes", ExitStatus.WAITING, "eu-west-1: the drop needs a new backup")
        assert "must be re-encrypted" not in host.messages
        (tmp_path / "TARGET").mkdir()
        host.follow_advice()
        assert host.run("shred finish --yes").count("SHRED_COMPLETE") == 2
        assert "unrecoverable" not in host.messages
        host.follow_advice()
        assert "is complete\n  send it as an attachment" in host.messages
        assert not host.operator.state.dropped
        assert "The erasure is complete" in host.run(f"shred verify receipts/eu-west-1/{replicable}.receipt")
        require_new_receipt_for_second_replica(host, replicable, tmp_path / europe)


def require_new_receipt_for_second_replica(host, key, data):
    primary, replica = host.service.create_client(), host.service.create_client("eu-west-1")
    wait_until(lambda: all(get_outcome(replica.generate_random, NumberOfBytes=1) == "served" for _ in range(10)))
    wait_until(lambda: get_outcome(primary.replicate_key, KeyId=key, ReplicaRegion="eu-west-1") == "served")
    wait_until(lambda: replica.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Enabled")
    host.run(f"key allow {key} shred --region eu-west-1")
    host.run(f"key shred {key} --yes --region eu-west-1")
    output, step = host.folder / "receipts/eu-west-1", f"{key} was replicated here again after its receipt"

    host.run("shred finish --yes", ExitStatus.WAITING)
    assert step in host.messages
    assert "is of a later replica" in host.run(f"shred verify {output}/{key}.receipt")
    fetch = partial(read_domain, DomainDocumentLocation(data=data))
    advance = partial(continue_for_remote_operator, data)
    options = drop.Options(wait=True, retired_keys=False)
    (remote_step,) = _follow_erasures(
        advance, fetch, fetch(), Approval(), output, options, TerminalDialog()
    ).waiting_for
    assert step in remote_step

    (output / f"{key}.receipt").rename(host.folder / "earlier.receipt")
    assert host.run("shred finish").count("SHRED_COMPLETE") == 1
    assert host.run("shred finish") == ""


def test_a_switched_installation_prunes_its_history_and_keeps_its_receipts(tmp_path):
    create_unbounded_installation(tmp_path / "keystead-data")
    with running_host(tmp_path) as host:
        host.set_up_backups()
        host.run("shred finish --yes")
        host.run("upgrade finish")
        host.follow_advice()
        (request,) = tmp_path.rglob("*-change-parameters.request")
        advised_key = host.messages.partition("the first operator's is ")[2].strip()
        host.run(f"operator sign {request} --key {advised_key} --yes")
        assert "cannot be undone" in " ".join(host.run(f"operator show {request}").split())
        host.change("change-parameters --bounded-history --salted-branch-ids")
        assert host.operator.state.parameters.retirement_ms == 0
        for number in range(3):
            host.wait_for_sessions()
            host.run(f"key create tenant-{number}")
            host.shred(f"tenant-{number}")
            host.run("shred finish --yes")
        host.change("change-parameters --retirement 1h")
        shown = host.run("domain show")
        assert "the history is bounded" in shown
        assert "(--salted-branch-ids)" in shown

        wait_until(lambda: "7 to 11" in host.run("domain history"))
        entries = json.loads(host.run("domain history --json"))
        gaps = {entry["version"]: entry["pruned_before"] for entry in entries}
        assert gaps[12] == 5
        assert len(entries) + sum(gaps.values()) == 16
        verdicts = [json.loads(host.run(f"shred verify {file} --json")) for file in tmp_path.glob("receipts/*")]
        assert [verdict["status"] for verdict in verdicts] == ["SHRED_COMPLETE"] * 4
        host.run("backup now")
        host.run("backup drill --recovery-key recovery.key")
    for source in ("domain", "coordinator/pruned-tokens"):
        shutil.copytree(host.service.data / source, tmp_path / "complete", dirs_exist_ok=True)
    history = host.run(f"domain history --json --domain-directory complete --domain {verdicts[0]['domain']}")
    assert [entry["version"] for entry in json.loads(history)] == list(range(1, 17))
    host.run("restore --from target --recovery-key recovery.key --data restored")
    assert not (tmp_path / "restored/coordinator/pruned-tokens").exists()


@pytest.mark.parametrize("is_bounded", [True, False])
def test_an_added_region_inherits_the_kind_of_history(tmp_path, is_bounded):
    data = tmp_path / "data"
    if not is_bounded:
        create_unbounded_installation(data)
        assert run_keystead_command("up", "--data", str(data), "--bounded-history").returncode == ExitStatus.USAGE
    for arguments in ((), ("--region", "us-east-1", "--region", "eu-west-1")):
        with running_keystead(data, *arguments) as service:
            service.stop()
    for region in (data, data / "regions/eu-west-1"):
        settings = read_domain(DomainDocumentLocation(data=region)).state.parameters
        assert (settings.has_bounded_history, settings.has_salted_branch_ids) == (is_bounded, is_bounded)
