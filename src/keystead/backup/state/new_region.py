"""Gives a new region the automatic backups of its host's first region, in a stream of its own."""

import dataclasses
from pathlib import Path

from msgspec.structs import replace

from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files, state_files
from keystead.backup.state.origin import identify_origin
from keystead.backup.target.locations import open_stream
from keystead.backup.target.notices import read_latest_notice
from keystead.host.system import HostClock


def inherit_backups(first: Path, region: Path) -> None:
    """Copy the target, recipients and policy, if they are current; raises KeysteadError, OSError. This can block."""
    policy = continuous_files.read_policy(first)
    settings = continuous_files.read_state_file(first, state_files.SETTINGS_FILE, state_files.BackupSettings)
    # A test copy must stay out of the original's target.
    if policy is None or settings is None or continuous_files.read_foreign_origin(first) is not None:
        return
    # A reverted host may still list a recovery key that was stolen. This also fails if the target is not mounted.
    notice = read_latest_notice(open_stream(settings, settings.place.stream_id), settings.place.notice_key)
    is_behind = notice is not None and continuous_files.read_own_notices(first).is_behind(notice)
    if is_behind or continuous_files.read_newer_notice(first) is not None:
        return
    settings = dataclasses.replace(
        settings,
        stream_key=state_files.generate_stream_key(),
        written=HostClock().now(),
        origin=identify_origin(region),
    )
    if settings.s3 is None:
        Path(settings.target, settings.place.stream_id).mkdir(mode=0o700)
    recovery_keys.write_writer_keys(region, replace(recovery_keys.read_record(first), unfinished=None))
    continuous_files.write_state_file(region, state_files.SETTINGS_FILE, settings)
    continuous_files.write_policy(region, replace(policy, drilled=(), order=""))
