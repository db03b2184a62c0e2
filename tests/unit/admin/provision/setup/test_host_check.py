"""What ``init`` and ``join`` say about a host. ``tests/hosts/test_debian_kernel.py`` asks a real kernel."""

import platform
import sqlite3
from pathlib import Path

import pytest

from keystead.admin.common import systemd_units
from keystead.admin.provision.setup.host_check import require_suitable_host
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.errors import OperatorError
from keystead.host import builtin_database
from keystead.host.config import production
from keystead.primitives import secret
from keystead.services.database import etcd, patroni
from tests.unit.admin.provision.setup.hosts import run

UNKNOWN_SYSTEM_CALL = 100_000
ROOT = Path("/")


@pytest.fixture(autouse=True)
def new_host_without_secret_memory(monkeypatch, tmp_path):
    monkeypatch.setattr(secret, "_SYS_MEMFD_SECRET", UNKNOWN_SYSTEM_CALL)
    monkeypatch.setattr(production, "CONFIGURATION_DIRECTORY", tmp_path)
    monkeypatch.setattr(systemd_units, "_SANDBOX_HIDDEN_DIRECTORIES", ())


def test_one_error_has_the_cure_for_everything_that_is_missing(monkeypatch, tmp_path):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 26, 0))
    monkeypatch.setattr(platform, "machine", lambda: "riscv64")
    monkeypatch.setattr(etcd, "ETCD_EXECUTABLE", str(tmp_path / "missing"))
    monkeypatch.setattr(patroni, "PATRONI_EXECUTABLE", str(tmp_path / "missing"))
    monkeypatch.setattr(systemd_units, "_SYSTEMD_RUNTIME_DIRECTORY", tmp_path / "missing")
    with pytest.raises(OperatorError) as refusal:
        require_suitable_host(HostOptions(root=ROOT, start=True, database=builtin_database.DATABASE_URL))
    for cure in ("etcd-server", "install patroni", "newer SQLite", "with systemd", "secretmem.enable=1", "glibc"):
        assert cure in refusal.value.next_step


@pytest.mark.parametrize("layout", [production.DeploymentLayout.SYSTEMD, production.DeploymentLayout.CONTAINERS])
def test_the_kernel_matters_only_for_new_strict_modules_on_this_machine(layout, tmp_path):
    with pytest.raises(OperatorError, match=r"secretmem\.enable=1.*--no-strict"):
        require_suitable_host(HostOptions(root=ROOT, layout=layout))
    require_suitable_host(HostOptions(root=ROOT, layout=layout, strict=False))
    require_suitable_host(HostOptions(root=tmp_path, layout=layout))
    (tmp_path / "module-1.toml").touch()
    require_suitable_host(HostOptions(root=ROOT, layout=layout))


def test_a_boot_option_that_can_still_be_set_gets_a_warning(monkeypatch, capsys):
    monkeypatch.setattr(platform, "release", lambda: "6.1.0-28-amd64")
    require_suitable_host(HostOptions(root=ROOT, layout=production.DeploymentLayout.CONTAINERS), starts_later=True)
    assert "boot with secretmem.enable=1 first" in capsys.readouterr().err
    with pytest.raises(OperatorError, match="secretmem"):
        require_suitable_host(HostOptions(root=ROOT))


@pytest.mark.parametrize("release", ["5.10.0-33-amd64", "6.12.1"])
def test_a_kernel_that_no_boot_option_cures_is_refused(monkeypatch, release):
    monkeypatch.setattr(platform, "release", lambda: release)
    with pytest.raises(OperatorError, match="memfd_secret"):
        require_suitable_host(HostOptions(root=ROOT), starts_later=True)


def test_an_unsuitable_host_is_not_changed(monkeypatch, tmp_path, capsys):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 26, 0))
    assert run(f"init --operator-key {tmp_path}/key --root {tmp_path}")
    assert "needs SQLite 3.34" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())
