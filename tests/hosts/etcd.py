"""Talks to the etcd member of a host with the built-in database."""

import json
from collections.abc import Collection

from keystead.core.database_hosts import LOCAL_ETCD_PORT
from keystead.host.builtin_database import STATE_DIRECTORY
from tests.acceptance.probes import wait_until
from tests.hosts.machines import Machine

SERVER_CREDENTIALS = (f"{STATE_DIRECTORY}/server.pem", f"{STATE_DIRECTORY}/server.key")
"""Certificate and key."""


def request_from_etcd(host: Machine, path: str) -> str:
    return host.run(_build_request(path))


def is_etcd_leader(host: Machine) -> bool:
    return "etcd_server_is_leader 1" in host.try_run(_build_request("/metrics")).stdout


def restart_etcd_as_leader(successor: Machine, hosts: Collection[Machine]) -> None:
    status = json.loads(request_from_etcd(successor, "/v3/maintenance/status --data '{}'"))
    target = json.dumps({"targetID": status["header"]["member_id"]})
    successor.run("pkill -KILL --exact etcd")

    def try_transfer() -> bool:
        for leader in filter(is_etcd_leader, hosts):
            leader.try_run(_build_request(f"/v3/maintenance/transfer-leadership --max-time 2 --data '{target}'"))
        return is_etcd_leader(successor)

    wait_until(try_transfer)


def _build_request(path: str) -> str:
    certificate, key = SERVER_CREDENTIALS
    return f"curl --http1.1 -sfk --cert {certificate} --key {key} https://127.0.0.1:{LOCAL_ETCD_PORT}{path}"
