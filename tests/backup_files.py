"""Backup files for tests: an extra copy as operators take it, and the kinds that only earlier versions wrote."""

from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.settings import continuous
from keystead.backup.full import create
from keystead.backup.full.archive import Manifest, generate_archive
from keystead.backup.state import continuous_files, state_files
from keystead.core.backup.notices import BackupChoices
from keystead.host.data_directory import SQLITE_FILE
from keystead.output.printing import TerminalDialog
from tests.acceptance.service import run_keystead_command


def write_copy(data: Path, folder: Path) -> tuple[str, ...]:
    """Take an extra copy below ``folder``, for a new recovery key, and return the options that restore it."""
    place = Path(mkdtemp(prefix="copy-", dir=folder))
    files, key, keys = (str(place / name) for name in ("files", "recovery.key", "copy.keys"))
    Path(files).mkdir()
    for words in (
        ("keygen", "--recovery-key", key, "--new-recovery-key", "--output", keys),
        ("--to", files, "--encrypt-with", keys, "--data", str(data)),
    ):
        done = run_keystead_command("backup", *words)
        assert done.returncode == 0, done.stderr
    return "--from", files, "--recovery-key", key


def write_archive(file: Path, manifest: Manifest, source: Path) -> None:
    file.write_bytes(b"".join(generate_archive(manifest, source)))


def write_unencrypted_file(data: Path, file: Path, *, root_slots: bool = False) -> Manifest:
    """Write and record a file as ``backup --to`` did up to version 0.11. Such files must restore for ever."""
    data = data.resolve()
    domain = create.require_installation(data).domain
    start = continuous_files.read_replay_starting_point(data)
    with TemporaryDirectory() as work:
        copy = Path(work, "data")
        taken = create.copy_snapshot(data, domain, copy, copy / SQLITE_FILE, root_slots=root_slots)
        continuous_files.store_replay_starting_point(copy, start)
        state = create.verify_domain(copy, domain)
        manifest = create.build_manifest(copy, state, taken, root_slots=root_slots)
        write_archive(file, manifest, copy)
        create.record_backup(data, manifest)
        if start is not None and continuous_files.read_policy(data) is None:
            record = continuous_files.build_full_backup_record(copy, start, taken, state)
            continuous_files.write_state_file(data, state_files.LAST_FULL_BACKUP_FILE, record)
    return manifest


def start_continuous_backup(data: Path, target: Path | str, s3_settings: Path | None = None) -> bool:
    """Do what ``backup continuous --to`` did up to version 0.11, and return whether the coordinator has begun."""
    s3 = continuous.read_s3_settings(s3_settings)
    return continuous.start_shipping(data, BackupChoices(str(target)), s3, ResultBuilder(TerminalDialog()))
