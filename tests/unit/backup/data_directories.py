"""Data directories with a domain, ready to be backed up."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from keystead.core.domain.change_request import AddDomainKey, DomainChange, DropDomainKey, RetireDomainKey
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import publish_genesis_document
from keystead.persistence.engines.sqlite import upgrade
from tests.simulators.memory_root_slots import MemorySlotDomain


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return a data directory after a first start, whose modules have their root secrets in memory alone."""
    domain = MemorySlotDomain()
    domain.install_genesis()
    return make_data_directory_with_domain(tmp_path, domain)


def make_data_directory_with_domain(tmp_path: Path, domain: MemorySlotDomain) -> Path:
    """Return the data directory of a domain that was founded."""
    data = tmp_path / "data"
    publish_genesis_document(HostDisk(data / "domain", public=True), domain.genesis)
    upgrade(data / "repository.sqlite")
    decided = Installation(account_id="123456789012", region="us-east-1", domain=domain.state.domain.hex())
    DataDirectory(data).complete_initialization(decided)
    (data / "module-1").mkdir()
    return data


class RotatedDataDirectory:
    """A data directory whose domain has one domain key, and dropped the one before that."""

    def __init__(self, data: Path, domain: MemorySlotDomain) -> None:
        """Take the domain of the directory, which has no domain key yet."""
        self.data = data
        self.domain = domain
        self.disk = HostDisk(data / "domain", public=True)
        self.change(AddDomainKey())
        self.former = domain.state.newest_key_id
        self.change(AddDomainKey())
        self.newest = domain.state.newest_key_id
        self.change(RetireDomainKey(self.former))
        domain.clock.time += domain.state.parameters.retirement_ms
        self.change(DropDomainKey(self.former, domain.collect_offers(self.former), ()))

    def change(self, change: DomainChange) -> None:
        """Install a change, and publish it."""
        self.domain.change(change)
        self.domain.publish(self.disk, self.domain.state.version)

    def store_key(self, name: str, head: bytes, token: bytes) -> None:
        """Keep a key whose head and token rest under these domain keys."""
        with closing(sqlite3.connect(self.data / "repository.sqlite")) as database, database:
            for key in (head, token):
                database.execute("INSERT OR IGNORE INTO domain_keys (id, writable, added) VALUES (?, 1, 0)", (key,))
            record = (name, "123456789012", "us-east-1", b"head", b"h" * 32, head)
            database.execute("INSERT INTO keys VALUES (?, ?, ?, ?, ?, ?, 0)", record)
            database.execute("INSERT INTO key_tokens VALUES (?, 1, ?, ?)", (name, token, b"token"))
