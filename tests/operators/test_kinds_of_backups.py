"""The same generated histories for each kind of backup, alone and mixed.

The hosts run in this process, because the chart's writer cannot run under ``keystead up``. The commands, the
coordinator's rounds and the functions that judge backups for ``status`` are the real ones.
"""

import sqlite3
from contextlib import ExitStack, closing, suppress
from itertools import count
from pathlib import Path
from random import Random  # noqa: TID251 - seeded

import msgspec
import pytest

from keystead.admin.backup.files import retention
from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.cli.app import run_cli
from keystead.errors import KeysteadError
from keystead.host.exit_status import ExitStatus
from tests.effort import choose_repetitions, use_random_seed
from tests.operators.mounts import unmount
from tests.simulators import backup_host, backup_pods
from tests.simulators.bucket import running_bucket, write_settings
from tests.unit.admin.backup import commanded_host

pytestmark = pytest.mark.slow
site, pods, commanded = backup_host.site, backup_pods.pods, commanded_host.host
URL = "s3://bucket/backups"
KEY = ("--recovery-key", "recovery.key")
NUMBERS = count()


def succeeds(*words) -> bool:
    return run_cli(list(map(str, words))) == 0


def read_keys(data: Path) -> set[str]:
    with closing(sqlite3.connect(data / "repository.sqlite")) as connection:
        return {key for (key,) in connection.execute("SELECT key_id FROM keys")}


def restore_keys(*source) -> set[str]:
    data = Path(f"restored-{next(NUMBERS)}")
    return read_keys(data) if succeeds("restore", *source, "--data", data) else set()


class Files:
    """Extra copies that somebody takes by hand."""

    def __init__(self, host) -> None:
        self.host = host
        self.directory = self.create_directory()
        self.keys_by_file: dict[str, set[str]] = {}
        self.directories = [self.directory]
        self.is_mounted = True
        Path("job.keys").write_bytes(msgspec.json.encode(host.site.create_writer_keys("recovery.key")))

    def create_directory(self) -> Path:
        directory = self.host.site.folder / f"disk-{next(NUMBERS)}" / "files"
        directory.mkdir(parents=True)
        return directory

    def write_file(self) -> Path:
        file = self.directory / f"copy-{next(NUMBERS)}.age"
        succeeds("backup", "--to", file, "--encrypt-with", "job.keys", "--data", self.host.data)
        assert file.exists()  # even if it fails its test
        return file

    def back_up(self) -> None:
        file = self.write_file()
        if self.is_mounted and file.exists():
            self.keys_by_file[file.name] = read_keys(self.host.data)

    def move(self, _stack: ExitStack) -> None:
        self.directory = self.create_directory()
        self.directories.append(self.directory)

    def check(self) -> None:
        names = {file.name for directory in self.directories for file in directory.rglob("*")}
        remaining = [keys for name, keys in self.keys_by_file.items() if name in names]
        assert set().union(*self.keys_by_file.values()) <= set().union(*remaining), "the last copy of a key is gone"


class Job(Files):
    def __init__(self, host) -> None:
        super().__init__(host)
        self.last_keys: set[str] = set()

    def write_file(self) -> Path:
        before = set(self.directory.iterdir())
        words = ("--to", self.directory, "--encrypt-with", "job.keys", "--keep", 1, "--data", self.host.data)
        if not succeeds("backup", *words):  # its test fails if the database is known to lack changes
            return self.directory / "nothing"
        if self.is_mounted:  # the test discards what is written to the bare mount point
            self.last_keys = read_keys(self.host.data)
        (file,) = set(self.directory.glob("*.age")) - before
        return file

    def check(self) -> None:
        super().check()
        if not self.list_forgotten_files() and any(self.directory.glob("keystead-*")):
            status = run_cli(["backup", "drill", "--from", str(self.directory), *KEY, "--data", str(self.host.data)])
            assert status == (ExitStatus.DONE if read_keys(self.host.data) <= self.last_keys else ExitStatus.WAITING)
            assert self.last_keys <= restore_keys("--from", self.directory, *KEY)

    def list_forgotten_files(self) -> list[Path]:
        """Return the files of which the command warns."""
        files = retention.read_backup_files(self.host.data.resolve(), self.directory, keep=1)
        return [self.directory / name for name in retention.plan_retention(files, files.list_names(), {}).forgotten]

    def move_forgotten_files(self) -> None:
        self.back_up()
        (self.directory / "forgotten").mkdir(exist_ok=True)
        for file in self.list_forgotten_files():
            file.rename(self.directory / "forgotten" / file.name)


