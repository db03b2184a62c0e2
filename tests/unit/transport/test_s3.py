"""The S3 client of backup targets and audit archives."""

from keystead.transport.s3 import Bucket


def test_a_client_with_its_own_settings_ignores_the_shell_s_profile(monkeypatch):
    monkeypatch.setenv("AWS_PROFILE", "of-the-lost-host")
    bucket = Bucket("backups", 1, 1, region_name="eu-west-1", aws_access_key_id="id", aws_secret_access_key="secret")
    assert bucket.client.meta.region_name == "eu-west-1"
