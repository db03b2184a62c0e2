"""A host with real keys, files and automatic backups, whose coordinator runs one round at a time."""

import asyncio
import json
import os
import shutil
import sqlite3
import tempfile
from base64 import b64decode, b64encode
from contextlib import closing
from functools import partial
from pathlib import Path

import msgspec
import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from msgspec.structs import replace

from keystead.admin.backup.common import writer
from keystead.admin.backup.files import single
from keystead.admin.backup.restore import from_target, single_keys
from keystead.admin.backup.settings import inheritance
from keystead.backup.full import recovery_keys
from keystead.backup.shipping.full_backups import FullBackups
from keystead.backup.shipping.shipper import JournalShipper, JournalShipperDependencies
from keystead.backup.shipping.writer_client import WriterClient
from keystead.backup.state import continuous_files, full_files, state_files
from keystead.backup.state.host_files import HostFiles
from keystead.backup.state.origin import identify_origin
from keystead.backup.target.full_store import FullBackupStore
from keystead.backup.target.locations import open_segment_store, open_stream
from keystead.bootstrap.supervisor import children
from keystead.cli.app import run_cli
from keystead.core.backup.catalog import BackupPolicy
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.identities.entry_fields import record_change_in_history
from keystead.core.keys.record import KeyTransaction
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostClock, HostDisk
from keystead.output.printing import TerminalDialog
from keystead.persistence.domain import domain_directory
from keystead.persistence.engines import sqlite
from keystead.persistence.engines.database_copy import copy_database
from keystead.persistence.history.journal import SqlJournal
from keystead.primitives import age
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.forking.programs import get_keystead_command
from tests.simulators.modules import ACCOUNT, FrontEnd, ModuleDomain
from tests.unit.persistence.conftest import make_ports


class Clock:
    """The real time, plus an offset in milliseconds."""

    offset = 0

    def now(self):
        return HostClock().now() + self.offset

    def monotonic(self):
        return self.offset / 1000


class WriterTrigger(HostDisk):
    """The directory that the coordinator shares with the writer, which each request starts."""

    def __init__(self, data):
        super().__init__(data / "coordinator" / full_files.DIRECTORY)
        self.serve = partial(writer.serve_requests, data, TerminalDialog())

    def write(self, name, content):
        super().write(name, content)
        if name.endswith(full_files.REQUEST_SUFFIX):
            self.serve()


