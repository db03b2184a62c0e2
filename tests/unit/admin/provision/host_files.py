"""Sets up a production host in a directory, and reads its files."""

import tomllib
from pathlib import Path
from typing import Any

from keystead.cli.app import run_cli
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import Permission
from keystead.host.config import production
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.acceptance.production_hosts import ProductionHost
from tests.simulators.parties import Parties, make_person, make_quorum_rule

ADA = make_person("ada")
LINK = make_person("host-a", Permission.LINK)
DATABASE = "postgresql://keystead@db.example/keystead?sslmode=require"


def make_host(name: str, *options: str) -> Path:
    """Return the root of a named host with TLS and PostgreSQL. Its data directory is complete, so no process starts."""
    host = ProductionHost(Path(name).absolute())
    directory = DataDirectory(host.state / production.INSTALL_STAGING_DIRECTORY)
    directory.prepare()
    directory.begin_initialization()
    parties = Parties([ADA, LINK], ["host-a-module-1", "host-a-module-2"], QuorumRules(make_quorum_rule(1, ADA)))
    publish_genesis_document(HostDisk(directory.path / "domain", public=True), parties.genesis)
    HostDisk(directory.path / "link").write("operator_key", LINK.key.dump())
    HostDisk(directory.path / "link").write("operator_key.pub", LINK.key.openssh_public_key.encode())
    if "--object-store" in options:
        HostDisk(directory.path / "storage").write("operator_key", ADA.key.dump())
    directory.complete_initialization(
        Installation("123456789012", "eu-central-1", parties.state.domain.hex(), DATABASE)
    )
    serving = ("--name", "host-a", "--host", "192.0.2.1", "--tls-name", "keys.example")
    database = ("--database", DATABASE, "--database-password-file", "password")
    assert run_cli(["init", "--operator-key", "ada", "--root", str(host.root), *serving, *database, *options]) == 0
    return host.root


def read_configurations(root: Path) -> dict[str, Any]:
    return {
        path.stem: tomllib.loads(path.read_text())
        for path in (root / "etc/keystead").glob("*.toml")
        if path.stem != "keystead"
    }


def edit_settings(root: Path, lines: str) -> None:
    """Add lines to a host's settings file: settings at its beginning, and tables at its end."""
    file = root / "etc/keystead/keystead.toml"
    file.write_text(f"{file.read_text()}{lines}\n" if lines.startswith("[") else f"{lines}\n{file.read_text()}")


def apply_settings(root: Path, lines: str = "", *options: str) -> int:
    if lines:
        edit_settings(root, lines)
    return run_cli(["host", "apply", "--root", str(root), *options])


def read_all(root: Path) -> dict[Path, bytes]:
    return {path.relative_to(root): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def list_public_files(directory: Path, text: str) -> list[Path]:
    """Return the files with this text that other users than their owner can read."""
    found = [directory / path for path, content in read_all(directory).items() if text.encode() in content]
    return [path for path in found if path.stat().st_mode & 0o044]
