"""Reports the free space and the growth of the file system that a directory is on."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from keystead.core import disk_growth
from keystead.core.common_metrics import Sample
from keystead.core.ports import Clock

POLL_INTERVAL_SECONDS: Final = 5.0


class VolumeMonitor:
    """Keeps its readings in memory, so that it still works on a full disk."""

    def __init__(self, directory: Path, clock: Clock, measure_expiring: Callable[[], int] = lambda: 0) -> None:
        """``measure_expiring`` returns the size of the data that the service deletes when space is short."""
        self._directory = directory
        self._clock = clock
        self._measure_expiring = measure_expiring
        self._used = disk_growth.GrowthHistory()
        self._other_data = disk_growth.GrowthHistory()
        self._inodes = disk_growth.GrowthHistory()
        self.last_samples: list[Sample] = []
        """The last result of ``poll_in_thread``."""

    def poll(self) -> None:
        """Take readings for as long as the event loop runs."""
        asyncio.get_running_loop().call_later(POLL_INTERVAL_SECONDS, self.poll)
        self.collect_samples()

    async def poll_in_thread(self) -> None:
        """Take readings of a network file system, which may hang, until cancelled."""
        while True:
            self.last_samples = await asyncio.to_thread(self.collect_samples)
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    def collect_samples(self) -> list[Sample]:
        """Take a reading, and return the metrics; none if the directory is missing or has no size."""
        try:
            device = str(self._directory.stat().st_dev)
            disk = os.statvfs(self._directory)
            expiring = self._measure_expiring()
        except OSError:
            return []
        if not disk.f_blocks:
            return []
        size, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
        now = self._clock.now()
        # Growth is the loss of free space: on ZFS, what the rest of the pool takes shrinks the size instead.
        self._used.record(-free, now)
        self._inodes.record(-disk.f_favail, now)
        # Forecasts need the growth of the other data, which is much steadier than that of data that expires.
        self._other_data.record(-free - expiring, now)
        growth, other_growth = self._used.estimate_rate(), self._other_data.estimate_rate()
        lacks_inodes = disk.f_files and not disk.f_favail
        values = {
            disk_growth.VOLUME_SIZE_METRIC: size,
            disk_growth.VOLUME_FREE_METRIC: 0 if lacks_inodes else free,
            disk_growth.VOLUME_GROWTH_METRIC: growth,
            disk_growth.INODES_METRIC: disk.f_files,
            disk_growth.FREE_INODES_METRIC: disk.f_favail,
            disk_growth.INODE_GROWTH_METRIC: self._inodes.estimate_rate(),
            disk_growth.EXPIRING_SIZE_METRIC: expiring,
            disk_growth.EXPIRING_GROWTH_METRIC: None if growth is None else growth - (other_growth or 0),
        }
        return [metric.sample(value, device) for metric, value in values.items() if value is not None]
