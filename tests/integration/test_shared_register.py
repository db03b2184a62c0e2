"""Services in processes of their own share users and key stores through a database, until a host leaves the domain."""

import asyncio
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from keystead.core.domain.change_request import AddOperator, RemoveOperator
from keystead.core.domain.state import Operator, Permission
from keystead.core.failures import FailureCode
from keystead.core.identities.store import SealingKeyPurpose
from keystead.core.key_stores.store import EXTERNAL_STORE_TYPE, KeyStore
from keystead.errors import PeerUnavailable, UnknownSealingKey
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import AccountId
from keystead.persistence.engines.sqlite import upgrade
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.key_stores.registry import KeyStoreRegistry
from keystead.transport.clients.identity_client import PROBE_BODY, PROBE_REQUEST, IdentityClient, list_refusal_codes
from keystead.transport.modules.session_keeper import OperatorIdentity
from keystead.transport.unix import UnixNetwork
from tests.simulators.identity_trail import change_identity_store
from tests.simulators.modules import ModuleDomain
from tests.simulators.parties import make_person

pytestmark = pytest.mark.slow

CONFIGURATION = """
directory = "{0}"
listen = "unix:{0}.sock"
operator_key = "{0}/operator_key"
register = "shared.sqlite"
others = [{1}]
key_stores = ["{0}-keystores/operator_key.pub"]
regions = [{{region = "us-east-1", domain_directory = "domain", domain = "{2}", modules = []}}]
"""


KEY_STORE_CONFIGURATION = """
directory = "{0}-keystores"
listen = "unix:{0}-keystores.sock"
signing_key = "{0}-keystores/operator_key"
register = "shared.sqlite"
authentication = "unix:{0}.sock"
name = "{0}"
domain_directory = "domain"
domain = "{1}"
backing = "backing.toml"
"""


