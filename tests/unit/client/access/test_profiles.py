"""The certificates that go into a profile, and the advice on using it."""

import re
import subprocess

import pytest

from keystead.client.access.profiles import build_json_of_files, explain_profile, read_certificates
from keystead.client.profile_file import Profile


def test_an_authority_with_the_serial_number_zero_is_read_without_a_warning(tmp_path, recwarn):
    options = "-x509 -newkey ed25519 -nodes -subj /CN=old -set_serial 0 -keyout key.pem -out bundle.pem"
    subprocess.run(["openssl", "req", *options.split()], cwd=tmp_path, capture_output=True, check=True)
    assert read_certificates(str(tmp_path / "bundle.pem")) == (tmp_path / "bundle.pem").read_bytes()
    assert not recwarn


@pytest.mark.parametrize(
    ("endpoint", "place"), [("https://keys.example", "For a person: "), ("http://[::1]:80", "only on Keystead's host")]
)
def test_two_lines_say_how_and_where_a_profile_works(endpoint, place, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    profile = Profile(name="app", region="us-east-1", endpoint=endpoint, services={}, certificates=b"")
    (remark,) = explain_profile(tmp_path / "app.profile", profile)
    assert place in remark.text
    assert len(remark.details) == 1


@pytest.mark.parametrize("certificates", [b"", b"PEM"])
def test_every_file_that_an_application_needs_is_named(certificates, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    profile = Profile(name="app", region="us-east-1", endpoint="https://a", services={}, certificates=certificates)
    path = tmp_path / "app.profile"
    needed = [str(path), f"{path}.ca.pem"] if certificates else [str(path)]
    (remark,) = explain_profile(path, profile)
    assert set(re.findall(rf"{tmp_path}\S+", remark.details[0])) == set(needed)
    assert build_json_of_files(path, profile)["files"] == needed