class BackupHost:
    def __init__(self, site, data, domain):
        self.site, self.data, self.domain, self.run = site, data, domain, site.run
        self.clock = Clock()
        self.database = sqlite.SqliteDatabase(data / "repository.sqlite")
        self.ports = make_ports(self.database)
        self.front_end = FrontEnd(domain)
        self.run(self.ports.fence.allow_writes(domain.state.newest_key_id, 1))
        site.hosts.append(self)

    def set_up(self, recovery_key="recovery.key"):
        """Begin a new stream in the site's target, with a full backup."""
        self.keys = self.site.create_writer_keys(recovery_key)
        recovery_keys.write_writer_keys(self.data, self.keys)
        origin = identify_origin(self.data)
        self.settings = state_files.BackupSettings(os.urandom(32), str(self.site.target), None, 0, origin=origin)
        continuous_files.write_state_file(self.data, state_files.SETTINGS_FILE, self.settings)
        (self.site.target / self.settings.place.stream_id).mkdir()
        continuous_files.write_policy(self.data, BackupPolicy(self.keys.digest, self.keys.fingerprints))
        return self.start_backups()

    def admit(self, name):
        """Return another host, which has inherited this one's backups."""
        other = self.copy(name)
        shutil.rmtree(other.data / recovery_keys.WRITER_DIRECTORY)
        sent = msgspec.json.encode(inheritance.export_backups(self.data))
        received = msgspec.json.decode(sent, type=inheritance.InheritedBackups)
        assert inheritance.enable_inherited_backups(other.data, received, TerminalDialog())
        return other.start_backups()

    def start_backups(self):
        """Take the first full backup with the settings in the data directory."""
        self.settings = continuous_files.read_state_file(
            self.data, state_files.SETTINGS_FILE, state_files.BackupSettings
        )
        self.stream = self.site.target / self.settings.place.stream_id
        self.policy = continuous_files.read_policy(self.data)
        self.start_coordinator()
        self.ship()
        if self.policy is not None:
            self.run_round()
        return self

    def start_coordinator(self):
        async def is_member():
            return True

        context = JournalShipperDependencies(
            database=self.database,
            disk=HostDisk(self.data / "coordinator"),
            open_stream=open_stream,
            origin=self.settings.origin,
            host=self.data.name,
            is_member=is_member,
            clock=self.clock,
            randomness=SystemRandomness(),
            report=lambda *_, **__: None,
        )
        files = HostFiles(self.data, self.data / "domain", self.domain.state.domain_id, self.data, HostDisk)
        store = open_segment_store(self.settings.target, self.settings.s3, self.settings.stream_key)
        self.shipper = JournalShipper(self.settings, store, files, context)
        exchange = self.data / "coordinator" / full_files.DIRECTORY
        exchange.mkdir(exist_ok=True)
        self.trigger = WriterTrigger(self.data)
        copy = partial(copy_database, str(self.data / "repository.sqlite"))
        self.store = FullBackupStore(partial(open_stream, self.settings))
        self.backups = FullBackups(
            WriterClient(exchange, self.trigger, copy, self.clock), lambda _: self.store, context
        )

    def ship(self):
        """Upload all changes, and return the last segment's file if the target is a directory."""
        while not self.run(self.shipper.upload_next_segment()):
            pass
        self.run(self.shipper.check_if_full_backup_is_needed())
        return max(self.stream.glob("*.segment"), default=None)

    def idle(self):
        """Write the segment of a minute without changes."""
        self.clock.offset += 61_000
        return self.ship()

    def run_round(self, **policy):
        """Take or delete the full backups that are due, and return those that are left."""
        self.policy = replace(self.policy, **policy)
        self.run(self.backups.run_round(self.shipper, self.policy))
        return continuous_files.read_catalog(self.data).entries

    def back_up(self, **policy):
        return self.stream / self.run_round(order=os.urandom(8).hex(), **policy)[-1].name

    def run_job(self, *options, recovery_key="recovery.key", status=0):
        """Take a backup as a scheduled job does."""
        keys = self.site.create_writer_keys(recovery_key)
        if keys.fingerprints != recovery_keys.read_writer_keys(self.data / recovery_keys.KEYS_FILE).fingerprints:
            recovery_keys.write_writer_keys(self.data, keys)
        words = ("--to", self.site.target, "--encrypt-with", self.data / recovery_keys.KEYS_FILE, "--data", self.data)
        return self.site.run_command("backup", *words, *options, status=status)

    def call(self, action, key_id=None, **members):
        """Have a module execute a request, and commit its change."""
        records = [] if key_id is None else [self.run(self.ports.reader.get_record(key_id))]
        if key_id is not None:
            members["TargetKeyId" if action == "CreateAlias" else "KeyId"] = key_id
        self.front_end.apply = partial(self.commit, records_use=action == "Encrypt")
        # A module remembers the newest record of each key, but the hosts of a test share their modules.
        self.domain.hosts[0].start()
        self.front_end.peer = self.front_end.connect(0)
        outcome = self.front_end.submit_one(action, json.dumps(members).encode(), *records)
        assert not outcome.code, outcome.message
        return json.loads(bytes(outcome.body) or b"{}")

    def commit(self, change: KeyTransaction, **options):
        self.run(self.ports.writer.apply(change, **options))
        self.run(SqlJournal(self.database).sequence_pending_changes(self.clock.now()))

    def create_key(self, **members):
        return self.call("CreateKey", **members)["KeyMetadata"]["KeyId"]

    def import_material(self, key, material):
        options = {"WrappingAlgorithm": "RSAES_OAEP_SHA_256", "WrappingKeySpec": "RSA_2048"}
        parameters = self.call("GetParametersForImport", key, **options)
        public_key = serialization.load_der_public_key(b64decode(parameters["PublicKey"]))
        wrapped = public_key.encrypt(material, padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None))
        members = {"ImportToken": parameters["ImportToken"], "EncryptedKeyMaterial": b64encode(wrapped).decode()}
        self.call("ImportKeyMaterial", key, ExpirationModel="KEY_MATERIAL_DOES_NOT_EXPIRE", **members)

    def open_users(self):
        users = CredentialStore(HostDisk(self.data / "authentication"), SystemRandomness())
        users.set_before_write_hook(
            lambda new: record_change_in_history(users.current, new, bytes(16), self.clock.now())
        )
        return users

    def revoke_access_key(self):
        users = self.open_users()
        users.replace_identities(tuple(replace(identity, keys=()) for identity in users.identities))

    def undo_revocation(self):
        """Ship the revocation of an access key, and restart from a snapshot that lacks it."""
        files = [self.data / "authentication/credentials.sealed", self.data / "coordinator/continuous-backup.progress"]
        snapshot = {file: file.read_bytes() for file in files}
        self.revoke_access_key()
        self.ship()
        for file, content in snapshot.items():
            file.write_bytes(content)
        self.start_coordinator()
        self.ship()

    def execute(self, statement, *values):
        with closing(sqlite3.connect(self.data / "repository.sqlite")) as connection, connection:
            return connection.execute(statement, values).fetchall()

    def take_snapshot(self):
        """Return a function that reverts the database and the coordinator's files to their present state."""
        snapshot = Path(tempfile.mkdtemp(dir=self.site.folder))
        shutil.copytree(self.data / "coordinator", snapshot / "coordinator")
        _copy_pages(self.data / "repository.sqlite", snapshot / "repository.sqlite")

        def revert():
            shutil.rmtree(self.data / "coordinator")
            shutil.copytree(snapshot / "coordinator", self.data / "coordinator")
            _copy_pages(snapshot / "repository.sqlite", self.data / "repository.sqlite")

        return revert

    def delete_rows(self, key_id):
        for table in ("aliases", "grant_retirers", "key_tokens", "key_attachments", "keys"):
            self.execute(f"DELETE FROM {table} WHERE key_id = ?", key_id)  # noqa: S608

    def copy(self, name):
        """Return a host with the same keys and journal, like a second host of one database."""
        data = self.site.folder / name
        ignored = shutil.ignore_patterns("repository.sqlite*", full_files.DIRECTORY, *state_files.HOST_ONLY_FILES)
        shutil.copytree(self.data, data, ignore=ignored)
        copy_database(str(self.data / "repository.sqlite"), data / "repository.sqlite")
        return BackupHost(self.site, data, self.domain)


