"""Real hosts after many rotations of the domain key: they erase keys, and are backed up, restored and joined."""

import json
import os
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import psutil
import pytest
from botocore.exceptions import ClientError

from keystead.admin.backup.settings import continuous_units, inheritance
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.status.domain_history import measure_directory
from keystead.backup.full.recovery_keys import load_or_create_recovery_key
from keystead.backup.state.plan import BackupPlan
from keystead.cli.app import run_cli
from keystead.core.protocols.coordination import RotationAction
from keystead.host.config.production import INSTALL_STAGING_DIRECTORY
from keystead.output.printing import TerminalDialog
from tests.acceptance.aging import StoppedDomain
from tests.acceptance.backup.several_hosts import Installation, set_default
from tests.acceptance.domain_operator import DomainOperator, remove_delay_before_retirement
from tests.acceptance.production_hosts import retry_until_success, run_json_command
from tests.acceptance.service import (
    SHREDDABLE_POLICY,
    call_extension_operation,
    get_postgresql_server,
    run_keystead_command,
    running_keystead,
)
from tests.acceptance.unbounded_domains import create_unbounded_installation, creating_unbounded_domains
from tests.forking.programs import get_service_command

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(3_600)]
MIB = 1024 * 1024
REAL_ROTATIONS = 300
ROTATIONS_UNTIL_PAUSE = 610


