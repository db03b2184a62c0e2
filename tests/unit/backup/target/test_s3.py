"""Buckets that differ from Amazon S3."""

import ssl
from dataclasses import replace

import pytest

from keystead.admin.backup.common.bucket_advice import probe_bucket, suggest_removing_delete_markers
from keystead.backup.state.state_files import S3Settings
from keystead.backup.target.locations import open_target
from keystead.errors import PeerUnavailable
from tests.certificates import create_localhost_certificate
from tests.simulators.bucket import running_bucket

URL = "s3://bucket/backups"


@pytest.fixture
def bucket():
    with running_bucket() as server:
        server.settings = S3Settings("id", "secret", "us-east-1", f"http://127.0.0.1:{server.server_port}")
        yield server


@pytest.mark.parametrize(("conditions", "warnings"), [("enforced", 0), ("ignored", 1), ("rejected", 1)])
def test_no_store_replaces_a_file_and_the_probe_names_those_that_could(bucket, conditions, warnings):
    bucket.conditions = conditions
    target = open_target(URL, bucket.settings, "stream")
    target.create("file", b"first")
    with pytest.raises(PeerUnavailable, match="already exists"):
        target.create("file", b"second")
    assert "".join(probe_bucket(URL, bucket.settings, "stream")).count("If-None-Match") == warnings
    assert bucket.objects == {"backups/stream/file": b"first"}


def test_a_probe_that_fails_only_warns(bucket):
    bucket.is_closed = True
    (warning,) = probe_bucket(URL, bucket.settings, "stream")
    assert "cannot test" in warning


def test_versioning_is_noticed_without_the_permission_to_ask_about_it(bucket):
    assert list(probe_bucket(URL, bucket.settings, "stream")) == []
    bucket.version_id = "1"
    (warning,) = probe_bucket(URL, bucket.settings, "stream")
    assert "shredded keys" in warning
    assert "delete markers may hide" in suggest_removing_delete_markers(URL, bucket.settings)


def test_a_target_that_is_opened_again_reuses_its_connection(bucket):
    for stream in ("one", "one", "two"):
        open_target(URL, replace(bucket.settings), stream).exists("file")
    assert len(bucket.client_ports) == 1


def test_the_authorities_of_the_system_apply_and_not_those_for_keystead_itself(tmp_path, monkeypatch):
    certificate, key = create_localhost_certificate(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    with running_bucket(tls) as server:
        settings = S3Settings("id", "secret", "us-east-1", f"https://localhost:{server.server_port}")
        monkeypatch.setenv("AWS_CA_BUNDLE", str(certificate))
        with pytest.raises(PeerUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
            open_target(URL, settings, "", max_s3_attempts=1).exists("file")
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        assert not open_target(URL, replace(settings, access_key_id="other"), "").exists("file")


def test_a_listing_decides_whether_a_denied_object_is_missing(bucket):
    bucket.denies_missing_objects = True
    target = open_target(URL, bucket.settings, "stream")
    target.create("file.new", b"another file")
    assert (target.exists("file"), target.read("file", 10)) == (False, None)


def test_an_object_that_is_listed_but_denied_is_not_missing(bucket, monkeypatch):
    target = open_target(URL, bucket.settings, "stream")
    monkeypatch.setattr(target.bucket, "list_pages", lambda *_, **__: [{"Contents": [{"Key": "backups/stream/file"}]}])
    bucket.is_closed = True
    with pytest.raises(PeerUnavailable, match="403"):
        target.exists("file")
    with pytest.raises(PeerUnavailable, match="AccessDenied"):
        target.read("file", 10)
