"""A host on real files, with a continuous backup."""

import asyncio
import shutil
import sqlite3
from contextlib import closing

import pytest

from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.files.commands import restore_to_directory
from keystead.backup.shipping import shipper
from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import write_state_file
from keystead.backup.state.host_files import HostFiles
from keystead.backup.state.origin import identify_origin
from keystead.backup.state.state_files import BackupSettings
from keystead.backup.target.locations import open_segment_store, open_stream
from keystead.core.backup.segments import derive_stream_id
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.keys.record import KeyTransaction
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain.domain_directory import publish_data_format_level
from keystead.persistence.engines import sqlite
from keystead.persistence.history import lost_changes
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from tests.backup_files import write_unencrypted_file
from tests.simulators.memory_root_slots import MemorySlotDomain
from tests.unit.backup.data_directories import make_data_directory_with_domain
from tests.unit.persistence.conftest import make_ports
from tests.unit.persistence.keys.key_changes import make_new_key_change

STREAM_KEY = bytes(range(32))


class Clock:
    """The real time, which full backups use too, but never twice the same, and with jumps."""

    def __init__(self):
        self.offset = self._last = 0

    def now(self):
        while (time := HostClock().now()) == self._last:
            pass
        self._last = time
        return time + self.offset

    def monotonic(self):
        return self.offset / 1000


def open_users(data):
    return SealedFile(
        HostDisk(data / "authentication"),
        "credentials",
        DomainSeparationLabel.CREDENTIALS,
        SystemRandomness(),
        keyed=True,
    )


class Host:
    """A data directory with a target. Each call of ``ship`` is one round of its coordinator."""

    def __init__(self, folder, loop):
        self.folder, self.run, self.clock, self.events = folder, loop.run, Clock(), []
        self.domain = MemorySlotDomain()
        self.domain.install_genesis()
        self.data = make_data_directory_with_domain(folder, self.domain)
        self.documents = HostDisk(self.data / "domain", public=True)
        publish_data_format_level(self.documents, 4)
        (self.data / "coordinator").mkdir()
        self.target = folder / "target"
        self.stream = self.target / derive_stream_id(STREAM_KEY)
        self.stream.mkdir(parents=True)
        self.settings = BackupSettings(STREAM_KEY, str(self.target), None, self.clock.now())
        write_state_file(self.data, state_files.SETTINGS_FILE, self.settings)
        self.is_member = True
        self.save_users(b"first")
        self.start()
        self.change_domain(AddDomainKey())

    def start(self):
        async def is_member():
            return self.is_member

        self.database = sqlite.SqliteDatabase(self.data / "repository.sqlite")
        self.ports = make_ports(self.database)
        self.context = shipper.JournalShipperDependencies(
            database=self.database,
            disk=HostDisk(self.data / "coordinator"),
            open_stream=open_stream,
            origin=identify_origin(self.data),
            host="host-a",
            is_member=is_member,
            clock=self.clock,
            randomness=SystemRandomness(),
            report=lambda event, **_: self.events.append(event),
        )
        self.files = HostFiles(self.data, self.data / "domain", self.domain.state.domain_id, self.data, HostDisk)
        store = open_segment_store(str(self.target), None, self.settings.stream_key)
        self.shipper = shipper.JournalShipper(self.settings, store, self.files, self.context)

    def stop(self):
        self.run(self.database.close())

    def ship(self):
        try:
            while not self.run(self.shipper.upload_next_segment()):
                pass
        finally:
            self.run(self.shipper.check_if_full_backup_is_needed())

    def create(self, *names):
        """Create keys, each in a journal entry of its own."""
        for name in names:
            self.create_pending(name)
            self.run(SqlJournal(self.database).sequence_pending_changes(self.clock.now()))

    def create_pending(self, name):
        self.run(self.ports.fence.allow_writes(self.domain.state.newest_key_id, 1))
        self.run(self.ports.writer.apply(KeyTransaction((make_new_key_change(name, self.domain.state.newest_key_id),))))

    def ship_each(self, *names):
        for name in names:
            self.create(name)
            self.ship()

    def save_users(self, content):
        open_users(self.data).save(content)

    def change_domain(self, change):
        self.domain.change(change)
        self.domain.publish(self.documents, self.domain.state.version)

    def back_up(self, name="base"):
        self.clock.now()
        write_unencrypted_file(self.data, self.folder / name)
        return self.folder / name

    def take_snapshot(self):
        self.stop()
        shutil.copytree(self.data, self.folder / "snapshot")
        self.start()

    def return_to_snapshot(self):
        self.stop()
        shutil.rmtree(self.data)
        shutil.copytree(self.folder / "snapshot", self.data)
        self.start()

    def restore(self, backup="base", until=None):
        """Return the restored keys, the restored users, and the report."""
        restored = self.folder / "restored"
        shutil.rmtree(restored, ignore_errors=True)
        summary = restore_to_directory(
            self.folder / backup, restored, None, ReplayOptions(str(self.target), until=until), accepts_gap=True
        )
        with closing(sqlite3.connect(restored / "repository.sqlite")) as database:
            keys = "".join(key for (key,) in database.execute("SELECT key_id FROM keys ORDER BY key_id"))
        return keys, open_users(restored).read(), summary.changes

    def list_segments(self):
        return sorted(self.stream.iterdir())

    def count_lost(self):
        summary = self.run(lost_changes.summarize_losses(self.database))
        return 0 if summary is None else summary.changes


@pytest.fixture
def host(tmp_path):
    """Return a host that has shipped the key ``a`` and then taken the full backup ``base``."""
    with asyncio.Runner() as loop:
        started = Host(tmp_path, loop)
        try:
            started.ship_each("a")
            started.back_up()
            yield started
        finally:
            started.stop()
