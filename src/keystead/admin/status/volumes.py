"""Combines what services report about their volumes, and decides whether space is short."""

import statistics
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

import msgspec

from keystead.admin.common.finding import Finding, Severity
from keystead.core import disk_growth
from keystead.core.audit.archiving import is_disk_space_low
from keystead.core.common_metrics import Sample
from keystead.host.advice import get_layout
from keystead.host.layout import LayoutName

ARCHIVE_VOLUME_NAME: Final = "the audit archive"
_SECONDS_PER_DAY: Final = 86_400
_WARNING_DAYS: Final = 7
_MIN_FREE_INODE_FRACTION: Final = 0.05
_MIN_WORKING_BYTES: Final = 2 * 2**20
"""An audit file grows in steps of 1 MiB, so writes fail before the last byte is used."""
_AMPLE_BYTES: Final = 10 * 2**30
"""This much is not low, however large the volume is."""
_MAX_EXPIRING_TO_FREE_RATIO: Final = 2
"""Expiring data counts as free only up to this multiple, because retention may be set to leave almost nothing free."""


class VolumeReport(msgspec.Struct, frozen=True):
    """A file system in the JSON output."""

    name: str
    size_bytes: int
    free_bytes: int
    expiring_bytes: int = 0
    """Audit files and events that retention deletes when space is short."""
    growth_bytes_per_day: int | None = None
    """None until the services have run for 45 minutes."""
    unbounded_growth_bytes_per_day: int | None = None
    """The part of the growth that retention does not stop."""
    inodes: int = 0
    """0 if the file system has no limit, or the service does not report it."""
    free_inodes: int = 0
    growth_inodes_per_day: int = 0

    @property
    def is_full(self) -> bool:
        """Whether writes fail."""
        return self.free_bytes < _MIN_WORKING_BYTES

    @property
    def usable_bytes(self) -> int:
        """The space that is free, or that retention would free."""
        return self.free_bytes + min(self.expiring_bytes, _MAX_EXPIRING_TO_FREE_RATIO * self.free_bytes)


def list_volumes(samples_by_name: Mapping[str, Iterable[Sample]]) -> list[VolumeReport]:
    """Return the volumes that the processes of one host or pod report, each under the first name that has it."""
    readings: dict[tuple[str, ...], dict[str, dict[str, float]]] = defaultdict(lambda: defaultdict(dict))
    for name, samples in samples_by_name.items():
        for sample in samples:
            if sample.metric.startswith("keystead_volume_"):
                readings[sample.labels][name][sample.metric] = sample.value
    return [_combine_readings(next(iter(by_name)), list(by_name.values())) for by_name in readings.values()]


def _combine_readings(name: str, readings: Sequence[Mapping[str, float]]) -> VolumeReport:
    expiring_size, expiring_growth = disk_growth.EXPIRING_SIZE_METRIC.name, disk_growth.EXPIRING_GROWTH_METRIC.name
    volume_growth = disk_growth.VOLUME_GROWTH_METRIC.name
    expiring = [reading for reading in readings if reading[expiring_size]]
    # Rates can be subtracted only if they cover the same time, so they come from the same services.
    rates = [reading[volume_growth] for reading in expiring or readings if volume_growth in reading]
    growth = unbounded = None
    if rates and len(rates) >= len(expiring):
        growth = round(statistics.fmean(rates) * _SECONDS_PER_DAY)
        unbounded = max(0, growth - round(sum(reading[expiring_growth] for reading in expiring) * _SECONDS_PER_DAY))
    inode_rate = max(reading.get(disk_growth.INODE_GROWTH_METRIC.name, 0) for reading in readings)
    return VolumeReport(
        name=name,
        size_bytes=int(readings[0][disk_growth.VOLUME_SIZE_METRIC.name]),
        free_bytes=int(readings[0][disk_growth.VOLUME_FREE_METRIC.name]),
        expiring_bytes=int(sum(reading[expiring_size] for reading in expiring)),
        growth_bytes_per_day=growth,
        unbounded_growth_bytes_per_day=unbounded,
        inodes=int(readings[0].get(disk_growth.INODES_METRIC.name, 0)),
        free_inodes=int(readings[0].get(disk_growth.FREE_INODES_METRIC.name, 0)),
        growth_inodes_per_day=max(0, round(inode_rate * _SECONDS_PER_DAY)),
    )


def find_space_problems(volumes: Iterable[VolumeReport]) -> Iterator[Finding]:
    """Yield a problem for each volume that is low on space or inodes, or will be within a week."""
    for volume in volumes:
        yield from _find_inode_problem(volume)
        daily = volume.unbounded_growth_bytes_per_day or 0
        left = volume.usable_bytes - _WARNING_DAYS * daily
        if volume.is_full:
            state = "is full, so whatever writes to it fails"
        elif left >= _AMPLE_BYTES or not is_disk_space_low(left, volume.size_bytes):
            continue
        elif is_disk_space_low(volume.usable_bytes, volume.size_bytes):
            state = f"is low on space ({describe_space(volume)})"
        else:
            state = f"will be full in about {volume.usable_bytes / daily:.1f} days ({describe_space(volume)})"
        what = f"the disk of {volume.name} {state}"
        subject = "stops-audit" if volume.is_full and volume.name != ARCHIVE_VOLUME_NAME else ""
        yield Finding("disk-space-low", Severity.PROBLEM, what, _suggest_cure(volume), subject=subject)


def _find_inode_problem(volume: VolumeReport) -> Iterator[Finding]:
    daily = volume.growth_inodes_per_day
    left = volume.free_inodes - _WARNING_DAYS * daily
    if not volume.inodes or left >= _MIN_FREE_INODE_FRACTION * volume.inodes:
        return
    usage = f"{volume.free_inodes:,} of {volume.inodes:,} free"
    if daily:
        usage += f", {daily:,} fewer each day"
    yield Finding(
        "disk-inodes-low",
        Severity.PROBLEM,
        f"the disk of {volume.name} is running out of inodes ({usage})",
        f"each file needs an inode, however small it is: {_suggest_cure(volume)}",
    )


def _suggest_cure(volume: VolumeReport) -> str:
    if get_layout().name is LayoutName.KUBERNETES:
        return "archive the audit trails, or enlarge the volume (docs/how-to/kubernetes-audit.md#enlarge-a-volume)"
    if volume.name == ARCHIVE_VOLUME_NAME:
        return "prune the audit archive, or enlarge its disk (docs/how-to/audit-trail.md)"
    return (
        "enlarge the disk, or remove files that are not Keystead's. If audit files fill it, archive them to another "
        "disk: they then go after --audit-keep days, or sooner if a trail exceeds the free space "
        "(docs/how-to/audit-trail.md#archive-the-audit-trails)"
    )


def describe_space(volume: VolumeReport) -> str:
    """Return a volume's free space, and how fast it fills."""
    text = f"{_format_size(volume.free_bytes)} of {_format_size(volume.size_bytes)} free"
    growth, unbounded = volume.growth_bytes_per_day, volume.unbounded_growth_bytes_per_day
    if growth is None:
        return f"{text}, growth not measured yet"
    if growth <= 0:
        return f"{text}, not filling"
    text += f", fills by {_format_size(growth)} a day"
    if unbounded is not None and unbounded < growth:
        text += f", of which retention limits {_format_size(growth - unbounded)}"
    return text


def _format_size(size: int) -> str:
    return f"{size / 2**30:.1f} GiB" if size >= 2**30 else f"{size / 2**20:.1f} MiB"
