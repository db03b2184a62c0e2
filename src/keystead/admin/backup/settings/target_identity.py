"""Decides whether new settings reach the same place as the former ones (``spec/continuous-backup.md``, section 7).

A path or URL cannot tell: two servers can have a bucket of one name, and one share can be mounted at two paths.
"""

import dataclasses
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.backup.settings.notices import act_as_writer
from keystead.backup.state.continuous_files import read_own_notices
from keystead.backup.state.state_files import BackupSettings
from keystead.backup.target.locations import open_stream
from keystead.errors import OperatorError, PeerUnavailable
from keystead.output.result import Remark
from keystead.primitives.randomness import SystemRandomness

_PROBE_NAME_BYTES: Final = 16


def has_same_address(former: BackupSettings, settings: BackupSettings) -> bool:
    """Whether two settings name the same path, or the same URL on the same server."""
    return _describe_address(former) == _describe_address(settings)


def recall_target(data: Path, settings: BackupSettings) -> BackupSettings:
    """Return the settings with the name under which the host last used their path or URL, even before ``--off``."""
    own = read_own_notices(data)
    if own.choices is None or own.choices.target != settings.target or not own.places:
        return settings
    return _name_target(settings, own.places[-1].target)


def identify_target(data: Path, former: BackupSettings, new: BackupSettings) -> tuple[BackupSettings, list[Remark]]:
    """Return the new settings with the name of their target in the records, and what the operator must know."""
    continued = _name_target(new, former.target_id)
    if (former.target, former.s3) == (new.target, new.s3):
        return continued, []
    previous = _describe_address(former)
    try:
        is_same_place = _is_same_place(data, former, new)
    except (OSError, OperatorError, PeerUnavailable) as error:
        if has_same_address(former, new):  # as after the former access key was revoked
            return continued, []
        what = f"warning: cannot tell whether the previous target {previous} is another place: {error}"
        step = "if it is, do not restore from it: it gets no more backups, and may not show that it lacks later keys"
        # Nothing can mark the former place as ended, so the records may as well go on.
        return continued if former.target == new.target else new, [Remark(what, [step])]
    if is_same_place:
        return continued, []
    if new.target in {former.target, former.target_id}:
        new = _name_target(new, f"{new.target}#{new.written}")
    return new, [Remark(f"the previous target {previous} gets no more backups")]


def _is_same_place(data: Path, former: BackupSettings, new: BackupSettings) -> bool:
    """Write a file through the new settings, and look for it through the former. No copy of a target has that file."""
    # This fails unless the former place is there. An empty mount point would otherwise pass for another place.
    call_in_time(open_stream(former, former.place.stream_id).list_names, "~")
    name = f"probe-{SystemRandomness().generate_bytes(_PROBE_NAME_BYTES).hex()}"
    directory = open_stream(new, new.place.stream_id)
    with act_as_writer(data, new.s3):
        directory.create(name, b"A test by Keystead. You can delete it.\n")
    try:
        return call_in_time(open_stream(former, new.place.stream_id).exists, name)
    except FileNotFoundError:  # the directory of a new stream
        return False
    finally:
        with suppress(OSError, PeerUnavailable), act_as_writer(data, new.s3):  # the permission to delete is optional
            directory.remove(name)


def _name_target(settings: BackupSettings, name: str) -> BackupSettings:
    return dataclasses.replace(settings, target_alias="" if name == settings.target else name)


def _describe_address(settings: BackupSettings) -> str:
    s3 = settings.s3
    return settings.target if s3 is None else f"{settings.target} at {s3.endpoint or s3.region}"
