"""The files of a host's database server."""

from pathlib import Path
from typing import Final

import msgspec

INTRODUCTION: Final = "introduction"
CERTIFICATE: Final = "server.pem"
KEY: Final = "server.key"
ALONE: Final = "alone"
"""Empty file that has etcd begin with this host as its only member, once."""
HOSTS: Final = "hosts"
"""The other hosts that the agent has accepted."""
CLIENTS: Final = "clients.pem"
"""The certificates that PostgreSQL accepts."""
PATRONI: Final = "patroni.yml"
DATA: Final = "postgresql"
"""The data directory of PostgreSQL."""
FORMER_DATA: Final = "former-data"
"""Has the data directories that were replaced by a new copy of the database."""
ADDRESSES: Final = "addresses"
SERVERS: Final = "servers.pem"
"""These two are public: the roles find the servers by them."""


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
