"""PyKMIP's server on SQLite. The arguments are a directory, a port and the client's certificate."""

import sys
from pathlib import Path

from kmip.services.server import KmipServer

if __name__ == "__main__":
    directory, port, authority = Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
    (directory / "policies").mkdir()
    with KmipServer(
        hostname="127.0.0.1",
        port=port,
        certificate_path=str(directory / "certificate.pem"),
        key_path=str(directory / "key.pem"),
        ca_path=authority,
        auth_suite="TLS1.2",
        config_path=None,
        log_path=str(directory / "server.log"),
        policy_path=str(directory / "policies"),
        enable_tls_client_auth=False,
        logging_level="WARNING",
        database_path=str(directory / "objects.sqlite"),
    ) as server:
        server.serve()