class AutomaticBackups:
    def __init__(self, host) -> None:
        self.host = host
        self.directory = host.site.target
        self.source = ("--from", self.directory)
        self.left_sources = []
        self.shipped_keys: set[str] = set()
        self.is_mounted = True

    def start(self) -> None:
        self.host.start_backups()

    def back_up(self) -> None:
        self.is_failing = True
        with suppress(KeysteadError, OSError):
            self.start()
            self.host.idle()
            self.shipped_keys |= read_keys(self.host.data)
            self.host.back_up(keep=1, keep_days=0)
            self.is_failing = False

    def move(self, stack: ExitStack) -> None:
        """Go to another server, on which the bucket has the same name."""
        settings = Path(f"s3-{next(NUMBERS)}.toml")
        write_settings(settings, stack.enter_context(running_bucket()))
        self.switch(settings)
        self.left_sources.append(self.source)
        self.source = ("--from", URL, "--s3-settings", settings)

    def switch(self, settings: Path) -> None:
        assert succeeds("backup", "setup", "--to", URL, "--s3-settings", settings, "--data", self.host.data)

    def check(self) -> None:
        assert self.shipped_keys <= restore_keys(*self.source, *KEY, "--accept-gap"), "the last copy of a key is gone"
        if self.passes_check():
            assert succeeds("backup", "drill", *self.source, *KEY, "--data", self.host.data)
        self.check_left_targets()

    def check_left_targets(self) -> None:
        for source in self.left_sources[-1:]:
            assert not succeeds("restore", *source, *KEY, "--dry-run"), "a target that was left shows no gap"

    def passes_check(self) -> bool:
        shipper = self.host.shipper
        continuous = ContinuousBackupReport(0, self.is_failing, shipper.needs_full_backup, shipper.was_rolled_back)
        report, problems, _ = check_automatic_backups(self.host.data, continuous)
        return report.restorable and not problems


class ChartWriter(AutomaticBackups):
    def __init__(self, pods) -> None:
        super().__init__(pods.host)
        self.pods = pods

    def start(self) -> None:
        self.pods.start(keep=1, keep_days=0)

    def switch(self, settings: Path) -> None:
        self.pods.use_bucket(URL, settings)
        (first,) = self.pods.start()
        assert first.is_usable

    def check_left_targets(self) -> None:
        """The chart's writer stores no notices, so a target that it has left does not show that."""


class MixedHistory:
    """Each step ends with a backup of every kind, and with their checks."""

    def __init__(self, host, kinds, stack: ExitStack) -> None:
        self.host, self.kinds, self.stack = host, kinds, stack

    def back_up(self) -> None:
        for kind in self.kinds:
            kind.back_up()

    def work(self) -> None:
        with suppress(KeysteadError):  # changes stop once a revert is known
            self.host.create_key()

    def lose_mount(self) -> None:
        mounts = [unmount(kind.directory) for kind in self.kinds]
        self.work()
        for kind in self.kinds:
            kind.is_mounted = False
            kind.back_up()
            kind.is_mounted = True
        for mount in mounts:
            mount()
        for kind in self.kinds:
            kind.check()

    def move_store(self) -> None:
        for kind in self.kinds:
            kind.move(self.stack)

    def revert(self) -> None:
        revert = self.host.take_snapshot()
        self.work()
        self.back_up()
        revert()
        self.back_up()

    def tidy_up(self) -> None:
        for kind in self.kinds:
            if isinstance(kind, Job):
                kind.move_forgotten_files()

    def play(self, random: Random) -> None:
        steps = [self.work, self.lose_mount, self.tidy_up, self.move_store, self.move_store]
        random.shuffle(steps)
        # Automatic backups stay stopped after a revert, and the histories with real hosts cover their repair.
        is_automatic = any(isinstance(kind, AutomaticBackups) for kind in self.kinds)
        steps.insert(len(steps) if is_automatic else random.randrange(len(steps)), self.revert)
        self.back_up()
        for step in [*steps, self.tidy_up]:
            print(f"== {step.__name__}")  # noqa: T201
            step()
            self.back_up()
            for kind in self.kinds:
                kind.check()


@pytest.mark.soak
@pytest.mark.parametrize("_number", range(choose_repetitions(1, 3)))
@pytest.mark.parametrize(
    "names", ["job", "files", "job files", "automatic", "chart", "automatic job files", "chart job files"]
)
def test_no_key_loses_its_last_copy_and_a_drill_passes_whenever_the_check_does(request, site, names, _number):
    kinds = []
    if "chart" in names:
        kinds.append(ChartWriter(request.getfixturevalue("pods")))
    if "automatic" in names:
        kinds.append(AutomaticBackups(request.getfixturevalue("commanded")))
    host = kinds[0].host if kinds else site.create_host()
    kinds += [kind(host) for name, kind in (("job", Job), ("files", Files)) if name in names]
    with use_random_seed() as seed, ExitStack() as stack:
        MixedHistory(host, kinds, stack).play(Random(seed))
