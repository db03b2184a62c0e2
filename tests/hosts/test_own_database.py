"""Three hosts that run their database themselves. ``-s`` shows how long the set-up takes, and what clients notice."""

import json
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path

import pytest

from keystead.core.database_hosts import ETCD_PORT, LOCAL_ETCD_PORT, PATRONI_PORT, POSTGRESQL_PORT
from keystead.core.database_takeover import TIMELINES_SKIPPED_ON_PROMOTION
from keystead.host.builtin_database import PUBLIC_DIRECTORY, STATE_DIRECTORY
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, WRITE_INTERVAL_SECONDS, get_outcome, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import joining, own_database, pages
from tests.hosts.etcd import SERVER_CREDENTIALS, is_etcd_leader, request_from_etcd
from tests.hosts.load import Load, run_load
from tests.hosts.machines import Disk, Machine
from tests.hosts.own_database import PAGE, query, read_standings, wait_for_healthy_cluster
from tests.hosts.site import Ciphertext, Site

RESTORE_COMMAND = "keystead restore --from /mnt/backup --recovery-key recovery.key"
pytestmark = [pytest.mark.slow, pytest.mark.timeout(2_400)]

PARTITION_ROUNDS = 3
"""With Patroni 3.0, about every second one lost keys."""
DATA_OPTION = "--data /var/lib/keystead"
FRONT_END_CREDENTIALS = (f"{PUBLIC_DIRECTORY}/users/cryptography.pem",) * 2
SHARED_CREDENTIALS = ("/var/lib/keystead/cryptography/database.pem",) * 2
"""Certificate and key."""


@contextmanager
def report_client_impact(site: Site, load: Load, event: str) -> Iterator[None]:
    """Print what clients saw within the block, and until keys have been changed again."""
    client = site.create_client(retries=SINGLE_ATTEMPT_RETRIES, connect_timeout=2, read_timeout=10)
    key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
    changed, stop = [time.monotonic()], threading.Event()

    def change() -> None:
        while not stop.wait(WRITE_INTERVAL_SECONDS):
            if get_outcome(client.update_key_description, KeyId=key, Description=str(time.time())) == "served":
                changed.append(time.monotonic())

    with ThreadPoolExecutor(1) as pool, load.report_errors(event):
        pool.submit(change)
        try:
            yield
            ended = time.monotonic()
            wait_until(lambda: sum(one > ended for one in changed) > 1)
        finally:
            stop.set()
    pause = max(later - earlier for earlier, later in pairwise(changed))
    print(f"  no change for {pause:.1f} s", flush=True)  # noqa: T201 - a figure to read with -s


def take_host_down(site: Site, host: Machine) -> None:
    """Let a host vanish."""
    site.network.unplug(host.name)
    host.lose_power()


def bring_host_back(site: Site, host: Machine) -> None:
    """Undo ``lose``."""
    site.network.plug(host.name)
    host.boot()


def test_clients_lose_nothing_when_servers_fail(site: Site) -> None:
    began = time.monotonic()
    hosts = own_database.set_up_three_hosts(site)
    print(f"set up with {len(site.typed)} commands in {time.monotonic() - began:.0f} s", flush=True)  # noqa: T201
    with run_load(site) as load:
        primary = wait_for_healthy_cluster(site)["primary"]
        with report_client_impact(site, load, "PostgreSQL is killed on the primary's host"):
            primary.run(f"kill -KILL $(head -n 1 {STATE_DIRECTORY}/postgresql/postmaster.pid)")
        for standing in ("primary", "synchronous"):
            host = wait_for_healthy_cluster(site)[standing]
            with report_client_impact(site, load, f"the host of the {standing} server is lost"):
                take_host_down(site, host)
            with report_client_impact(site, load, "  it is back"):
                bring_host_back(site, host)
                site.wait_until_served()
                wait_for_healthy_cluster(site)
        chosen = wait_for_healthy_cluster(site)["synchronous"]
        (handing_over,) = pages.read_commands(PAGE, "Hand over before maintenance")
        with report_client_impact(site, load, "the primary hands over"):
            site.type_command(chosen, pages.substitute(handing_over, {"host-b": chosen.name}))
        assert wait_for_healthy_cluster(site)["primary"] is chosen
        with report_client_impact(site, load, "the primary's host stops its units, and starts them again"):
            chosen.run("systemctl restart keystead.target")
            site.wait_until_served()
        primary = wait_for_healthy_cluster(site)["primary"]
        with report_client_impact(site, load, "the primary's host is upgraded"):
            site.type_command(primary, "keystead upgrade host")
        assert wait_for_healthy_cluster(site)["primary"] is primary

    key = site.create_client().create_key()["KeyMetadata"]["KeyId"]
    for host in hosts:
        host.lose_power()
    for host in hosts:
        host.boot()
    site.wait_until_served()
    wait_for_healthy_cluster(site)
    retry_until_success(lambda: site.create_client().disable_key(KeyId=key))


