"""When emergency mode applies, what it serves, and how it ends."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest

from keystead.core import emergency_mode
from keystead.core.operations.table import OPERATIONS
from keystead.core.standbys import ReplicationLagTracker, WalPosition
from keystead.errors import ServiceError
from keystead.host.system import HostClock
from keystead.persistence.emergency_switch import EMERGENCY_FILE
from keystead.persistence.engines.standbys import is_emergency_switch_on
from keystead.services.database.emergency_end import end_emergency_mode_when_due
from tests.simulators.loop import simulate

HOUR_MS = 3_600_000


@pytest.mark.parametrize(
    ("content", "is_on"),
    [(HOUR_MS, True), (7 * 24 * HOUR_MS, True), (8 * 24 * HOUR_MS, False), (-1, False), ("", False), ("on", False)],
)
def test_the_mode_applies_only_until_an_expiry_within_a_week(
    tmp_path: Path, content: int | str, *, is_on: bool
) -> None:
    url = f"postgresql://keystead@hosts/keystead?servers={tmp_path}/addresses"
    assert not is_emergency_switch_on(url, HostClock())
    (tmp_path / EMERGENCY_FILE).write_text(content if isinstance(content, str) else f"{HostClock().now() + content}\n")
    assert is_emergency_switch_on(url, HostClock()) == is_on


def test_the_mode_serves_nothing_that_changes_a_key_or_creates_a_ciphertext() -> None:
    served = {name: OPERATIONS[name] for name in emergency_mode.SERVED_OPERATIONS}
    assert not any(operation.mutates for operation in served.values())
    for name in ("Encrypt", "ReEncrypt", "GenerateDataKey", "Sign", "GetPublicKey", "CreateKey"):
        with pytest.raises(ServiceError, match="emergency mode"):
            emergency_mode.require_served_operation(name)


def test_any_standby_is_read_in_an_emergency_until_a_primary_responds() -> None:
    servers = ReplicationLagTracker(59)
    servers.update_wal_position("b", WalPosition(is_primary=False, offset=100, timeline=None), 0, 0)
    assert (servers.list_readable_standbys(0), servers.list_readable_standbys(0, is_emergency=True)) == ([], ["b"])
    servers.update_wal_position("a", WalPosition(is_primary=True, offset=200, timeline=1), 0, 0)
    assert servers.list_readable_standbys(0, is_emergency=True) == []


@pytest.mark.parametrize(
    ("left_ms", "has_primary", "is_kept"), [(HOUR_MS, False, True), (HOUR_MS, True, False), (0, False, False)]
)
def test_the_agent_ends_the_mode(tmp_path: Path, left_ms: int, *, has_primary: bool, is_kept: bool) -> None:
    (tmp_path / EMERGENCY_FILE).write_text(str(HostClock().now() + left_ms))

    async def script() -> None:
        ending = asyncio.create_task(end_emergency_mode_when_due(tmp_path, lambda: has_primary, HostClock(), Mock()))
        await asyncio.sleep(5)
        ending.cancel()

    simulate(script)
    assert (tmp_path / EMERGENCY_FILE).exists() == is_kept


def test_a_mode_that_cannot_be_ended_is_logged_at_each_attempt(tmp_path, monkeypatch):
    (tmp_path / EMERGENCY_FILE).write_text("1")
    monkeypatch.setattr(Path, "unlink", Mock(side_effect=PermissionError("read-only")))
    log = Mock()

    async def script():
        ending = asyncio.create_task(end_emergency_mode_when_due(tmp_path, lambda: True, HostClock(), log))
        await asyncio.sleep(2.5)
        ending.cancel()

    simulate(script)
    assert [call.args[1] for call in log.log_throttled.call_args_list] == ["database_task_failed"] * 3
