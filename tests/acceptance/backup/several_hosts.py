"""Real hosts on one PostgreSQL database, with their backup writers."""

import json
import threading
import time
import tomllib
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.admin.backup.settings import inheritance
from keystead.backup.state.plan import BackupPlan
from keystead.backup.state.state_files import S3Settings
from keystead.bootstrap.supervisor.backup_writer import REQUEST_PATTERN
from keystead.host.data_directory import OBJECT_STORE_KEY_FILE
from keystead.host.exit_status import ExitStatus
from keystead.output.printing import TerminalDialog
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.stream_reports import read_stream_reports
from tests.acceptance.production_hosts import ProductionHost, run_json_command
from tests.acceptance.service import run_keystead_command
from tests.integration.embedded_store import ObjectStore
from tests.postgresql import running_server


def set_default(host, service, field, value):
    """Add a setting, unless the host has inherited it."""
    file = host.configuration / f"{service}.toml"
    if field not in tomllib.loads(file.read_text()):
        file.write_text(f"{field} = {value}\n{file.read_text()}")


class Installation:
    """Hosts in directories. A thread starts their backup writers, as systemd would."""

    retry_seconds = 180

    def __init__(self, stack):
        self.stack = stack
        self.folder = Path(stack.enter_context(TemporaryDirectory(ignore_cleanup_errors=True)))
        self.key = str(self.folder / "operator_key")
        self.database = stack.enter_context(running_server()).format_url()
        self.hosts = []
        self._stopped = threading.Event()
        writers = threading.Thread(target=self._run_writers)
        writers.start()
        stack.callback(writers.join)
        stack.callback(self._stopped.set)

    def _run_writers(self):
        while not self._stopped.wait(0.5):
            for host in self.hosts:
                if any(host.state.glob(REQUEST_PATTERN)):
                    run_keystead_command("backup", "write", "--data", str(host.state))

    def retry(self, action):
        """Wait for success. A coordinator exits when it loses its lease, so restart services as systemd would."""
        deadline = time.monotonic() + self.retry_seconds
        while True:
            for host in self.hosts:
                if host.processes:
                    host.start()
            try:
                return action()
            except Exception:
                if time.monotonic() > deadline:
                    raise
            self._stopped.wait(3)

    def create_bucket(self):
        (self.folder / "store").mkdir()
        store = ObjectStore(self.folder / "store")
        self.stack.callback(store.kill)
        store.client.create_bucket(Bucket="backups")
        identifier, secret = (store.folder / OBJECT_STORE_KEY_FILE).read_text().split()
        s3 = S3Settings(identifier, secret, "us-east-1", f"http://127.0.0.1:{store.port}")
        (self.folder / "s3.toml").write_text(
            "".join(f'{name} = "{value}"\n' for name, value in vars(s3).items() if value)
        )
        return BackupPlan("s3://backups/keys", s3)

    def create_host(self, name):
        host = ProductionHost(self.folder / name)
        self.stack.callback(host.kill)
        self.hosts.append(host)
        return host

    def admit(self, name, via):
        host = self.create_host(name)
        invitation = str(self.folder / f"{name}.json")
        run_json_command("host", "invite", invitation, "--root", str(via.root), "--address", via.address)
        application = host.provision("join", invitation, "--name", name, "--address", host.address)["application"]
        assert inheritance.enable_inherited_backups(host.state, inheritance.export_backups(via.state), TerminalDialog())
        set_default(host, "coordinator", "rotation_settle", "1")
        host.start()
        run_json_command("host", "accept", application, "--root", str(via.root))
        self.request(via, "add-host", application)
        host.wait_for_authentication_service()
        return host

    def request(self, host, *change):
        def submit():
            done = run_keystead_command(
                "domain", "request", "--data", str(host.state), "--yes", "--sign-with", self.key, *change
            )
            # A coordinator that may rotate can be faster than the operator.
            assert done.returncode == 0 or "is already retired" in done.stderr, done.stderr

        self.retry(submit)

    def replace_domain_key(self, host, before_drop=lambda: None):
        self.request(host, "change-parameters", "--retirement", "1s")
        # This key renews no module, which would need the services to run without the restarts of ``retry``.
        key = str(host.state / "coordinator/operator_key")
        begun = run_keystead_command("rotation", "begin", "--yes", "--json", "--data", str(host.state), "--key", key)
        assert begun.returncode in {ExitStatus.DONE, ExitStatus.WAITING}, begun.stderr
        (old,) = json.loads(begun.stdout)["old"]
        self.request(host, "add-domain-key")
        self.request(host, "retire-domain-key", old)
        self.retry(before_drop)
        self.request(host, "drop-domain-key", old)

    def require_restorable(self, keys, *command):
        source = ("--from", "s3://backups/keys", "--s3-settings", str(self.folder / "s3.toml"))
        report = run_json_command(*command, *source, "--recovery-key", str(self.folder / "recovery.key"))
        assert (report["proof"], report["opened_keys"], report["gaps"], report["left_out"]) == ("proved", keys, [], [])

    def drill(self, keys):
        self.retry(lambda: self.require_restorable(keys, "backup", "drill", "--data", str(self.folder / "none")))

    async def list_reporting_hosts(self):
        async with open_database_context(self.database) as database:
            return {report.host for report in await read_stream_reports(database) if report.recipients}
