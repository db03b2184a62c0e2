"""Production hosts below directories, which are backed up and restored without being started."""

import shlex
from pathlib import Path

from keystead.cli.app import run_cli
from keystead.host.certificate_store import read_chains, read_servers
from keystead.host.listener import load_tls_context
from tests.acceptance.production_hosts import ProductionHost, run_json_command
from tests.backup_files import write_unencrypted_file

ALL_SERVICES = (
    "--host 0.0.0.0 --port 443 --identity --identity-name keys.example:7690 --kmip --kmip-port 5697 --events "
    "--issuer-host issuer.example --audit-archive /archive --audit-keep 3 --object-store https://s3.example"
)


def run(command: str) -> int:
    """Run a command in this process."""
    return run_cli(shlex.split(command))


def set_up_host(root: Path, options: str) -> Path:
    """Create a new installation."""
    ProductionHost(root)
    if "--object-store" in options:
        (root / "access-key").write_text("id\nstore-secret\n")
        options += f" --object-store-credentials {root}/access-key"
    run_json_command(*shlex.split(f"init --operator-key {root}/operator_key --modules 2 --root {root} {options}"))
    return root


def restore_host(original: Path, root: Path) -> Path:
    """Restore a new backup of a host into the staging directory of another."""
    state = ProductionHost(root).state
    write_unencrypted_file(original / "var/lib/keystead", root / "backup", root_slots=True)
    assert run(f"restore {root}/backup --data {state}/incoming") == 0
    return root


def read_presented_chains(root: Path) -> dict[str, bytes]:
    """Return the certificates of the services, after checking that each has the matching key."""
    for server in read_servers(root).values():
        load_tls_context(f"{root}{server.tls_cert}", f"{root}{server.tls_key}")
    return read_chains(root)