def test_a_primary_that_was_cut_off_comes_back_as_a_standby_and_keeps_its_data(site: Site) -> None:
    own_database.set_up_three_hosts(site)
    for _ in range(PARTITION_ROUNDS):
        servers = wait_for_healthy_cluster(site)
        cut, successor = servers["primary"], servers["synchronous"]
        copies = len(list_former_data(cut))
        cut.network.drop("INPUT", "OUTPUT", peers=[one.address for one in site.hosts.values() if one is not cut])
        # A change that no standby confirms: only this server has it.
        query(cut, "SET synchronous_commit = local; CREATE TABLE diverged AS SELECT 'only here' AS text")
        client = site.create_client(successor.name, retries=SINGLE_ATTEMPT_RETRIES)
        wait_until(lambda client=client: get_outcome(client.create_key) == "served")
        key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
        cut.network.stop_dropping()
        wait_until(lambda cut=cut, copies=copies: len(list_former_data(cut)) > copies)
        assert wait_for_healthy_cluster(site)["primary"] is successor
        assert retry_until_success(lambda cut=cut, key=key: site.create_client(cut.name).describe_key(KeyId=key))
        assert query(cut, "SELECT to_regclass('diverged')") == ""

    reading = "\n".join(pages.read_commands(PAGE, "Data that was set aside"))
    site.type_command(cut, pages.substitute(reading, {"NAME": list_former_data(cut)[-1]}))
    assert "only here" in cut.read("former.sql").decode()


def test_standbys_replace_a_primary_while_none_of_them_is_synchronous(site: Site) -> None:
    """Patroni alone would promote nobody."""
    own_database.set_up_three_hosts(site)
    ciphertexts = [Ciphertext(site)]

    # The primary stays by failsafe mode.
    servers = wait_for_healthy_cluster(site)
    primary, standby = servers["primary"], servers["synchronous"]
    close_postgresql_port(primary)
    wait_until(lambda: not read_patroni_status(standby).get("sync_standby"))
    etcd = primary.run("pgrep --exact etcd")
    primary.run(f"kill -STOP {etcd}")
    wait_until(
        lambda: get_outcome(site.create_client(standby.name, retries=SINGLE_ATTEMPT_RETRIES).create_key) == "served"
    )
    primary.run(f"kill -CONT {etcd}")
    primary.network.stop_dropping()
    servers = wait_for_healthy_cluster(site)
    assert "standby_taking_over" in servers["primary"].run("journalctl --unit keystead-database")
    ciphertexts.append(Ciphertext(site))

    # A new primary is lost before any standby has seen its timeline.
    lost, standby = servers["synchronous"], servers["standby"]
    timeline = read_patroni_status(servers["primary"])["timeline"]
    close_postgresql_port(lost)
    (handing_over,) = pages.read_commands(PAGE, "Hand over before maintenance")
    site.type_command(lost, pages.substitute(handing_over, {"host-b": lost.name}))
    wait_until(lambda: query(lost, "SELECT pg_is_in_recovery()") == "f")
    copies = len(list_former_data(lost))
    take_host_down(site, lost)
    wait_until(
        lambda: get_outcome(site.create_client(standby.name, retries=SINGLE_ATTEMPT_RETRIES).create_key) == "served"
    )
    wait_until(lambda: read_patroni_status(standby).get("timeline", 0) > timeline + TIMELINES_SKIPPED_ON_PROMOTION)
    lost.network.stop_dropping()
    bring_host_back(site, lost)
    wait_until(lambda: len(list_former_data(lost)) > copies)
    wait_for_healthy_cluster(site)
    for ciphertext in (*ciphertexts, Ciphertext(site)):
        ciphertext.require_decrypted()


