"""The mounts of the first container of a pod, as directories."""

from pathlib import Path

from keystead.host.config import pods
from keystead.host.config.production import ProductionSettings
from keystead.host.config.toml_io import dump
from keystead.host.data_directory import Installation

DOMAIN = "ab" * 32


def build_initial_files(**options: object) -> dict[str, bytes]:
    """Return the ConfigMap that ``keystead init`` writes with these settings."""
    settings = ProductionSettings(
        domain=DOMAIN,
        region="us-east-1",
        modules=dict.fromkeys(("module-1", "module-2"), False),
        database="postgresql://keystead@db/keystead",
        has_database_credentials=True,
        **options,
    )
    files = pods.build_configurations(settings) | {"installation": Installation("111122223333", "us-east-1", DOMAIN)}
    return {f"{name}.toml": dump(content).encode() for name, content in files.items()}


def create_mounts(root: Path, service: str, files: dict[str, bytes]) -> None:
    """Create empty volumes, what every pod mounts, and further ``files`` below ``seed``."""
    for name in ("etc/keystead", "run/keystead", "volumes/state/lost+found", "volumes/domain"):
        (root / name).mkdir(parents=True, exist_ok=True)
    usual = {f"configuration/{name}": content for name, content in build_initial_files().items()}
    usual |= {"domain/genesis": b"", f"links/keystead-{service}.operator_key": b"link key"}
    for name, content in (usual | files).items():
        (root / "seed" / name).parent.mkdir(parents=True, exist_ok=True)
        (root / "seed" / name).write_bytes(content)
