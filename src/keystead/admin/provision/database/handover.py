"""Moves the built-in database's primary off the hosts that are about to be removed, which would cause an outage."""

import time
from collections.abc import Collection
from typing import Final

from keystead.admin.provision.database.database_setup import DATABASE_AGENT_CONFIG_FILE
from keystead.admin.provision.upgrade.database_upgrade import POLL_INTERVAL_SECONDS, PatroniClusterClient
from keystead.core.database_health import classify_servers, find_any_host_in_state
from keystead.primitives import presence

HANDOVER_TIMEOUT_SECONDS: Final = 90.0


def hand_over_from(leaving: Collection[str]) -> bool | None:
    """Return whether a host that stays has taken over, and can commit; None if the primary is not on one of these."""
    if not presence.exists(DATABASE_AGENT_CONFIG_FILE):
        return None
    cluster = PatroniClusterClient()
    primary, successor = _find_primary_and_successor(cluster)
    if primary not in leaving:
        return None
    deadline = time.monotonic() + HANDOVER_TIMEOUT_SECONDS
    # Only the synchronous standby can take over. If that leaves too, it hands over again.
    while primary is None or primary in leaving or successor is None:
        if time.monotonic() > deadline:
            return False
        if primary in leaving and successor is not None:
            cluster.request_switchover(successor, primary)
        time.sleep(POLL_INTERVAL_SECONDS)
        primary, successor = _find_primary_and_successor(cluster)
    return True


def _find_primary_and_successor(cluster: PatroniClusterClient) -> tuple[str | None, str | None]:
    statuses = cluster.fetch_statuses()
    standings = classify_servers(statuses, statuses)
    return find_any_host_in_state(standings, "primary"), find_any_host_in_state(standings, "synchronous")