def test_a_standby_that_was_reverted_to_a_snapshot_rejoins_and_never_replaces_a_server_with_more_data(
    site: Site,
) -> None:
    own_database.set_up_three_hosts(site)
    servers = wait_for_healthy_cluster(site)
    reverted = next(
        servers[standing] for standing in ("synchronous", "standby") if not is_etcd_leader(servers[standing])
    )
    take_snapshot(reverted)
    ciphertexts = [Ciphertext(site)]
    revert_to_snapshot(site, reverted)
    servers = wait_for_healthy_cluster(site)
    assert "panic: tocommit" in reverted.run("journalctl --unit keystead-database")

    if servers["synchronous"] is not reverted:
        servers["synchronous"].run("systemctl stop keystead-database-server")
        wait_until(lambda: read_standings(reverted)[reverted.name] == "synchronous")
        servers["synchronous"].run("systemctl start keystead-database-server")
        servers = wait_for_healthy_cluster(site)
    primary, ahead = servers["primary"], servers["standby"]
    assert servers["synchronous"] is reverted
    query(primary, "SELECT pg_switch_wal()")  # Patroni itself would promote a standby that lacks less than 1 MiB
    ciphertexts.append(Ciphertext(site))
    written = query(primary, "SELECT pg_current_wal_flush_lsn()")
    wait_until(lambda: query(ahead, f"SELECT pg_last_wal_replay_lsn() >= '{written}'") == "t")
    position = read_patroni_status(primary)["xlog"]["location"]
    wait_until(lambda: read_patroni_cluster_position(primary) >= position)
    site.network.unplug(reverted.name)
    take_host_down(site, site.hosts.pop(primary.name))
    revert_to_snapshot(site, reverted)
    wait_until(lambda: "primary" in read_standings(ahead).values())
    assert read_standings(ahead)[ahead.name] == "primary"
    wait_until(lambda: get_outcome(site.create_client(ahead.name).create_key) == "served")
    for ciphertext in ciphertexts:
        ciphertext.require_decrypted()


@pytest.mark.parametrize("standing", ["primary", "standby"])
def test_the_last_host_decrypts_in_emergency_mode_until_a_primary_returns(site: Site, standing: str) -> None:
    hosts = own_database.set_up_three_hosts(site)
    own_database.wait_for_service_users(site)
    last = wait_for_healthy_cluster(site)[standing]
    client = site.create_client(last.name, retries=SINGLE_ATTEMPT_RETRIES)
    key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
    sealed = client.encrypt(KeyId=key, Plaintext=b"old")["CiphertextBlob"]
    wait_until(lambda: query(last, "SELECT count(*) FROM keys") == "1")
    (turning_on,) = pages.read_commands(PAGE, "Decrypt while most hosts are down")
    assert "has a primary" in last.try_run(f"{turning_on} --yes").stdout

    def require_only_decryption() -> None:
        assert retry_until_success(lambda: client.decrypt(CiphertextBlob=sealed))["Plaintext"] == b"old"
        assert [listed["KeyId"] for listed in client.list_keys()["Keys"]] == [key]
        assert get_outcome(client.encrypt, KeyId=key, Plaintext=b"new") == "KMSInternalException"
        assert "emergency mode is on" in joining.wait_for_status(last, "keys can only decrypt")

    for host in hosts:
        take_host_down(site, host)
    bring_host_back(site, last)
    assert joining.find_printed_command(joining.wait_for_status(last, "emergency"), "keystead host") == turning_on
    assert "may lack recent changes" in last.try_run(turning_on).stdout
    assert not last.run(f"find {PUBLIC_DIRECTORY} -name emergency")
    last.run(f"{turning_on} --yes")
    require_only_decryption()
    balanced = [site.create_client(retries=SINGLE_ATTEMPT_RETRIES) for _ in range(10)]
    retry_until_success(lambda: balanced[0].decrypt(CiphertextBlob=sealed))
    assert {get_outcome(other.decrypt, CiphertextBlob=sealed) for other in balanced} == {"served"}

    last.lose_power()
    last.boot()
    require_only_decryption()
    last.run("keystead host emergency off")
    wait_until(lambda: get_outcome(client.decrypt, CiphertextBlob=sealed) == "KMSInternalException")
    last.run(f"{turning_on} --yes")
    audited = last.run(f"keystead audit show {DATA_OPTION}")
    assert (audited.count("emergency-on"), audited.count("emergency-off")) == (2, 1)

    for host in hosts:
        if host is not last:
            bring_host_back(site, host)
    wait_for_healthy_cluster(site)
    wait_until(lambda: "a primary is back" in last.run("journalctl --unit keystead-database"))
    assert not last.run(f"find {PUBLIC_DIRECTORY} -name emergency")
    retry_until_success(lambda: client.encrypt(KeyId=key, Plaintext=b"new"))
    retry_until_success(lambda: client.disable_key(KeyId=key))
    last.run(f"runuser -u keystead-authentication -- keystead principal put user/alice {DATA_OPTION}")


