"""A host without a link service."""

from pathlib import Path

import pytest

from keystead.admin.provision.admission.host_keys import read_host_keys
from keystead.errors import NotFoundError
from tests.unit.admin.provision.host_files import make_host


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("of the database\n")
    root = make_host("host")
    (root / "etc/keystead/link.toml").unlink()
    return root


def test_a_restored_host_knows_its_name_so_that_it_can_remove_the_others(root: Path) -> None:
    assert read_host_keys(root).name == "host-a"


def test_a_single_host_is_told_to_grow(root: Path) -> None:
    (root / "var/lib/keystead/link/operator_key").unlink()
    with pytest.raises(NotFoundError, match="keystead host grow"):
        read_host_keys(root)
