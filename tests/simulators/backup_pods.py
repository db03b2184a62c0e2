"""The ``backup`` containers of the chart around a ``BackupHost``, each with a directory as its root."""

import os
import shutil
import threading
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest

from keystead.admin.backup.pods import keys
from keystead.admin.backup.pods.part_server import PartServer
from keystead.admin.backup.pods.writer_service import BackupValues, WriterService
from keystead.backup.state import continuous_files, state_files
from keystead.bootstrap.pod.volumes import generate_key_files, write_files
from keystead.host import service_names
from keystead.output.printing import TerminalDialog
from tests.acceptance.namespace import Namespace, link
from tests.forking.programs import get_keystead_command

OLD_DATABASE = "postgresql://keystead@original.example/keystead"
TLS_FILES = {"tls.crt": b"certificate", "tls.key": b"key"}


class BackupPods:
    def __init__(self, site, stack):
        self.site, self.host = site, site.create_host()
        self.bucket_url = ""
        data = self.host.data
        self.modules = tuple(module.name for module in self.host.domain.hosts)
        service_names.write_module_list(data, self.modules)
        shutil.copytree(data / "authentication", data / "authentication-1")
        self.services = ("authentication", "authentication-1", *self.modules)
        self.namespace = Namespace(site.folder / "kms", data, get_keystead_command())
        self.root = self._add_pod("coordinator")
        for service in self.services:
            self._start_part_server(service, stack)
        for name in ("keystead-coordinator", "keystead-cryptography"):
            self.put_object(name, generate_key_files(name))
            self.put_object(f"{name}-link", generate_key_files(name))
        for name in ("keystead-tls", "keystead-kmip-tls"):
            self.put_object(name, TLS_FILES)
        self.put_object("keystead-configuration", {"coordinator.toml": f'repository = "{OLD_DATABASE}"\n'.encode()})
        self.put_secret(keys.WriterSecret(site.create_writer_keys("recovery.key")))
        self.pin(*self.services)

    def _add_pod(self, service):
        name = f"keystead-{service}" if service[-1].isdigit() else f"keystead-{service}-0"
        self.namespace.add_pod(name, service.partition("-")[0], service)
        root = Path("kms", name)  # relative, because the paths of sockets are limited
        link(root / "var/lib/keystead", self.host.data)
        return root

    def _start_part_server(self, service, stack):
        root = self._add_pod(service)
        link(root / keys.VOLUME_DIRECTORY, self.host.data / service)
        (root / "run/keystead/backup").mkdir()
        link(self.root / f"run/keystead/link/keystead-{service}/backup", root.absolute() / "run/keystead/backup/socket")
        server = stack.enter_context(PartServer(root, service, TerminalDialog()))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        stack.callback(server.shutdown)

    def put_object(self, name, files):
        write_files(self.root / "objects" / name, files)

    def put_secret(self, secret):
        self.secret = secret
        files = {keys.SECRET_FILE: msgspec.json.encode(secret)}
        write_files(self.root / "etc/keystead-backup-writer", files)
        self.namespace.put_secret(keys.SECRET_NAME, files)

    def pin(self, *services):
        for service in services:
            keys.write_pin(self.host.data / service, self.secret.build_pin(service))

    def unpin(self, *services):
        for service in services:
            (self.host.data / service / keys.PIN_FILE).unlink()

    def use_bucket(self, url, settings):
        self.bucket_url = url
        write_files(self.root / "etc/keystead-bucket", {"s3.toml": settings.read_bytes()})

    def create_writer(self, keep=7, keep_days=14):
        values = BackupValues("kms", self.bucket_url or str(self.site.target), keep, keep_days, self.services)
        return WriterService(self.root, values, TerminalDialog(), retry_seconds=0)

    def start(self, **retention):
        """Start the coordinator's pod, and return the catalog after its first round."""
        host, self.writer = self.host, self.create_writer(**retention)
        assert self.writer.run_round(), self.writer.problem
        host.settings = continuous_files.read_state_file(
            host.data, state_files.SETTINGS_FILE, state_files.BackupSettings
        )
        host.stream = self.site.target / host.settings.place.stream_id
        host.start_coordinator()
        host.trigger.serve = self.writer.run_round
        host.ship()
        return self.run_round()

    def run_round(self):
        self.writer.run_round()
        self.host.policy = continuous_files.read_policy(self.host.data)
        entries = self.host.run_round()
        self.writer.run_round()
        return entries

    def lose_coordinator_volume(self):
        shutil.rmtree(self.host.data / "coordinator")
        (self.host.data / "coordinator").mkdir()


@pytest.fixture
def pods(site, monkeypatch):
    """An installation with one key, whose coordinator has not started."""
    with ExitStack() as stack:
        created = BackupPods(site, stack)
        created.namespace.put("pods", "--selector", {"items": list(created.namespace.pods.values())})
        monkeypatch.setenv("PATH", str(created.namespace.directory), prepend=os.pathsep)
        yield created
