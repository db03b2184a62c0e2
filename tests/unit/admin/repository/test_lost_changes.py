"""``keystead repository recover`` on a host that was reverted to a snapshot."""

import io
import json
import re
import shlex
import shutil
import sqlite3
from contextlib import chdir, closing

import pytest

from keystead.admin.backup.files.commands import inspect_backup
from keystead.admin.repository.lost_changes import check_for_lost_changes
from keystead.backup.full.create import copy_repository
from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key
from keystead.cli.app import run_cli
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.journal import encode_rewrapped_key_changes
from keystead.core.keys.record import KeyTransaction
from keystead.errors import ChangesStopped, KeyRolledBack
from keystead.host.data_directory import DataDirectory
from keystead.host.terminal import ExitStatus
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_copy import build_copy_path
from keystead.persistence.history.journal_pending import INSERT_PENDING_CHANGE
from keystead.persistence.history.journal_replay import replay_change
from keystead.persistence.history.lost_changes import accept_losses
from keystead.primitives.randomness import SystemRandomness
from tests.unit.admin.backup import shipping_host
from tests.unit.persistence.keys.key_changes import make_metadata_change

pytestmark = pytest.mark.slow
host = shipping_host.host


class Terminal(io.StringIO):
    def isatty(self):
        return True


def run_repository_command(host, *words):
    return run_cli(["repository", *map(str, words), "--data", str(host.data)])


def list_keys(data):
    with closing(sqlite3.connect(data / "repository.sqlite")) as database:
        return "".join(key for (key,) in database.execute("SELECT key_id FROM keys ORDER BY key_id"))


def revert(host):
    host.return_to_snapshot()
    with pytest.raises(ChangesStopped):
        host.ship()


def test_changes_under_a_lost_domain_key_are_refused_and_the_advised_restore_has_them(host, capsys):
    host.take_snapshot()
    host.ship_each("b")
    host.change_domain(AddDomainKey())
    host.ship_each("c")
    revert(host)
    assert run_repository_command(host, "recover", "--yes") == ExitStatus.REFUSED
    assert (list_keys(host.data), host.count_lost()) == ("a", 2)

    (advised,) = re.findall(r"keystead (restore [^;]*)", capsys.readouterr().err)
    run_repository_command(host, "losses")
    assert advised in capsys.readouterr().err
    with chdir(host.data):
        (problem,) = host.run(check_for_lost_changes(host.database, host.data))
    assert advised in problem.next_step
    # This host's backup has no root secrets, so the restore opens no key.
    assert run_cli(shlex.split(advised.replace("BACKUP", str(host.folder / "base")))) == ExitStatus.WAITING
    assert list_keys(host.folder / "data-restored") == "abc"


def test_a_restore_is_advised_if_the_target_lacks_the_earliest_lost_changes(host, capsys):
    host.take_snapshot()
    host.ship_each("b", "c")
    host.run(SqlJournal(host.database).prune(0, max_bytes=0))
    for segment in host.list_segments():
        segment.unlink()
    host.ship()
    host.back_up("newest")
    host.ship_each("d")
    revert(host)
    with chdir(host.data):
        (problem,) = host.run(check_for_lost_changes(host.database, host.data))
    (advised,) = re.findall(r"keystead (restore [^;]*)", problem.next_step)
    assert run_repository_command(host, "recover", "--yes") == ExitStatus.FAILED
    printed = capsys.readouterr().err
    assert advised in printed
    assert "take a full backup" not in printed
    # This host's backup has no root secrets, so the restore opens no key.
    assert run_cli(shlex.split(advised.replace("BACKUP", str(host.folder / "newest")))) == ExitStatus.WAITING
    assert list_keys(host.folder / "data-restored") == "abcd"


def test_a_revert_is_noticed_although_the_segments_with_the_lost_changes_have_expired(host):
    host.take_snapshot()
    host.ship_each("b")
    host.save_users(b"second")
    host.ship()
    for expired in host.list_segments()[:-1]:
        expired.unlink()
    revert(host)
    with chdir(host.data):
        (problem,) = host.run(check_for_lost_changes(host.database, host.data))
    assert "keystead restore" in problem.next_step


