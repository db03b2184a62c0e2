"""Stands in for the servers of the built-in database."""

from keystead.core.database_health import PatroniInfo, Replica, ServerStatus


class FakeCluster:
    """Servers of which the first is the primary and the second synchronous. This host is ``a``."""

    own_name = "a"

    def __init__(self) -> None:
        self.order = ["a", "b", "c"]
        self.events: list[str] = []

    def fetch_statuses(self) -> dict[str, ServerStatus]:
        primary, *standbys = self.order
        rows = tuple(Replica(name, "streaming", "sync" if name == standbys[0] else "async") for name in standbys)
        return {
            name: ServerStatus(
                PatroniInfo("4.1.5"),
                "running",
                "primary" if name == primary else "replica",
                sync_standby=name in standbys[:1],
                replication=rows,
            )
            for name in self.order
        }

    def request_switchover(self, successor: str, _primary: str | None = None) -> None:
        self.events.append(f"switchover to {successor}")
        self.order = [*self.order[1:], self.order[0]]
