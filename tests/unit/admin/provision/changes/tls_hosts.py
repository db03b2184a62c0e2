"""Production hosts with TLS below directories, and the clients that they would satisfy. No service runs."""

import shlex
from pathlib import Path

from keystead.admin.provision.changes.apply import record_values
from keystead.cli.app import run_cli
from keystead.core.domain.quorum import QuorumRules
from keystead.host.certificate_store import STORE_FILE, read_servers
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.listener import load_tls_context
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.acceptance.production_hosts import ProductionHost
from tests.certificates import create_released_certificate, is_accepted
from tests.simulators.parties import Parties, make_person, make_quorum_rule

NAME = "keys.example"
HTTPS = {"cryptography", "storage", "identity"}
ALL = {*HTTPS, "kmip"}
_ADA = make_person("ada")
_PARTIES = Parties([_ADA], ["module-1", "module-2"], QuorumRules(make_quorum_rule(1, _ADA)))


class TlsHost:
    """A host whose data is staged. All belong to one domain."""

    def __init__(self, root: Path) -> None:
        self.root = ProductionHost(root).root
        self.state, self.etc = root / "var/lib/keystead", root / "etc/keystead"
        self.incoming = self.state / "incoming"
        directory = DataDirectory(self.incoming)
        directory.prepare()
        directory.begin_initialization()
        publish_genesis_document(HostDisk(self.incoming / "domain", public=True), _PARTIES.genesis)
        HostDisk(self.incoming / "cryptography").write("operator_key", b"")
        HostDisk(self.incoming / "operator").write("operator_key", _ADA.key.dump())
        directory.complete_initialization(Installation("123456789012", "eu-central-1", _PARTIES.state.domain.hex()))

    def run(self, command: str, status: int = 0) -> TlsHost:
        assert run_cli([*shlex.split(command), "--root", str(self.root)]) == status
        return self

    def init(self, options: str = f"--tls-name {NAME}") -> TlsHost:
        return self.run(f"init --operator-key {self.root}/ada --host 0.0.0.0 {options}")

    def add_services(self) -> TlsHost:
        (self.root / "access-key").write_text("id\nsecret\n")
        storage = f"storage --object-store https://s3.example --object-store-credentials {self.root}/access-key"
        for number, service in enumerate((storage, "identity", "kmip")):
            self.run(f"host add-service {service} --output {self.root}/{number}.request")
        return self

    def use_released_certificates(self) -> TlsHost:
        """Replace the TLS files with those that version 0.5 would have written."""
        for file in (self.state / STORE_FILE, *self.etc.glob("*.pem")):
            file.unlink()
        if (self.etc / "storage.toml").exists():
            record_values(self.root, overrides={"storage": {"tls_cert": "/etc/keystead/tls.pem"}})
        pairs = {}
        for server in read_servers(self.root).values():
            certificate, key = pairs.setdefault(server.tls_cert, create_released_certificate(NAME))
            Path(f"{self.root}{server.tls_cert}").write_bytes(certificate)
            Path(f"{self.root}{server.tls_key}").write_bytes(key)
        return self

    def read(self, name: str = "trust.pem") -> bytes:
        return (self.etc / name).read_bytes()

    def list_accepted(self, trusted: bytes, name: str = NAME) -> set[str]:
        """Return the services that a client with this trust file accepts."""
        return {
            service
            for service, server in read_servers(self.root).items()
            if is_accepted(
                load_tls_context(f"{self.root}{server.tls_cert}", f"{self.root}{server.tls_key}"), trusted, name
            )
        }

    def count_keys(self) -> int:
        return len({file.read_bytes() for file in self.state.glob("*/tls.key")})
