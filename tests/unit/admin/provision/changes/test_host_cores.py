"""``keystead host cores`` changes one line of two configuration files."""

import json
from pathlib import Path

import pytest

from keystead.admin.provision.changes.host_cores import set_cpu_core_count
from keystead.errors import NotFoundError, OperatorError
from keystead.host.config.schema import AuthenticationConfiguration, CryptographyConfiguration
from keystead.host.config.toml_io import load

SAMPLES = Path(__file__).parents[5] / "deploy" / "systemd" / "configuration"


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return the root of a host with the configuration that the documentation shows."""
    folder = tmp_path / "etc" / "keystead"
    folder.mkdir(parents=True)
    for role in ("authentication", "cryptography"):
        (folder / f"{role}.toml").write_text((SAMPLES / f"{role}.toml").read_text())
    return tmp_path


def test_only_the_cores_line_changes(root: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Comments and other fields stay. The same number again changes nothing."""
    folder = root / "etc" / "keystead"
    before = {path: path.read_text().splitlines() for path in folder.iterdir()}
    for changed in (2, 0):
        set_cpu_core_count(root, 13, as_json=True)
        told = json.loads(capfd.readouterr().out)
        assert (told["front_ends"], told["authentication_services"], len(told["changed"])) == (6, 3, changed)
    for path, lines in before.items():
        now = path.read_text().splitlines()
        assert [(old, new) for old, new in zip(lines, now, strict=True) if old != new] == [("cores = 0", "cores = 13")]
    assert load(folder / "cryptography.toml", CryptographyConfiguration).cores == 13
    assert load(folder / "authentication.toml", AuthenticationConfiguration).cores == 13


def test_the_number_replaces_an_edit_and_says_so(root: Path, capfd: pytest.CaptureFixture[str]) -> None:
    file = root / "etc/keystead/authentication.toml"
    file.write_text(file.read_text().replace("cores = 0\n", ""))
    set_cpu_core_count(root, 0, as_json=False)
    assert load(file, AuthenticationConfiguration).cores == 0
    assert "cores in authentication.toml" in capfd.readouterr().err


def test_nothing_changes_if_one_file_is_damaged_or_none_is_there(root: Path, tmp_path: Path) -> None:
    """The error names it."""
    damaged = root / "etc" / "keystead" / "cryptography.toml"
    damaged.write_text("port = \n")
    other = damaged.with_name("authentication.toml")
    before = other.read_text()
    with pytest.raises(OperatorError, match=r"cryptography\.toml is not TOML"):
        set_cpu_core_count(root, 4, as_json=True)
    assert other.read_text() == before
    with pytest.raises(NotFoundError, match="there is no configuration"):
        set_cpu_core_count(tmp_path / "elsewhere", 4, as_json=True)