def _copy_pages(source, destination):
    with closing(sqlite3.connect(source)) as original, closing(sqlite3.connect(destination)) as copy:
        original.backup(copy)


class Site:
    """A target, its recovery keys, and the hosts that use it. Commands run in this process."""

    def __init__(self, folder, run, capsys):
        self.folder, self.run, self._capsys = folder, run, capsys
        self.target = folder / "target"
        self.target.mkdir()
        self.hosts = []
        self.messages = ""
        """The standard error of the last command."""

    def create_host(self, name="original", region="us-east-1", level=MAX_SUPPORTED_FORMAT_LEVEL):
        data = self.folder / name
        domain = ModuleDomain(seed=len(self.hosts), region=region).install_domain_key()
        documents = HostDisk(data / "domain", public=True)
        domain_directory.publish_genesis_document(documents, domain.genesis)
        domain.publish(documents, domain.state.version)
        domain_directory.publish_data_format_level(documents, level)
        for module in domain.hosts:
            for file, content in module.disk.snapshot().items():
                HostDisk(data / module.name).write(file, content)
        sqlite.upgrade(data / "repository.sqlite")
        DataDirectory(data).complete_initialization(Installation(ACCOUNT, region, domain.state.domain.hex()))
        (data / "coordinator").mkdir()
        host = BackupHost(self, data, domain)
        if data.parent == self.folder:
            host.open_users().create_root_user(ACCOUNT)
        host.first_key = host.create_key()
        return host

    def create_writer_keys(self, name):
        identity = age.Identity(name.encode().ljust(age.SEED_BYTES))
        (self.folder / name).write_text(identity.format())
        return recovery_keys.add_recipient(recovery_keys.WriterKeys(), identity)

    def run_command(self, *words, status=0):
        self._capsys.readouterr()
        result = run_cli([*map(str, words), "--json"])
        output, self.messages = self._capsys.readouterr()
        assert result == status, self.messages
        return json.loads(output or "null")

    def restore(self, *options, status=0, recovery_key="recovery.key"):
        """Return the report of a restore, which is a dry run unless ``--data`` is given."""
        source = () if "--from" in options else ("--from", self.target)
        words = (*source, "--recovery-key", self.folder / recovery_key, *options)
        return self.run_command("restore", *words, *["--dry-run"] * ("--data" not in options), status=status)

    def restore_host(self, name, *options):
        self.restore("--data", self.folder / name, *options)
        return BackupHost(self, self.folder / name, self.hosts[0].domain)

    def drill(self, *options, status=0, recovery_key="recovery.key"):
        source = () if "--from" in options else ("--from", self.target)
        words = (*source, "--recovery-key", self.folder / recovery_key, *options)
        return self.run_command("backup", "drill", *words, status=status)


def list_lacking(report):
    return [gap.removeprefix("the result lacks ") for gap in report["gaps"] if gap.startswith("the result lacks ")]


def change_domain(host, change):
    host.domain.change(change)
    host.domain.publish(HostDisk(host.data / "domain", public=True), host.domain.state.version)


def forge_domain(data):
    (file,) = data.glob("domain/token-*")
    content = file.read_bytes()
    file.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))


@pytest.fixture
def site(tmp_path, monkeypatch, capsys):
    for module in (writer, single, from_target, single_keys):
        monkeypatch.setattr(module, "disable_memory_dumps", lambda: None)  # this is the test's own process
    monkeypatch.setattr(children, "KEYSTEAD_COMMAND", get_keystead_command())
    monkeypatch.chdir(tmp_path)
    with asyncio.Runner() as runner:
        created = Site(tmp_path, runner.run, capsys)
        yield created
        for host in created.hosts:
            runner.run(host.database.close())


@pytest.fixture
def host(site):
    """A host with one key and one full backup."""
    return site.create_host().set_up()
