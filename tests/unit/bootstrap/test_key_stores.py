"""The configuration of custom key stores."""

import re
from pathlib import Path

import pytest

from keystead.bootstrap.runtime.service_config import parse_tcp_address
from keystead.bootstrap.runtime.trust_anchors import load_trusted_key
from keystead.errors import OperatorError
from keystead.host.config.schema import KeyStoreBackends
from keystead.host.config.toml_io import load
from tests.simulators.parties import make_person

GUIDE = Path(__file__).parents[3] / "docs" / "how-to" / "custom-key-stores.md"


def test_the_examples_of_the_guide_can_be_used(tmp_path: Path) -> None:
    """All examples together are one valid file."""
    examples = re.findall(r"^```toml\n(.*?)^```", GUIDE.read_text(), re.MULTILINE | re.DOTALL)
    file = tmp_path / "key-stores.toml"
    file.write_text("\n".join(examples))
    backing = load(file, KeyStoreBackends)
    assert [parse_tcp_address(one) for one in backing.proxies.values()] == [("10.0.0.7", 443)]
    assert [(one.token, one.user) for one in backing.clusters.values()] == [("payments", ""), ("hsm1", "kmsuser")]


def test_a_module_identifies_a_key_store_service_by_its_public_key(tmp_path: Path) -> None:
    """Any other file is refused."""
    key, file = make_person("key stores").key, tmp_path / "operator_key.pub"
    file.write_text(f"{key.openssh_public_key}\n")
    assert load_trusted_key(file, "key_stores") == key.public_key
    file.write_text("ssh-rsa AAAA\n")
    with pytest.raises(OperatorError, match="not the OpenSSH public key"):
        load_trusted_key(file, "key_stores")