class Site(Installation):
    """An installation with one user, whose ciphertexts every later host must decrypt."""

    retry_seconds = 600
    """Each service verifies up to 60 MB, and the coordinator also fills its database with them."""

    def __init__(self, stack):
        super().__init__(stack)
        self.target, self.recovery_key = self.folder / "target", self.folder / "recovery.key"
        self.target.mkdir()
        self.user = {}
        self.ciphertexts = []

    def provision(self, host, *options):
        server = get_postgresql_server()
        database = server.format_url(server.create_database())
        return host.provision("init", "--operator-key", self.key, "--name", "a", "--database", database, *options)

    def start(self, host):
        set_default(host, "coordinator", "rotation_settle", "1")
        host.start()
        self.check_service(host)

    def check_service(self, host):
        client = host.create_client(self.user)
        self.retry(lambda: self.encrypt_with_new_key(client))
        for blob in self.ciphertexts:
            assert self.retry(lambda blob=blob: client.decrypt(CiphertextBlob=blob))["Plaintext"] == b"kept"

    def encrypt_with_new_key(self, client):
        key = client.create_key()["KeyMetadata"]["KeyId"]
        self.ciphertexts.append(client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"])

    def create_shreddable_key(self, host):
        client = host.create_client(self.user)
        return self.retry(lambda: client.create_key(Policy=SHREDDABLE_POLICY))["KeyMetadata"]["KeyId"]

    def erase(self, host, key):
        environment = {f"AWS_{name.upper()}": self.user[name] for name in ("access_key_id", "secret_access_key")}
        environment["AWS_DEFAULT_REGION"] = self.user["region"]
        endpoint = f"http://127.0.0.1:{host.port}"
        self.retry(lambda: call_extension_operation(endpoint, environment, "ShredKey", {"KeyId": key}))
        self.finish_erasures(host.state)

    def finish_erasures(self, data, *options):
        run_on(data, "shred", "finish", "--yes", "--key", self.key, "--output", self.folder / "receipts", *options)

    def list_verdicts(self, host):
        return [
            run_on(host.state, "shred", "verify", file)["status"] for file in self.folder.glob("receipts/*.receipt")
        ]

    def set_up_backups(self, data):
        options = ("--to", self.target, "--recovery-key", self.recovery_key, "--data", data)

        def set_up():
            assert run_cli(["backup", "setup", *map(str, options)]) == 0

        self.retry(set_up)

    def restore(self, name, recover=lambda _: None):
        for host in self.hosts:
            host.kill()
        host = self.create_host(name)
        data = host.state / INSTALL_STAGING_DIRECTORY
        run_on(data, "restore", "--from", self.target, "--recovery-key", self.recovery_key)
        recover(data)
        self.provision(host)
        identity = load_or_create_recovery_key(self.recovery_key)
        assert inheritance.enable_restored_backups(
            host.state, BackupPlan(str(self.target)), [identity], TerminalDialog()
        )
        self.start(host)
        return host

    def restore_and_join(self):
        restored = self.restore("restored")
        joined = self.admit("b", via=restored)
        self.check_service(joined)
        return restored, joined

    def recover_without_root_secrets(self, host):
        (self.folder / "passphrase").write_text("six words that dice have chosen\n")
        medium = (self.folder / "medium", "--passphrase-file", self.folder / "passphrase")
        identity, request = self.folder / "recovery.identity", self.folder / "recover.request"
        run_on(host.state, "recovery", "make", *medium, "--output", identity)
        self.request(host, "add-module", "recovery", f"file:{identity}", "--offline")
        self.retry(lambda: run_on(host.state, "backup", "now"))

        def recover(data):
            run_on(data, "recovery", "begin", "--output", request)
            run_json_command("operator", "sign", str(request), "--key", self.key)
            run_on(data, "operator", "gather", request, f"{request}.sig")
            assert run_on(data, "recovery", "finish", f"{request}.approved", *medium)["modules"]

        return self.restore("recovered", recover)


@pytest.fixture
def site(monkeypatch):
    monkeypatch.setattr(continuous_units, "check_whether_systemd_runs_services", lambda _: False)
    with ExitStack() as stack:
        site = Site(stack)
        yield site
        for log in site.folder.glob("*/log"):
            print(log, log.read_text()[-5_000:])  # noqa: T201 - shown when the test fails


def run_on(data, *words):
    return run_json_command(*map(str, words), "--data", str(data))


def measure_documents(data):
    return sum(file.stat().st_size for file in data.glob("domain/*"))


def measure_coordinator(site, host):
    """Return its resident memory once it has loaded the history."""
    site.retry(lambda: run_on(host.state, "domain", "status"))
    return psutil.Process(host.processes["coordinator"].pid).memory_info().rss


def list_failed_checks(host):
    return json.loads(run_keystead_command("status", "--check", "--json", "--data", str(host.state)).stdout)[
        "failed_checks"
    ]


@pytest.mark.real_processes
def test_after_ten_years_a_first_key_is_erased_and_hosts_are_restored_joined_and_recovered(site):
    host = site.create_host("first")
    site.user = site.provision(host, "--modules", "6")
    site.start(host)
    first_key = site.create_shreddable_key(host)
    site.request(host, "change-parameters", "--retirement", "1s")
    young_memory = measure_coordinator(site, host)
    host.kill()

    StoppedDomain(host.state, site.key).age_ten_years()
    site.start(host)
    extra_memory = measure_coordinator(site, host) - young_memory
    site.set_up_backups(host.state)
    site.erase(host, first_key)
    print(f"{measure_documents(host.state)} bytes of documents, {extra_memory / MIB:.0f} MiB more memory")  # noqa: T201
    assert extra_memory < 64 * MIB
    assert measure_documents(host.state) < 12_000_000

    restored, joined = site.restore_and_join()
    recovered = site.recover_without_root_secrets(restored)
    assert site.list_verdicts(joined) == site.list_verdicts(recovered) == ["SHRED_COMPLETE"]


def test_after_200_rotations_the_advised_switch_ends_the_growth(site):
    host = site.create_host("first")
    with creating_unbounded_domains():
        site.user = site.provision(host, "--modules", "6")
    StoppedDomain(host.state, site.key).rotate(200)
    site.start(host)
    site.request(host, "change-parameters", "--retirement", "1s")
    site.set_up_backups(host.state)
    site.erase(host, site.create_shreddable_key(host))
    assert any("history" in failure for failure in list_failed_checks(host))

    site.request(host, "change-parameters", "--bounded-history")
    assert not any("history" in failure for failure in list_failed_checks(host))
    sizes = []
    for _ in range(4):
        site.erase(host, site.create_shreddable_key(host))
        sizes.append(measure_documents(host.state))
    assert sizes[-1] - sizes[-2] < 10_000

    _, joined = site.restore_and_join()
    assert site.list_verdicts(joined) == ["SHRED_COMPLETE"] * 5


def test_piled_up_domain_keys_are_reported_until_one_command_has_dropped_them(site):
    host = site.create_host("first")
    site.user = site.provision(host, "--modules", "2")
    StoppedDomain(host.state, site.key).rotate_without_drops(150)
    site.start(host)
    site.request(host, "change-parameters", "--retirement", "1s")
    site.set_up_backups(host.state)
    assert "--retired-keys" in str(run_on(host.state, "status")["warnings"])

    site.finish_erasures(host.state, "--retired-keys")
    assert len(read_domain(DomainDocumentLocation(data=host.state)).state.domain_keys) == 1
    assert "--retired-keys" not in str(run_on(host.state, "status")["warnings"])
    assert measure_documents(host.state) < 1_000_000
    site.restore("restored")


@pytest.mark.real_processes
def test_up_starts_on_one_core_with_a_history_at_which_rotation_pauses(tmp_path):
    data = tmp_path / "data"
    create_unbounded_installation(data)
    StoppedDomain(data, str(data / "operator" / "operator_key")).rotate(ROTATIONS_UNTIL_PAUSE)
    state = read_domain(DomainDocumentLocation(data=data)).state
    assert measure_directory(data / "domain", state).pauses_automatic_rotation

    one_core = ("taskset", "--cpu-list", str(min(os.sched_getaffinity(0))))
    command = (*one_core, *get_service_command(), "up", "--data", data, "--port", "0", "--cores", "1")
    storage = ("--storage", "--storage-port", "0")  # one more service that verifies the history
    with subprocess.Popen((*command, *storage), stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any("is ready" in line for line in process.stdout)
        finally:
            process.terminate()


@contextmanager
def applying_light_load(site, client):
    """Yield the count of each outcome. Every hundredth request adds a key."""
    outcomes, stopped = Counter(), threading.Event()

    def send_requests():
        while not stopped.wait(0.1):
            try:
                if not site.ciphertexts or outcomes.total() % 100 == 0:
                    site.encrypt_with_new_key(client)
                blob = site.ciphertexts[outcomes.total() % len(site.ciphertexts)]
                outcomes[client.decrypt(CiphertextBlob=blob)["Plaintext"]] += 1
            except ClientError as error:
                outcomes[error.response["ResponseMetadata"]["HTTPStatusCode"]] += 1

    with ThreadPoolExecutor() as threads:
        load = threads.submit(send_requests)
        try:
            yield outcomes
        finally:
            stopped.set()
        load.result()


def erase_new_key(service):
    client, operator = service.create_client(), DomainOperator(service)
    key = retry_until_success(lambda: client.create_key(Policy=SHREDDABLE_POLICY))["KeyMetadata"]["KeyId"]
    retry_until_success(
        lambda: call_extension_operation(service.endpoint, service.environment, "ShredKey", {"KeyId": key})
    )
    operator.send_command(RotationAction.BEGIN)
    operator.wait_for_stage("retired")
    operator.drop(*operator.send_command(RotationAction.WAIVE_BACKUP).old)
    operator.wait_for_stage("dropped")


def test_hundreds_of_real_rotations_under_load_erase_only_the_shredded_keys(site):
    data = site.folder / "data"
    site.key = str(data / "operator" / "operator_key")
    with running_keystead(data) as service:
        DomainOperator(service).set_min_retirement_time(0)
    remove_delay_before_retirement(data, remaining_seconds=3)
    with running_keystead(data) as service:
        site.user = {name.removeprefix("AWS_").lower(): value for name, value in service.environment.items()}
        site.user["region"] = site.user["default_region"]
        with applying_light_load(site, service.create_client()) as outcomes:
            for _ in range(REAL_ROTATIONS):
                erase_new_key(service)
        site.set_up_backups(data)
        site.finish_erasures(data)
    print(f"{measure_documents(data)} bytes of documents, requests: {outcomes}")  # noqa: T201
    # Without the usual minute before each retirement, a request can meet a session that has just ended.
    assert {b"kept"} <= outcomes.keys() <= {b"kept", 500, 503}
    assert measure_documents(data) < 1_000_000

    restored = site.restore("restored")
    site.request(restored, "add-operator", "a", str(restored.state / "link/operator_key.pub"), "--permission", "link")
    joined = site.admit("b", via=restored)
    site.check_service(joined)
    assert len(read_domain(DomainDocumentLocation(data=joined.state)).state.dropped) == REAL_ROTATIONS
    assert site.list_verdicts(joined) == ["SHRED_COMPLETE"] * REAL_ROTATIONS
