"""A restore announces a new certificate only if the host presents one."""

import pytest

from tests.certificates import create_localhost_certificate
from tests.unit.admin.provision.setup.hosts import read_presented_chains, restore_host, run, set_up_host

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("options", ["", "--tls-name other.example"])
def test_the_notice_matches_the_certificates(tmp_path, capsys, options):
    old, new = set_up_host(tmp_path / "a", "--identity --tls-name keys.example"), tmp_path / "b"
    if not options:
        (old / "both.pem").write_bytes(b"".join(path.read_bytes() for path in create_localhost_certificate(old)))
        assert run(f"host endpoint --replace-authority --tls-cert /both.pem --tls-key /both.pem --root {old}") == 0
        (old / "var/lib/keystead/cryptography/tls.key").unlink(missing_ok=True)  # as if it never had another
    restore_host(old, new)
    capsys.readouterr()
    assert run(f"init {options} --root {new}") == 0
    assert (read_presented_chains(new) != read_presented_chains(old)) == bool(options)
    assert ("has a new certificate" in capsys.readouterr().err) == bool(options)