class Installation:
    """A domain without running modules, and the hosts whose authentication services it lists."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.domain = ModuleDomain().install_genesis()
        self.domain.publish(HostDisk(folder / "domain", public=True), 0)
        self.operators: dict[str, Operator] = {}
        upgrade(folder / "shared.sqlite")

    def change(self, change: AddOperator | RemoveOperator) -> None:
        """Change the domain."""
        self.domain.change(change)
        self.domain.publish(HostDisk(self.folder / "domain", public=True), self.domain.state.version)

    @contextmanager
    def run_host(self, name: str, *others: str) -> Iterator[None]:
        """Add a host, and run its service."""
        key = OperatorKey.generate(SystemRandomness(), name)
        HostDisk(self.folder / name).write("operator_key", key.dump())
        self.operators[name] = Operator.from_public_key(name, key.public_key, frozenset({Permission.VOUCH}))
        self.change(AddOperator(self.operators[name]))
        service = OperatorKey.generate(SystemRandomness(), name)
        HostDisk(self.folder / f"{name}-keystores").write("operator_key", service.dump())
        HostDisk(self.folder / f"{name}-keystores").write("operator_key.pub", service.openssh_public_key.encode())
        self.configure(name, *others)
        with self.run_service("authentication", name):
            self.wait_until((self.folder / f"{name}.sock").exists)
            yield

    @contextmanager
    def run_key_store_service(self, name: str) -> Iterator[None]:
        """Run the key store service of a host."""
        HostDisk(self.folder).write("backing.toml", b"")
        text = KEY_STORE_CONFIGURATION.format(name, self.domain.state.domain.hex())
        HostDisk(self.folder).write(f"{name}-keystores.toml", text.encode())
        with self.run_service("keystores", f"{name}-keystores"):
            yield

    @contextmanager
    def run_service(self, role: str, name: str) -> Iterator[None]:
        """Run a role, and kill it."""
        serving = [sys.executable, "-m", "keystead", "serve", role, "--config", f"{name}.toml"]
        with (self.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(serving, cwd=self.folder, stdout=log, stderr=log)
        try:
            yield
        finally:
            process.kill()
            process.wait()

    def configure(self, name: str, *others: str) -> None:
        """Write which other hosts a service may ask. It reads this again while it runs."""
        known = ", ".join(f'"unix:{other}.sock"' for other in others)
        text = CONFIGURATION.format(name, known, self.domain.state.domain.hex())
        HostDisk(self.folder).write(f"{name}.toml", text.encode())

    def wait_until(self, happened: Callable[[], bool]) -> None:
        """Return when something has happened."""
        begun = time.monotonic()
        while not happened():
            logs = "\n".join(path.read_text() for path in self.folder.glob("*.log"))
            assert time.monotonic() - begun < 60, logs
            time.sleep(0.05)

    def read_sealed_identity_store(self, name: str) -> bytes | None:
        """Return the register of a host."""
        return HostDisk(self.folder / name).read("credentials.sealed")

    def has_equal_identity_stores(self) -> bool:
        """Whether both hosts have the same register."""
        return self.read_sealed_identity_store("host-a") == self.read_sealed_identity_store("host-b") is not None


def test_hosts_share_users_until_one_leaves(tmp_path: Path) -> None:
    """A new host gets the register from another one, and each new key. After it has left, it reads nothing new."""
    installation = Installation(tmp_path)

    def command(name: str):
        return change_identity_store(tmp_path / name, str(tmp_path / "shared.sqlite"))

    with installation.run_host("host-a"):
        with command("host-a") as credentials:
            credentials.create_root_user(AccountId("111122223333"))
        with installation.run_host("host-b", "host-a"):
            installation.configure("host-a", "host-b")
            for name in ("host-a", "host-b", "host-a"):
                installation.wait_until(installation.has_equal_identity_stores)
                with command(name) as credentials:
                    credentials.replace_keys(SealingKeyPurpose, HostClock().now())
            installation.wait_until(installation.has_equal_identity_stores)
            left = CredentialStore(HostDisk(tmp_path / "host-b"), SystemRandomness())
            assert len(left.identities) == 1
            installation.change(RemoveOperator(installation.operators["host-b"].id))
            installation.wait_until(lambda: "register_keys_replaced" in (tmp_path / "host-a.log").read_text())
            with pytest.raises(UnknownSealingKey):
                left.file.unseal(installation.read_sealed_identity_store("host-a") or b"")


def test_a_key_store_service_takes_over_from_a_host_that_is_lost(tmp_path: Path) -> None:
    """Although the lost one had encrypted its key stores under a key of its own, as in version 0.2."""
    installation = Installation(tmp_path)

    def key_stores(name: str) -> KeyStoreRegistry:
        return KeyStoreRegistry(HostDisk(tmp_path / f"{name}-keystores"), SystemRandomness())

    store = KeyStore(
        id="cks-1", account=AccountId("111122223333"), name="payments", type=EXTERNAL_STORE_TYPE, created=0
    )
    with installation.run_host("host-a"), installation.run_host("host-b", "host-a"):
        key_stores("host-a").put(store)
        with installation.run_key_store_service("host-a"):
            installation.wait_until((tmp_path / "host-a-keystores.sock").exists)
            with installation.run_key_store_service("host-b"):
                installation.wait_until((tmp_path / "host-b-keystores" / "key-stores.sealed").exists)
                assert key_stores("host-b").stores == {store.id: store}
                assert not (tmp_path / "host-b-keystores.sock").exists()
        with installation.run_key_store_service("host-b"):
            installation.wait_until((tmp_path / "host-b-keystores.sock").exists)
    assert key_stores("host-b").stores == {store.id: store}


def test_a_host_without_the_database_refuses_sts_unless_it_is_alone(tmp_path: Path) -> None:
    installation = Installation(tmp_path)
    identity = make_person("identity", Permission.IDENTIFY)
    installation.change(AddOperator(identity.operator))
    (other_host,) = installation.domain.state.get_operators_with_permission(Permission.VOUCH)
    database, unreachable = tmp_path / "shared.sqlite", tmp_path / "unreachable"
    database.rename(unreachable)

    async def probe() -> list[FailureCode]:
        operator = OperatorIdentity(operator=identity.operator.id, key=identity.key)
        client = IdentityClient(UnixNetwork(), operator, f"unix:{tmp_path}/host-a.sock")
        with closing(client), suppress(PeerUnavailable):  # on a busy machine
            return list_refusal_codes(await client.send_request(PROBE_REQUEST, PROBE_BODY))
        return [FailureCode.OTHER]

    with installation.run_host("host-a"):
        installation.wait_until(lambda: asyncio.run(probe()) == [FailureCode.CUT_OFF])
        installation.change(RemoveOperator(other_host))
        installation.wait_until(lambda: asyncio.run(probe()) == [])
        installation.change(AddOperator(make_person("host-b", Permission.VOUCH).operator))
        installation.wait_until(lambda: asyncio.run(probe()) == [FailureCode.CUT_OFF])
        unreachable.rename(database)
        installation.wait_until(lambda: asyncio.run(probe()) == [])