def read_patroni_cluster_position(host: Machine) -> int:
    """Return the WAL position that the primary has last reported to etcd."""
    request = json.dumps({"key": b64encode(b"/service/keystead/status").decode()})
    (entry,) = json.loads(request_from_etcd(host, f"/v3/kv/range --data '{request}'"))["kvs"]
    return json.loads(b64decode(entry["value"]))["optime"]


def take_snapshot(host: Machine) -> None:
    """Copy the files of a host's etcd and PostgreSQL while these are frozen."""
    host.run(f"pkill -STOP -u keystead-database; cp -a {STATE_DIRECTORY} snapshot; pkill -CONT -u keystead-database")


def revert_to_snapshot(site: Site, host: Machine) -> None:
    host.run(f"systemctl stop keystead.target 'keystead-database*'; rm -r {STATE_DIRECTORY}")
    host.run(f"cp -a snapshot {STATE_DIRECTORY}; sync")
    take_host_down(site, host)
    bring_host_back(site, host)


def close_postgresql_port(host: Machine) -> None:
    """Drop all packets to a host's PostgreSQL."""
    host.network.run("iptables", "-w", "-A", "INPUT", "-p", "tcp", f"--dport={POSTGRESQL_PORT}", "-j", "DROP")


def read_patroni_status(host: Machine) -> dict:
    """Return what a host's Patroni reports about its server."""
    certificate, key = SERVER_CREDENTIALS
    return json.loads(host.run(f"curl -sk --cert {certificate} --key {key} https://127.0.0.1:{PATRONI_PORT}/patroni"))


