"""The host of ``shipping_host``, whose full backups are encrypted, and are restored from its target."""

import asyncio
import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest

from keystead.admin.backup.common import writer
from keystead.admin.backup.common.proof import ProofResult
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.restore import from_target
from keystead.admin.backup.restore.options import RestoreOptions
from keystead.backup.full import create, recovery_keys
from keystead.backup.full.scratch import create_scratch
from keystead.backup.state import continuous_files, full_files, state_files
from keystead.core.backup.catalog import Proof
from keystead.host.open_directories import open_directory
from keystead.host.system import HostClock
from keystead.output.printing import TerminalDialog
from keystead.primitives import age
from tests.unit.admin.backup.shipping_host import Host, open_users

RECOVERY_KEY = age.Identity(bytes(age.SEED_BYTES))


class Restored(NamedTuple):
    """What a restore has besides keys and users."""

    report: object
    coordinator_files: set[str]
    pending_token: bytes | None
    lost_changes: list[tuple[int]]


class EncryptingHost(Host):
    def __init__(self, folder, loop):
        super().__init__(folder, loop)
        self.backups = {}
        """The path in the target of each full backup."""

    def back_up(self, name="base"):
        """Have the writer take a backup, and store it as the coordinator does."""
        self.clock.now()
        start = continuous_files.read_replay_starting_point(self.data)
        file = self.stream / full_files.format_backup_name(start.segment.number, len(self.backups) + 1)
        request = full_files.WriterRequest(file.name, HostClock().now(), self.files.hash_domain_files(), start)
        keys = recovery_keys.add_recipient(recovery_keys.WriterKeys(root_secrets=False), RECOVERY_KEY)
        backup_id = f"{len(self.backups):032x}"
        with TemporaryDirectory() as work, open_directory(Path(work)) as work_fd:
            create.copy_repository(self.data, Path(work, "database"))
            source = writer.BackupSource(keys, self._fill_copy, Path(work))
            with Path(work, "database").open("rb") as database:
                report = writer.write_backup(self.data, backup_id, request, database, work_fd, source)
            file.write_bytes(Path(work, backup_id + full_files.CIPHERTEXT_SUFFIX).read_bytes())
        continuous_files.write_state_file(self.data, state_files.LAST_FULL_BACKUP_FILE, report.record)
        self.backups[name] = f"{self.stream.name}/{file.name}"
        return file

    def _fill_copy(self, copy, *, root_slots):
        create.complete_copy(self.data, *copy, root_slots=root_slots)
        return lambda *_: ProofResult(Proof.CHECKED)  # no module would open this host's keys

    def restore(self, backup="base", until=None):
        """Return the restored keys and users, and the report of the replay. ``restored`` has the rest."""
        source = ReplayOptions(str(self.target), until=until)
        options = RestoreOptions(source=source, recovery_key=Path(), backups=[self.backups[backup]])
        scratch = partial(create_scratch, self.folder)
        with from_target.restore_regions(options, RECOVERY_KEY, scratch, {}, None, TerminalDialog()) as restored:
            report, results = restored
            result = results[Path()]
            copy = result.scratch.directory
            with closing(sqlite3.connect(result.scratch.database)) as database:
                keys = "".join(key for (key,) in database.execute("SELECT key_id FROM keys ORDER BY key_id"))
                losses = database.execute("SELECT recovered FROM lost_changes").fetchall()
            token = copy / "domain/installing"
            files = {path.name for path in copy.glob("coordinator/*")}
            self.restored = Restored(report, files, token.read_bytes() if token.exists() else None, losses)
            return keys, open_users(copy).read(), result.summary.changes

    def list_segments(self):
        return sorted(self.stream.glob("*.segment"))


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Return a host that has shipped the key ``a`` and then taken the full backup ``base``."""
    monkeypatch.setattr(from_target, "disable_memory_dumps", lambda: None)  # this is the test's own process
    with asyncio.Runner() as loop:
        started = EncryptingHost(tmp_path, loop)
        try:
            started.ship_each("a")
            started.back_up()
            yield started
        finally:
            started.stop()