def test_nothing_changes_until_the_plan_is_confirmed_on_a_terminal(host, capsys, monkeypatch):
    host.take_snapshot()
    host.create("b")
    copy_repository(host.data, host.folder / "journal.sqlite")
    host.return_to_snapshot()
    command = ("recover", "--from", host.folder / "journal.sqlite")
    assert run_repository_command(host, *command) == ExitStatus.REFUSED  # without a terminal
    monkeypatch.setattr("sys.stdin", Terminal("no\nyes\n"))
    assert run_repository_command(host, *command) == ExitStatus.REFUSED
    assert "keys to create: 1" in capsys.readouterr().err
    assert (list_keys(host.data), host.count_lost()) == ("a", 0)
    assert run_repository_command(host, *command) == ExitStatus.DONE
    assert list_keys(host.data) == "ab"


def test_a_stopped_host_lists_the_losses_in_its_own_journal(host, capsys):
    host.take_snapshot()
    host.create("b")
    copy_repository(host.data, host.folder / "journal.sqlite")
    host.return_to_snapshot()
    domain = DataDirectory(host.data).read_installation().domain
    copy = build_copy_path(host.data / "coordinator" / "operator_key", domain)
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(host.folder / "journal.sqlite", copy)
    for command, status in (("losses", ExitStatus.DONE), ("accept-loss", ExitStatus.REFUSED)):
        assert run_repository_command(host, command) == status
        assert "this host's journal\naffected key: b" in capsys.readouterr().out
    assert host.count_lost() == 0

    host.run(accept_losses(host.database, 1))
    run_repository_command(host, "losses")
    assert "no changes are missing" in capsys.readouterr().out
    copy.write_bytes(b"damaged" * 1000)
    assert run_repository_command(host, "losses") == ExitStatus.WAITING
    output, messages = capsys.readouterr()
    assert "no changes are missing" not in output
    assert "was not compared" in messages
    copy.unlink()
    assert run_repository_command(host, "losses", "--json") == ExitStatus.WAITING
    assert json.loads(capsys.readouterr().out)["coverage"]["unread"]


def test_the_database_is_saved_first_and_the_copy_undoes_the_recovery(host, capsys):
    host.take_snapshot()
    host.ship_each("b")
    revert(host)
    assert (
        run_repository_command(host, "recover", "--yes", "--save-in", host.folder / "no" / "parent")
        == ExitStatus.FAILED
    )
    assert list_keys(host.data) == "a"
    assert run_repository_command(host, "recover", "--yes") == ExitStatus.DONE
    assert list_keys(host.data) == "ab"
    host.ship()
    (saved,) = (host.data / "before-recovery").iterdir()
    assert saved.stat().st_mode & 0o777 == 0o600
    assert "take a full backup: keystead backup setup" in capsys.readouterr().err
    assert not any(saved.name in file.path for file in inspect_backup(host.back_up("after")).manifest.files)

    host.stop()
    for log in host.data.glob("repository.sqlite-*"):
        log.unlink()
    shutil.copyfile(saved, host.data / "repository.sqlite")
    assert run_repository_command(host, "accept-loss", "--yes") != ExitStatus.DONE  # it cannot sign the audit trail
    (host.data / "authentication").mkdir(exist_ok=True)
    load_or_create_operator_key(host.data / "authentication" / "operator_key", "authentication", SystemRandomness())
    status = run_repository_command(host, "accept-loss", "--yes")
    host.start()
    host.ship_each("c")
    assert (status, list_keys(host.data)) == (ExitStatus.DONE, "ac")


@pytest.mark.parametrize("is_use", [True, False])
def test_only_uses_are_overwritten_and_the_result_can_be_restored(host, capsys, is_use):
    def change_key(head, **options):
        stored = host.run(host.ports.reader.get_record("a"))
        key = make_metadata_change(head, stored.head, key_id="a", domain_key=host.domain.state.newest_key_id)
        host.run(host.ports.writer.apply(KeyTransaction((key,)), **options))

    host.take_snapshot()
    change_key(b"disabled")
    host.ship()
    host.return_to_snapshot()
    change_key(b"used", records_use=True)
    change_key(b"used or changed", records_use=is_use)
    with pytest.raises(ChangesStopped):
        host.ship()
    status = run_repository_command(host, "recover", "--yes", "--confirm-destruction", "a")  # no module can check it
    if is_use:
        printed = capsys.readouterr().err
        assert "restart the security modules" in printed
        assert "the last use of a was set back" in printed
        host.ship()
        report = host.restore()[2]
        assert (status, report.key_changes, report.stopped_by) == (ExitStatus.DONE, 3, None)
    else:
        assert "1 of the changes cannot be recovered" in capsys.readouterr().err
        assert (status, [*(host.data / "before-recovery").iterdir()]) == (ExitStatus.FAILED, [])


