"""A host that was set up by hand, as version 0.1.0's documentation said, gets what commands need."""

import re
from pathlib import Path

import pytest

from keystead.admin.provision.upgrade.manual_install import complete_manual_install
from keystead.errors import OperatorError
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.endpoint import read_endpoint_file
from keystead.host.system import HostDisk
from keystead.identifiers import AccountId
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore

CONFIGURATION = Path(__file__).parents[5] / "deploy" / "systemd" / "configuration"
EXPECTED_INSTALLATION = Installation(account_id="111122223333", region="eu-central-1", domain="ab" * 32)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return the root of such a host."""
    state, configuration = tmp_path / "var" / "lib" / "keystead", tmp_path / "etc" / "keystead"
    configuration.mkdir(parents=True)
    for role in ("module-1", "module-2", "coordinator", "authentication", "cryptography"):
        (state / role).mkdir(parents=True)
        (state / role / "operator_key").write_text("")
        text = (CONFIGURATION / f"{role}.toml").read_text().replace("DOMAIN", EXPECTED_INSTALLATION.domain)
        (configuration / f"{role}.toml").write_text(text.replace("REGION", EXPECTED_INSTALLATION.region))
    register = CredentialStore(HostDisk(state / "authentication"), SystemRandomness())
    register.create_root_user(AccountId(EXPECTED_INSTALLATION.account_id))
    return tmp_path


@pytest.mark.parametrize("has_record", [True, False])
def test_the_installation_record_is_derived_from_the_configuration(root: Path, *, has_record: bool) -> None:
    """Also where somebody copied the record of the first start there. No other file changes."""
    state = root / "var" / "lib" / "keystead"
    before = {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}
    if has_record:
        DataDirectory(state).complete_initialization(EXPECTED_INSTALLATION)
    assert complete_manual_install(root) == DataDirectory(state).read_installation() == EXPECTED_INSTALLATION
    assert read_endpoint_file(state).url == "http://127.0.0.1:7600"
    assert (state / "run" / "module-2.sock").readlink() == Path("/run/keystead/module-2/socket")
    assert {path: path.read_bytes() for path in before} == before
    assert complete_manual_install(root) == EXPECTED_INSTALLATION


def test_an_unreadable_identity_store_is_reported(root: Path) -> None:
    """The account is in it."""
    (root / "var" / "lib" / "keystead" / "authentication" / "credentials.key").write_bytes(bytes(32))
    with pytest.raises(OperatorError, match=re.escape("cannot read the identity store")):
        complete_manual_install(root)


def test_a_host_without_these_services_is_left_unchanged(root: Path) -> None:
    """There is nothing to complete."""
    (root / "etc" / "keystead" / "cryptography.toml").unlink()
    assert complete_manual_install(root) is None
