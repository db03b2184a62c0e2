"""A repeated command relies on the last backup only if that is intact, on a host as in a pod."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from keystead.admin.backup.settings import setup
from keystead.admin.backup.status import read_back
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def test_a_damaged_backup_is_not_current(site, host, monkeypatch):
    shipping = ContinuousBackupReport(0, failing=False, needs_full_backup=False, host_rolled_back=False)
    monkeypatch.setattr(setup, "read_continuous_backup_status", AsyncMock(return_value=shipping))

    async def refresh_comparison(data, _shipping):
        read_back.request_read_back(data)
        await asyncio.to_thread(host.run_round)
        return True

    monkeypatch.setattr(read_back, "refresh_comparison", refresh_comparison)
    assert setup.find_current_backup(host.data) is not None
    (file,) = site.target.rglob("*.age")
    file.write_bytes(bytes(file.stat().st_size))
    current = setup.find_current_backup(host.data)
    assert current is None or Path(current.file).name != file.name  # the coordinator may have replaced it already
