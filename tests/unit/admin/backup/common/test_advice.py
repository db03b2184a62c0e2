"""What the backup commands and ``status`` say about the secrets that a restore needs."""

import asyncio
import sqlite3
from contextlib import closing
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common import advice, ways
from keystead.admin.backup.files.commands import verify_backup
from keystead.admin.backup.status import full_status
from keystead.core.backup.ways_back import Backup, find_ways_back, has_dependable_way
from keystead.core.domain.state import MemberRole, RootSlotKind
from keystead.host.system import HostClock
from keystead.output.printing import print_result
from keystead.persistence.engines.engine import open_database_context
from keystead.services.coordinator.monitoring import read_backup_metrics
from tests.backup_files import write_unencrypted_file
from tests.simulators.modules import ModuleDomain
from tests.unit.backup.data_directories import RotatedDataDirectory, make_data_directory_with_domain

pytestmark = pytest.mark.slow

DROP_VERSION = 4


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Return a data directory with root secrets in files, which a drop has replaced."""
    monkeypatch.chdir(tmp_path)
    domain = ModuleDomain()
    domain.install_genesis()
    data = make_data_directory_with_domain(tmp_path, domain)
    (data / "module-1" / "root-slot-0").write_bytes(b"secret")
    return RotatedDataDirectory(data, domain)


def read_status(host):
    async def check():
        async with open_database_context(str(host.data / "repository.sqlite")) as database:
            return await full_status.read_backup_report(database, host.domain.state)

    return full_status.describe_backup(asyncio.run(check()), HostClock().now())


def modify_database(host, statement, *values):
    with closing(sqlite3.connect(host.data / "repository.sqlite")) as database, database:
        database.execute(statement, values)


def test_a_backup_without_root_secrets_is_reported(host, tmp_path, capsys):
    needs = f"from after domain version {DROP_VERSION} replaced them"
    write_unencrypted_file(host.data, tmp_path / "keystead.backup", root_slots=False)
    print_result(verify_backup(tmp_path / "keystead.backup"))
    printed = capsys.readouterr().err
    assert [printed.count(text) for text in ("cannot be restored alone", needs, "not encrypted")] == [1, 1, 1]
    assert "cannot be restored without" in read_status(host)
    assert needs in read_status(host)


def test_status_says_what_keeps_a_backup_file_from_being_restored(host, tmp_path):
    write_unencrypted_file(host.data, tmp_path / "keystead.backup", root_slots=True)
    assert read_status(host).endswith("unencrypted, with root secrets")
    modify_database(host, "UPDATE backups SET domain_keys = NULL, has_root_secrets = NULL")
    assert read_status(host).endswith("may lack root secrets")
    modify_database(host, "UPDATE backups SET has_root_secrets = 0, version = ?", DROP_VERSION - 1)
    assert "opens no newer backup" in read_status(host)
    modify_database(host, "UPDATE backups SET domain_keys = ?", host.former)
    assert read_status(host).endswith("cannot be restored")


@pytest.mark.parametrize(
    ("fields", "needs"),
    [
        ({"role": MemberRole.RECOVERY}, "the recovery member"),
        ({"slot": RootSlotKind.PKCS11}, "a module's hardware security module"),
    ],
)
def test_a_secret_outside_the_hosts_counts_only_for_backups_since_its_renewal(host, fields, needs):
    first, *others = host.domain.state.members
    state = replace(host.domain.state, members=(replace(first, **fields), *others))
    later, earlier = (find_ways_back(state, Backup(version)) for version in (DROP_VERSION, DROP_VERSION - 1))
    assert needs in ways.describe_needed_secrets(later)
    assert has_dependable_way(later)
    assert needs not in ways.describe_needed_secrets(earlier)
    assert not has_dependable_way(earlier)


def test_the_metric_counts_a_backup_as_restorable_only_if_something_opens_it(host, tmp_path):
    async def read_metric(state):
        async with open_database_context(str(host.data / "repository.sqlite")) as database:
            samples = await read_backup_metrics(database, SimpleNamespace(installed=(state,)))
        return {sample.metric: sample.value for sample in samples}["keystead_backup_restorable"]

    plain = host.domain.state
    first, *others = plain.members
    with_recovery = replace(plain, members=(replace(first, role=MemberRole.RECOVERY), *others))
    assert asyncio.run(read_metric(with_recovery)) == 0
    write_unencrypted_file(host.data, tmp_path / "keystead.backup", root_slots=True)
    assert asyncio.run(read_metric(plain)) == 1
    for has_root_secrets in (0, None):
        modify_database(host, "UPDATE backups SET has_root_secrets = ?", has_root_secrets)
        assert [asyncio.run(read_metric(state)) for state in (plain, with_recovery)] == [0, 1]


def test_the_advised_backup_is_an_automatic_one(host):
    assert advice.suggest_proved_backup(host.data).startswith("keystead backup setup --to TARGET")


def test_the_newest_backup_is_reported_after_the_clock_was_set_back(host, tmp_path):
    write_unencrypted_file(host.data, tmp_path / "ahead.backup", root_slots=True)
    modify_database(host, "UPDATE backups SET taken = 2 * taken")
    write_unencrypted_file(host.data, tmp_path / "newest.backup")
    assert "cannot be restored without" in read_status(host)
