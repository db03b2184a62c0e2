"""The checks that stop a conversion before it needs systemd. ``tests/hosts`` has the rest."""

from pathlib import Path

import pytest

from keystead.admin.provision.database import grow
from keystead.admin.provision.database.switch import DatabaseSwitch
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.errors import ForbiddenError
from keystead.host import builtin_database, service_names
from keystead.host.config import production, toml_io
from keystead.host.data_directory import GROWTH_DIRECTORY, Installation
from keystead.host.system import HostDisk


def test_a_host_that_lost_its_sqlite_file_is_not_converted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An earlier attempt, which would be discarded, may have the only copy of the keys."""
    options = HostOptions(
        layout=production.DeploymentLayout.SYSTEMD,
        root=tmp_path,
        region=None,
        account_id=None,
        modules=0,
        database=builtin_database.DATABASE_URL,
        database_password=None,
        name="host-a",
        address="127.0.0.1:7601",
    )
    state = options.state_directory
    state.mkdir(parents=True)
    (state / "installation.toml").write_text(toml_io.dump(Installation("0", "r", "00")))
    service_names.write_module_list(state, ("module-1",))
    settings = production.ProductionSettings(domain="00", region="r", modules={"module-1": False})
    coordinator = production.build_configurations(settings)["coordinator"]
    HostDisk(tmp_path / "etc/keystead").write("coordinator.toml", toml_io.dump(coordinator).encode())
    monkeypatch.setattr(grow, "_ROOT", tmp_path)
    monkeypatch.setattr(grow, "_STATE", state)
    monkeypatch.setattr(grow, "_WORK_DIRECTORY", state / GROWTH_DIRECTORY)
    with pytest.raises(ForbiddenError, match="is missing"):
        grow._convert(options, DatabaseSwitch(tmp_path))  # noqa: SLF001 - the command needs installed units
