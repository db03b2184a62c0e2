"""The certificates that go into a profile."""

import subprocess

from keystead.client.access.profiles import read_certificates


def test_an_authority_with_the_serial_number_zero_is_read_without_a_warning(tmp_path, recwarn):
    options = "-x509 -newkey ed25519 -nodes -subj /CN=old -set_serial 0 -keyout key.pem -out bundle.pem"
    subprocess.run(["openssl", "req", *options.split()], cwd=tmp_path, capture_output=True, check=True)
    assert read_certificates(str(tmp_path / "bundle.pem")) == (tmp_path / "bundle.pem").read_bytes()
    assert not recwarn