def read_head(host, key_id):
    return host.run(host.ports.reader.get_record(key_id)).head


def build_change(host, key_id, head, **fields):
    domain_key = host.domain.state.newest_key_id
    return make_metadata_change(head, read_head(host, key_id), key_id=key_id, domain_key=domain_key, **fields)


def store_change(host, key_id, head, *, records_use=False, **fields):
    change = KeyTransaction((build_change(host, key_id, head, **fields),))
    host.run(host.ports.writer.apply(change, records_use=records_use))


@pytest.mark.parametrize(
    ("destroy", "effect"),
    [
        (lambda host: store_change(host, "a", b"shredded", ends=True), "shreds"),
        (lambda host: store_change(host, "a", b"without material", removed=(1,)), "removes key material"),
        (lambda host: host.run(host.ports.writer.remove("a", read_head(host, "a"))), "discards"),
        (lambda host: store_change(host, "a", b"sealed"), "no security module could check"),
    ],
)
def test_a_destruction_from_the_target_blocks_its_key_until_it_is_confirmed(host, capsys, destroy, effect):
    host.take_snapshot()
    destroy(host)
    host.ship_each("b")
    revert(host)
    assert run_repository_command(host, "recover", "--yes", "--confirm-destruction", "typo") == ExitStatus.NOT_FOUND
    assert host.count_lost() == 2
    assert run_repository_command(host, "recover", "--yes", "--confirm-destruction", "b") == ExitStatus.FAILED
    assert (list_keys(host.data), host.count_lost()) == ("ab", 1)
    with pytest.raises(KeyRolledBack):
        read_head(host, "a")
    printed = capsys.readouterr().err
    assert effect in printed
    (advised,) = re.findall(r"keystead (repository recover .*)", printed)
    assert run_cli(shlex.split(advised)) == ExitStatus.DONE
    assert host.count_lost() == 0


def test_a_terminal_asks_for_each_key(host, monkeypatch):
    host.ship_each("b")
    host.take_snapshot()
    for key_id in "ab":
        store_change(host, key_id, b"shredded", ends=True)
    host.ship()
    revert(host)
    monkeypatch.setattr("sys.stdin", Terminal("yes\nno\nyes\n"))
    assert run_repository_command(host, "recover") == ExitStatus.FAILED
    assert (read_head(host, "b"), host.count_lost()) == (b"shredded", 1)


def test_a_destruction_in_a_hosts_journal_needs_no_confirmation_although_the_target_reported_it_first(host):
    host.take_snapshot()
    store_change(host, "a", b"shredded", ends=True)
    host.ship()
    copy_repository(host.data, host.folder / "journal.sqlite")
    revert(host)
    assert run_repository_command(host, "recover", "--yes", "--from", host.folder / "journal.sqlite") == ExitStatus.DONE
    assert read_head(host, "a") == b"shredded"


def test_a_rewrap_serves_other_keys_at_once_and_the_blocked_key_after_its_confirmation(host):
    async def write_rewrap(transaction):
        await replay_change(rewrap, transaction)
        await transaction.execute(INSERT_PENDING_CHANGE, (rewrap,))

    async def store_rewrap():
        await host.database.write(write_rewrap)

    host.ship_each("b")
    host.take_snapshot()
    store_change(host, "a", b"shredded", ends=True)
    (rewrap,) = encode_rewrapped_key_changes([build_change(host, key_id, b"rewrapped") for key_id in "ab"])
    host.run(store_rewrap())
    store_change(host, "b", b"used", records_use=True)
    host.ship()
    revert(host)
    assert run_repository_command(host, "recover", "--yes") == ExitStatus.FAILED
    assert read_head(host, "b") == b"used"
    assert run_repository_command(host, "recover", "--yes", "--confirm-destruction", "a") == ExitStatus.DONE
    assert [read_head(host, key_id) for key_id in "ab"] == [b"rewrapped", b"used"]
