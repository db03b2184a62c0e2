"""A real KMIP service whose database has only a standby left."""

import pytest

from keystead.core.kmip.constants import Operation
from keystead.host.system import HostClock
from keystead.persistence.emergency_switch import EMERGENCY_FILE
from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_probes import read_all_objects, store_secret
from tests.acceptance.kmip_setup import KMIP_OPTIONS, add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.postgresql import running_server

pytestmark = pytest.mark.slow
HOUR_MS = 3_600_000
IS_REPLICATED_SQL = "SELECT replay_lsn >= pg_current_wal_flush_lsn() FROM pg_stat_replication"


def test_objects_are_located_and_read_but_none_is_changed(tmp_path, monkeypatch):
    port, standby_port = find_free_port(), find_free_port()
    monkeypatch.setenv("PGPORT", str(port))
    # Emergency mode exists only where a file lists the servers, as in the built-in cluster.
    (tmp_path / "addresses").write_text(f"127.0.0.1:{port}\n127.0.0.1:{standby_port}\n")
    with (
        running_server("fsync=off", "listen_addresses=127.0.0.1") as primary,
        primary.run_standby("fsync=off", "listen_addresses=127.0.0.1", f"port={standby_port}"),
    ):
        url = f"postgresql://keystead@hosts/postgres?servers={tmp_path}/addresses"
        with running_keystead(tmp_path / "data", *KMIP_OPTIONS, "--database", url) as service:
            files = add_client(service, "nas", tmp_path / "nas")
            unused = add_client(service, "other", tmp_path / "other")
            assert retry_until_success(lambda: read_all_objects(unused)) == {}
            objects = store_secret(files) | store_secret(files)
            wait_until(lambda: primary.query(IS_REPLICATED_SQL) == "t")
            (tmp_path / EMERGENCY_FILE).write_text(str(HostClock().now() + HOUR_MS))
            primary.stop()
            wait_until(lambda: "standby_in_use" in (service.data / "logs" / "kmip.log").read_text())

            identifier = next(iter(objects))
            destruction = kmip.make_batch_item(Operation.DESTROY, kmip.make_unique_identifier(identifier))
            with KmipClient(files) as client:
                assert "emergency mode" in client.send(destruction)[0].message
                assert read_all_objects(files) == objects
                assert client.get_attributes(identifier, "Name")
            # The limit on this client's objects needs a count, which must not wait for the primary.
            with KmipClient(unused) as client:
                (result,) = client.send(kmip.make_register_item(kmip.PASSWORD, b"new"))
                assert "emergency mode" in result.message