def test_status_names_a_full_disk_a_stuck_standby_and_a_dead_primary(image: Disk, tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = Site(tmp_path, image, stack, disk_bytes=4 << 30)
        own_database.set_up_three_hosts(site)
        own_database.wait_for_service_users(site)
        servers = wait_for_healthy_cluster(site)
        full, successor = servers["primary"], servers["synchronous"]
        successor.run(pages.BACKUP_COMMAND)
        with full.fill_disk():
            wait_until(lambda: read_standings(successor)[successor.name] == "primary")
            wait_until(
                lambda: (
                    get_outcome(site.create_client(successor.name, retries=SINGLE_ATTEMPT_RETRIES).create_key)
                    == "served"
                )
            )
            for host in site.hosts.values():
                joining.wait_for_status(host, f"the disk of {full.name} is full")
        primary = wait_for_healthy_cluster(site)["primary"]
        assert query(primary, "SHOW max_slot_wal_keep_size") == "1GB"

        standbys = [host for host in site.hosts.values() if host is not primary]
        for host in standbys:
            host.network.run("iptables", "-w", "-A", "OUTPUT", "-p", "tcp", f"--dport={POSTGRESQL_PORT}", "-j", "DROP")
        joining.wait_for_status(primary, "no synchronous standby")
        for host in standbys:
            host.network.stop_dropping()

        # Without a majority, the etcd of the last host names the former primary for ever.
        servers = wait_for_healthy_cluster(site)
        take_host_down(site, servers["primary"])
        take_host_down(site, servers["standby"])
        assert "primary on" not in joining.wait_for_status(servers["synchronous"], "no primary that this host reaches")


def list_former_data(host: Machine) -> list[str]:
    """Return the names of the data directories that a host has set aside, oldest first."""
    return host.run(f"ls {STATE_DIRECTORY}/former-data 2>/dev/null || true").split()


def test_only_hosts_of_the_domain_can_access_the_database(site: Site) -> None:
    first, second, third = own_database.set_up_three_hosts(site)
    key = site.create_client().create_key()["KeyMetadata"]["KeyId"]
    sealed = site.create_client().encrypt(KeyId=key, Plaintext=b"old")["CiphertextBlob"]
    assert b"PRIVATE" not in first.read("invitation.json") + first.read("application.json")
    assert list_successful_logins(third, first, SERVER_CREDENTIALS) == {"etcd", "Patroni", "postgres"}
    own_database.wait_for_service_users(site)
    assert list_successful_logins(third, first, FRONT_END_CREDENTIALS) == {"keystead_cryptography"}
    wait_until(lambda: not list_successful_logins(third, first, SHARED_CREDENTIALS))
    assert third.try_run(f"runuser -u keystead-storage -- cat {FRONT_END_CREDENTIALS[0]}").returncode
    third.run(f"runuser -u keystead-storage -- test -r {PUBLIC_DIRECTORY}/users/storage.pem")
    assert list_successful_logins(third, first, (f"{PUBLIC_DIRECTORY}/users/storage.pem",) * 2) == {"keystead_storage"}
    assert list_successful_logins(third, first, None) == set()
    local = f"curl --http1.1 -sfk https://127.0.0.1:{LOCAL_ETCD_PORT}/version"
    assert first.try_run(local).returncode
    assert first.try_run(f"{local} --cert {FRONT_END_CREDENTIALS[0]}").returncode
    first.run(f"{local} --cert {SERVER_CREDENTIALS[0]} --key {SERVER_CREDENTIALS[1]}")

    standby = wait_for_healthy_cluster(site)["standby"]
    (copying,) = pages.read_commands(PAGE, "Have a standby copy the database again")
    site.type_command(first, pages.substitute(copying, {"host-c": standby.name}))
    wait_until(lambda: list_former_data(standby))
    wait_for_healthy_cluster(site)

    # It goes on running, with its connections.
    approve(site, first, f"remove-host {third.name}")
    del site.hosts[third.name]
    wait_until(lambda: read_standings(first).keys() == read_standings(second).keys() == {first.name, second.name})
    for host in (first, second):
        wait_until(
            lambda host=host: (
                not list_successful_logins(third, host, SERVER_CREDENTIALS)
                | list_successful_logins(third, host, FRONT_END_CREDENTIALS)
            )
        )
        wait_until(
            lambda host=host: third.address not in host.run(f"ss -Htn state established sport {POSTGRESQL_PORT}")
        )
    take_host_down(site, third)
    site.configure_load_balancer()

    left, lost = (wait_for_healthy_cluster(site)[standing] for standing in ("synchronous", "primary"))
    retry_until_success(lambda: site.create_client().create_alias(AliasName="alias/last", TargetKeyId=key))
    take_host_down(site, lost)
    site.type_command(left, *pages.find_commands("disaster-recovery.md", "Go on with one host", "alone"))
    client = site.create_client(left.name, retries=SINGLE_ATTEMPT_RETRIES)
    wait_until(lambda: get_outcome(client.update_key_description, KeyId=key, Description="alone") == "served")
    assert client.decrypt(CiphertextBlob=sealed, KeyId="alias/last")["Plaintext"] == b"old"


def test_a_host_that_is_cut_off_stops_using_keys_and_a_backup_restores_all(site: Site) -> None:
    first, *others = own_database.set_up_three_hosts(site)
    key = site.create_client().create_key()["KeyMetadata"]["KeyId"]
    sealed = site.create_client().encrypt(KeyId=key, Plaintext=b"old")["CiphertextBlob"]
    first.run(pages.BACKUP_COMMAND)
    kept = {name: first.read(name) for name in pages.BACKUP_FILES}

    servers = wait_for_healthy_cluster(site)
    cut, inside = servers["synchronous"], site.create_client(servers["primary"].name)
    cut.network.drop("INPUT", "OUTPUT", peers=[one.address for one in site.hosts.values() if one is not cut])
    retry_until_success(lambda: inside.disable_key(KeyId=key))
    outside = site.create_client(cut.name, retries=SINGLE_ATTEMPT_RETRIES)
    wait_until(lambda: get_outcome(outside.decrypt, CiphertextBlob=sealed) == "KMSInternalException")
    assert get_outcome(site.create_client().decrypt, CiphertextBlob=sealed) == "DisabledException"
    cut.network.stop_dropping()
    wait_until(lambda: get_outcome(outside.decrypt, CiphertextBlob=sealed) == "DisabledException")

    for host in others:
        take_host_down(site, host)
    site.hosts.clear()
    new = own_database.create_machine(site, first.name)
    for name, content in kept.items():
        new.write(name, content, 0o600)
    site.type_command(new, pages.read_commands("docs/reference/backups.md", "Extra copies")[0])
    founding = pages.read_commands(PAGE, "Set it up")[1]
    site.type_command(new, pages.substitute(founding, {" --operator-key ben --operator-key cy": ""}))
    site.add_serving_host(new)
    assert site.create_client(new.name).decrypt(CiphertextBlob=sealed)["Plaintext"] == b"old"
    new.run("keystead status")
    assert read_standings(new) == {new.name: "primary"}


def test_a_rollback_is_repaired_two_lost_hosts_leave_and_a_continuous_backup_restores_all(site: Site) -> None:
    """A forced failover to a standby that lacks changes takes the database back in time."""
    first, *_ = hosts = own_database.set_up_three_hosts(site)
    own_database.wait_for_service_users(site)
    servers = wait_for_healthy_cluster(site)
    primary, lagging = servers["primary"], servers["standby"]
    lagging.run("mkdir -p /mnt/backup")
    site.type_command(lagging, pages.read_backup_setup())
    old, client = Ciphertext(site), site.create_client(primary.name)
    disabled = client.create_key()["KeyMetadata"]["KeyId"]
    wait_until(
        lambda: get_outcome(site.create_client(lagging.name).encrypt, KeyId=disabled, Plaintext=b"1") == "served"
    )
    assert wait_for_healthy_cluster(site) == servers

    lagging.network.run("iptables", "-w", "-A", "OUTPUT", "-p", "tcp", f"--dport={POSTGRESQL_PORT}", "-j", "DROP")
    wait_until(lambda: read_standings(primary)[lagging.name] == "behind")
    lost = client.create_key()["KeyMetadata"]["KeyId"]
    sealed = client.encrypt(KeyId=lost, Plaintext=b"lost")["CiphertextBlob"]
    client.disable_key(KeyId=disabled)
    for host in (primary, servers["synchronous"]):  # the evidence outlasts every service
        host.run("systemctl restart keystead-coordinator")
        joining.wait_for_status(host, "4, 4 of them live")
    (forcing,) = pages.find_commands("disaster-recovery.md", "Go on with one host", "failover")
    site.type_command(lagging, pages.substitute(forcing, {"host-c": lagging.name}))
    lagging.network.stop_dropping()
    for host in hosts:
        joining.wait_for_status(host, "keystead repository recover")
        assert host.try_run("keystead status").returncode
        at_host = site.create_client(host.name, retries=SINGLE_ATTEMPT_RETRIES)
        assert get_outcome(at_host.encrypt, KeyId=disabled, Plaintext=b"1") == "KMSInternalException"
        assert get_outcome(at_host.create_key) == "KMSInternalException"
    old.require_decrypted()
    assert wait_for_healthy_cluster(site)["primary"] is lagging
    assert list_former_data(primary)
    assert list_former_data(servers["synchronous"])
    showing, recovering, *_ = pages.read_commands("disaster-recovery.md", "Recover the changes")
    assert lost in site.type_command(first, f"{showing} {DATA_OPTION}")
    site.type_command(first, f"{recovering} {DATA_OPTION}")
    for host in hosts:
        at_host = site.create_client(host.name, retries=SINGLE_ATTEMPT_RETRIES)
        assert (
            retry_until_success(lambda at_host=at_host: at_host.decrypt(CiphertextBlob=sealed))["Plaintext"] == b"lost"
        )
        wait_until(lambda c=at_host: get_outcome(c.encrypt, KeyId=disabled, Plaintext=b"1") == "DisabledException")

    retry_until_success(lambda: lagging.run("keystead backup now"))

    # Changes that other hosts make reach the target too.
    later = Ciphertext(site)
    primary.run(f"runuser -u keystead-authentication -- keystead principal put user/alice {DATA_OPTION}")
    drill = f"rm -rf drill && {RESTORE_COMMAND} --data drill"
    wait_until(lambda: "alice" in lagging.try_run(f"{drill} && keystead principal list --data drill").stdout)
    for name in ("ada", "cy"):
        first.copy(name, lagging)
    backup = lagging.read_archive("recovery.key", "/mnt/backup", "ada")

    remove_all_other_hosts(site, lagging)
    for ciphertext in (old, later, Ciphertext(site)):
        ciphertext.require_decrypted()

    new = restore_with_changes(site, lagging.name, backup)
    for ciphertext in (old, later):
        ciphertext.require_decrypted()
    assert site.create_client(new.name).decrypt(CiphertextBlob=sealed)["Plaintext"] == b"lost"
    assert site.create_client(new.name).describe_key(KeyId=disabled)["KeyMetadata"]["KeyState"] == "Disabled"
    assert "alice" in new.run(f"runuser -u keystead-authentication -- keystead principal list {DATA_OPTION}")


def remove_all_other_hosts(site: Site, survivor: Machine) -> None:
    """Lose the other hosts, and remove them with one request. The survivor needs the operators' keys."""
    others = [host for host in site.hosts.values() if host is not survivor]
    for host in others:
        take_host_down(site, site.hosts.pop(host.name))
    site.type_command(survivor, *pages.find_commands("disaster-recovery.md", "Go on with one host", "alone"))
    (removing,) = pages.find_commands("disaster-recovery.md", "Go on with one host", "remove-host")
    wait_until(
        lambda: get_outcome(site.create_client(survivor.name, retries=SINGLE_ATTEMPT_RETRIES).create_key) == "served"
    )
    printed = joining.wait_for_status(survivor, "the database goes on without")
    assert "so changes wait" not in printed
    assert "although it runs" not in printed
    joining.approve(
        site, survivor, pages.substitute(removing, {"host-a host-b": " ".join(host.name for host in others)})
    )
    wait_until(lambda: read_standings(survivor) == {survivor.name: "primary"})
    joining.wait_for_status(survivor, "1, 1 of them live")


def restore_with_changes(site: Site, name: str, archive: bytes) -> Machine:
    """Return a new host that replaces all others, from an archive of a target and its recovery key."""
    site.hosts.clear()
    new = own_database.create_machine(site, name)
    new.run("tar --extract && mkdir -p /mnt && mv mnt/backup /mnt/", archive)
    site.type_command(new, f"{RESTORE_COMMAND} --data /var/lib/keystead/incoming")
    founding = pages.read_commands(PAGE, "Set it up")[1]
    site.type_command(
        new, pages.substitute(founding, {" --operator-key ben --operator-key cy": "", "host-a": new.name})
    )
    site.add_serving_host(new)
    return new


def approve(site: Site, host: Machine, change: str) -> None:
    """Have the operators, whose keys a host has, make a change of the domain."""
    for command in pages.read_commands(joining.PAGE, "Add a host")[3:]:
        site.type_command(host, command.replace("add-host application.json", change).replace("host-b.", "change."))


def list_successful_logins(client: Machine, server: Machine, files: tuple[str, str] | None) -> set[str]:
    """Return the servers and users of the database on one host that let another one in, with a certificate or none."""
    certificate, key = files or ("", "")
    curl = f"curl --http1.1 -sfk -m 5 {f'--cert {certificate} --key {key}' if files else ''} https://{server.address}"
    # PostgreSQL's client takes no key of another user.
    client.run(f"install -m 600 {key or '/dev/null'} client.key")
    tls = f"sslmode=prefer sslrootcert={PUBLIC_DIRECTORY}/servers.pem" + (
        f" sslcert={certificate} sslkey=client.key" * bool(files)
    )
    psql = f"psql -wXc '' 'host={server.address} port={POSTGRESQL_PORT} dbname=keystead {tls} user='"
    attempts = {
        "etcd": f"{curl}:{ETCD_PORT}/members",
        "Patroni": f"{curl}:{PATRONI_PORT}/config",
        **{user: f"{psql}{user}" for user in ("postgres", "keystead", "keystead_cryptography", "keystead_storage")},
    }
    return {name for name, command in attempts.items() if not client.try_run(command).returncode}
