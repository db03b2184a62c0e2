"""The files of a host's database server."""

from pathlib import Path
from typing import Final

import msgspec

from keystead.core.database_hosts import Host
from keystead.core.ports import Disk

INTRODUCTION: Final = "introduction"
CERTIFICATE: Final = "server.pem"
KEY: Final = "server.key"
ALONE: Final = "alone"
"""Empty file that has etcd begin with this host as its only member, once."""
HOSTS: Final = "hosts"
"""The other hosts that the agent has accepted."""
CLIENTS: Final = "clients.pem"
"""The certificates that PostgreSQL accepts."""
CLIENT_RECORDS: Final = "client-records"
"""What each host has published about the certificates of its roles."""
HOST_REMOVED: Final = "host-removed"
"""Empty file that exists from the removal of a host until one of the others is a synchronous standby."""
PATRONI: Final = "patroni.yml"
DATA: Final = "postgresql"
"""The data directory of PostgreSQL."""
FORMER_DATA: Final = "former-data"
"""Has the data directories that were replaced by a new copy of the database."""
ADDRESSES: Final = "addresses"
SERVERS: Final = "servers.pem"
"""These two are public: the roles find the servers by them."""


class AcceptedHosts(msgspec.Struct, frozen=True):
    """The other hosts, and the version of the domain at which the last one was accepted."""

    version: int = 0
    hosts: tuple[Host, ...] = ()


def read_accepted_hosts(disk: Disk) -> AcceptedHosts:
    """Return the content of the file ``HOSTS``."""
    stored = disk.read(HOSTS)
    return AcceptedHosts() if stored is None else msgspec.msgpack.decode(stored, type=AcceptedHosts)


class Folders(msgspec.Struct, frozen=True):
    """Where the files are."""

    own: Path
    public: Path
    sockets: Path
    """Those of PostgreSQL."""
    programs: Path
    """Those of PostgreSQL."""

    @property
    def certificate(self) -> str:
        """The certificate of etcd, Patroni and PostgreSQL, as clients and as servers."""
        return str(self.own / CERTIFICATE)

    @property
    def key(self) -> str:
        """Its private key."""
        return str(self.own / KEY)

    @property
    def servers(self) -> str:
        """The certificates of all hosts' servers."""
        return str(self.public / SERVERS)
