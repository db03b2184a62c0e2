"""A host with the production guide's archive, event reader and backups, on small file systems and a moving clock."""

import ctypes
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from benchmarks.client import send_requests
from benchmarks.service import make_root_signer
from keystead.backup.state.continuous_files import read_catalog
from keystead.core.backup.catalog import DAY_MS, BackupEntry
from keystead.core.clock_gaps import MAX_CLOCK_STEP_MS
from keystead.host.retention_clock import CLOCK_HISTORY_FILE
from tests.acceptance.backup.shipped_changes import create_ciphertext, run
from tests.acceptance.moving_clock import MovingClock, use_moving_clock
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import call_extension_operation, run_keystead_command, running_keystead

DISK_BYTES = 200_000_000
"""A hundredth of 20 GB."""
AUDIT_BYTES_PER_DAY = 8_000_000
"""About a hundredth of what 20 requests per second write."""
TARGET_BYTES = 100_000_000
SHORT_DAY_MS = 23 * 3_600_000
"""A step that services count as running time."""
_CONTEXT_BYTES = 7000
_CLONE_NEWNS = 0x20000


class AgingHost:
    def __init__(self, folder: Path, clock: MovingClock, services: ExitStack) -> None:
        self.folder = folder
        self.clock = clock
        self._services = services
        self.data = _mount_file_system(folder / "disk", DISK_BYTES) / "data"
        self.target = _mount_backup_disk(folder / "mnt/backup", folder / "layers")
        self.archive = folder / "mnt/archive"
        self.archive.mkdir()
        self.recovery_key = folder / "recovery.key"
        self.ciphertexts: list[bytes] = []
        self.busy_key = ""

    def start(self, *, has_archive: bool = True) -> None:
        options = ("--events", f"--audit-archive={self.archive}" if has_archive else "--no-audit-archive")
        self.service = self._services.enter_context(running_keystead(self.data, *options))
        self.client = self._services.enter_context(closing(self.service.create_client()))
        self.busy_key = self.busy_key or self.client.create_key()["KeyMetadata"]["KeyId"]

    def stop(self) -> None:
        self._services.close()

    def run(self, *words: object) -> str:
        return run(*words, "--data", self.data)

    def call(self, operation: str, **members: object) -> dict[str, Any]:
        return call_extension_operation(self.service.endpoint, self.service.environment, operation, members)

    def set_up_backups(self) -> None:
        """Nobody attends to this host, so one drill must last for the whole story."""
        self.run("backup", "setup", "--to", self.target, "--recovery-key", self.recovery_key)
        self.run("backup", "drill", "--recovery-key", self.recovery_key)
        self.run("backup", "drill", "--interval-days", 3650)

    def confirm_clock(self) -> None:
        self.run("repository", "confirm-clock", "--yes")

    def move_clock(self, milliseconds: int) -> None:
        """Move the clock, and return once keys work again and every service has seen the new time."""
        self._date_new_audit_files()
        self.clock.advance(milliseconds)
        wait_until(lambda: get_outcome(self.client.encrypt, KeyId=self.busy_key, Plaintext=b"1") == "served")
        wait_until(self._have_services_seen_clock)

    def _have_services_seen_clock(self) -> bool:
        times = [json.loads(file.read_bytes())["seen"] for file in self.data.glob(f"*/{CLOCK_HISTORY_FILE}")]
        assert times
        return all(abs(self.clock.now() - seen) < 3_600_000 for seen in times)

    def _date_new_audit_files(self) -> None:
        """The kernel dates files by the real clock, which is later than every time of the test."""
        now = self.clock.now() / 1000
        for file in [*self.data.glob("*/audit*/*.log"), *self.archive.glob("*/*.log*")]:
            with suppress(FileNotFoundError):
                if file.stat().st_mtime > time.time() - DAY_MS / 1000:
                    os.utime(file, (now, now))

    def serve_for(self, milliseconds: int = SHORT_DAY_MS) -> None:
        """Create a key, serve a day's requests, and let time pass. Longer steps must be confirmed to count."""
        self.ciphertexts.append(create_ciphertext(self.service))
        signer = make_root_signer(self.service)
        body = {"KeyId": self.busy_key, "Plaintext": "MQ==", "EncryptionContext": {"text": "x" * _CONTEXT_BYTES}}
        send_requests(signer.port, signer.sign_requests("Encrypt", [body]) * (AUDIT_BYTES_PER_DAY // _CONTEXT_BYTES))
        self.move_clock(milliseconds)
        if milliseconds > MAX_CLOCK_STEP_MS:
            self.confirm_clock()

    def estimate_days_until_full(self) -> float:
        """Without an archive, the audit trails take the free space, and what the event index gives up."""
        index_bytes = (self.data / "events/index.sqlite").stat().st_size
        return (shutil.disk_usage(self.data).free + index_bytes) / AUDIT_BYTES_PER_DAY

    def list_backups(self) -> tuple[BackupEntry, ...]:
        return read_catalog(self.data).entries

    def wait_for_backup(self) -> None:
        wait_until(lambda: abs(self.clock.now() - self.list_backups()[-1].taken) < DAY_MS)

    def list_failed_checks(self) -> list[str]:
        result = run_keystead_command("status", "--check", "--json", "--data", str(self.data))
        failures = json.loads(result.stdout)["failed_checks"]
        assert bool(failures) == bool(result.returncode)
        return failures

    def wait_for_check(self, *texts: str) -> None:
        """Wait until ``status --check`` fails with all these texts, or passes if there are none."""

        def is_as_expected() -> bool:
            failures = "\n".join(self.list_failed_checks())
            print(f"expected {texts}, found: {failures}")  # noqa: T201 - shown when the test fails
            return all(text in failures for text in texts) if texts else not failures

        wait_until(is_as_expected)

    @contextmanager
    def lose_storage(self) -> Iterator[None]:
        """Hide the archive and the target, as an unmounted share does."""
        _mount_file_system(self.folder / "mnt", 4096)
        subprocess.run(["mount", "-o", "remount,ro", self.folder / "mnt"], check=True)
        yield
        subprocess.run(["umount", "--lazy", self.folder / "mnt"], check=True)


def fill_file_system(directory: Path) -> Path:
    """Leave no free space, and return the file that takes it."""
    file = directory / "other-data"
    while free := shutil.disk_usage(directory).free:
        with suppress(OSError), file.open("ab") as opened:
            opened.write(bytes(free))
    return file


def _mount_file_system(directory: Path, size: int) -> Path:
    directory.mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size},mode=700", "none", directory], check=True)
    return directory


def _mount_backup_disk(directory: Path, layers: Path) -> Path:
    """Keystead takes no tmpfs for a backup disk. An overlay hides it, and needs no loop device."""
    _mount_file_system(layers, TARGET_BYTES)
    names = ("lowerdir", "upperdir", "workdir")
    for name in names:
        (layers / name).mkdir(mode=0o700)
    directory.mkdir(parents=True)
    options = ",".join(f"{name}={layers / name}" for name in names)
    subprocess.run(["mount", "-t", "overlay", "-o", options, "none", directory], check=True)
    return directory


def run_on_aging_host(folder: Path, story: Callable[[AgingHost], None]) -> None:
    """Run a story in a thread with a mount namespace of its own, so that no mount outlives the test."""

    def run_story(clock: MovingClock) -> None:
        assert ctypes.CDLL(None).unshare(_CLONE_NEWNS) == 0
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)
        with ExitStack() as services:
            story(AgingHost(folder, clock, services))

    with use_moving_clock(folder / "clock") as clock, ThreadPoolExecutor(1) as pool:
        clock.advance(-3 * 365 * DAY_MS)
        pool.submit(run_story, clock).result()
