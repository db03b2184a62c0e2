"""The files of a host's database server."""

from pathlib import Path
from typing import Final

import msgspec

from keystead.core.database_hosts import VerifiedDatabaseHost
from keystead.core.ports import Disk

OWN_ADDRESS_AND_CERTIFICATES_FILE: Final = "introduction"
SERVER_CERTIFICATE_FILE: Final = "server.pem"
SERVER_PRIVATE_KEY_FILE: Final = "server.key"
FORCE_NEW_CLUSTER_MARKER_FILE: Final = "alone"
"""An empty file that makes etcd start once with this host as its only member."""
ACCEPTED_HOSTS_FILE: Final = "hosts"
"""The other hosts that the agent has accepted."""
CLIENT_CERTIFICATES_FILE: Final = "clients.pem"
"""The certificates that PostgreSQL accepts."""
PUBLISHED_CLIENT_CERTIFICATES_FILE: Final = "client-records"
"""The record that each host has published about the certificates of its services."""
HOST_REMOVED_MARKER_FILE: Final = "host-removed"
"""Empty file that exists from the removal of a host until one of the others is a synchronous standby."""
PATRONI_CONFIG_FILE: Final = "patroni.yml"
DATA_DIRECTORY: Final = "postgresql"
"""The data directory of PostgreSQL."""
OLD_DATA_DIRECTORY: Final = "former-data"
"""Contains the data directories that were replaced by a new clone of the database."""
SERVER_ADDRESSES_FILE: Final = "addresses"
SERVER_CERTIFICATES_FILE: Final = "servers.pem"
"""This file and ``SERVER_ADDRESSES_FILE`` are public: services use them to find and verify the servers."""


class AcceptedHosts(msgspec.Struct, frozen=True):
    """The other hosts, and the version of the domain at which the last one was accepted."""

    version: int = 0
    hosts: tuple[VerifiedDatabaseHost, ...] = ()


def read_accepted_hosts(disk: Disk) -> AcceptedHosts:
    """Return the other hosts that this host has accepted, from ``ACCEPTED_HOSTS_FILE``."""
    stored = disk.read(ACCEPTED_HOSTS_FILE)
    return AcceptedHosts() if stored is None else msgspec.msgpack.decode(stored, type=AcceptedHosts)


class DatabaseDirectories(msgspec.Struct, frozen=True):
    """The directories of a host's database server."""

    own: Path
    public: Path
    sockets: Path
    """Contains PostgreSQL's Unix sockets."""
    programs: Path
    """Contains PostgreSQL's executables."""

    @property
    def certificate(self) -> str:
        """The path of the certificate that etcd, Patroni and PostgreSQL use, as clients and as servers."""
        return str(self.own / SERVER_CERTIFICATE_FILE)

    @property
    def private_key_path(self) -> str:
        """The path of the private key for this host's etcd, Patroni and PostgreSQL certificate."""
        return str(self.own / SERVER_PRIVATE_KEY_FILE)

    @property
    def server_certificates_path(self) -> str:
        """The path of the file with the server certificates of all hosts."""
        return str(self.public / SERVER_CERTIFICATES_FILE)
