"""The files that ``keystead module add`` writes on a production host. ``tests/hosts`` starts the module."""

from pathlib import Path

import pytest

from keystead.admin.common import systemd_units
from keystead.admin.provision.changes.add_module import take_module_down
from keystead.admin.provision.existing_host import read_configurations, read_settings
from keystead.cli.app import run_cli
from keystead.host.config import production
from keystead.host.service_names import read_module_list
from tests.unit.admin.provision.host_files import make_host, read_all


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("secret\n")
    Path("library.so").touch()
    Path("hsm.toml").write_text('library = "library.so"\ntoken = "keys"\npin_file = "password"\n')
    return make_host("host", "--kmip", "--events")


def add_module(root: Path, *options: str) -> None:
    run_cli(["module", "add", "--data", str(root / "var/lib/keystead"), *options])


@pytest.mark.parametrize(
    ("options", "slot"), [((), "file"), (("--root-slot", "memory"), "memory"), (("--device", "hsm.toml"), "pkcs11")]
)
def test_the_host_is_as_if_it_had_been_set_up_with_the_module(root, options, slot, capsys) -> None:
    add_module(root, *options)
    assert "module-3 is set up" in capsys.readouterr().err
    found = read_configurations(root)
    assert found["module-3"].root_slot == slot
    assert found == production.build_configurations(read_settings(root))
    assert (root / "var/lib/keystead/module-3/pin").read_text() == found["coordinator"].domain
    assert (root / "var/lib/keystead/run/module-3.sock").is_symlink()

    complete = read_all(root)
    add_module(root)
    assert read_all(root) == complete


def test_a_waiting_module_keeps_its_root_slot(root, capsys) -> None:
    add_module(root)
    before = read_all(root)
    add_module(root, "--root-slot", "memory")
    assert "module-3 already keeps its root secret in file" in capsys.readouterr().err
    assert read_all(root) == before


def test_a_module_that_the_domain_lists_is_not_added_again(root) -> None:
    (root / "var/lib/keystead/run/added-module").write_text("module-2 host-a-module-2")
    add_module(root)
    assert (root / "var/lib/keystead/run/added-module").read_text() == "module-3 host-a-module-3"


def test_a_module_that_is_taken_down_leaves_no_entry(root, monkeypatch) -> None:
    commands = []
    monkeypatch.setattr(systemd_units, "run_command", lambda *words: commands.append(words))
    add_module(root)
    for _ in range(2):  # as after an interruption
        take_module_down(root, "module-1")
    assert ("systemctl", "disable", "--now", "keystead-module@1") in commands
    assert not [file for file in root.glob("etc/keystead/[!k]*.toml") if "module-1" in file.read_text()]
    assert read_module_list(root / "var/lib/keystead") == ("module-2", "module-3")
