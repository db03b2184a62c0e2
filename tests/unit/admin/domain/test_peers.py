"""Which security modules the operators' commands ask."""

from pathlib import Path

from keystead.admin.domain.peers import LocalServicesClient
from keystead.host.config.other_hosts import PeerHost, PeerHostAddresses
from keystead.host.config.toml_io import dump

LOCAL_MODULE_ADDRESSES = ["unix:run/module-1.sock", "unix:run/module-2.sock"]


def test_the_modules_of_other_hosts_are_reached_through_the_link(tmp_path: Path) -> None:
    """A domain key is dropped, and a receipt is signed, by every member."""
    state, configuration = tmp_path / "var" / "lib" / "keystead", tmp_path / "etc" / "keystead"
    configuration.mkdir(parents=True)
    assert LocalServicesClient(state).list_module_addresses() == LOCAL_MODULE_ADDRESSES
    others = PeerHostAddresses("unix:/link/HOST/ROLE", [PeerHost("host-b", "host-b.example:7601", ["module-1"])])
    (configuration / "hosts.toml").write_text(dump(others))
    assert LocalServicesClient(state).list_module_addresses() == [*LOCAL_MODULE_ADDRESSES, "unix:/link/host-b/module-1"]
    assert LocalServicesClient(tmp_path / "keystead-data").list_module_addresses() == LOCAL_MODULE_ADDRESSES
