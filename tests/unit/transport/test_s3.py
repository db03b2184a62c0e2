"""The S3 client of backup targets and audit archives."""

from unittest.mock import Mock

import pytest
from botocore.response import StreamingBody
from urllib3.exceptions import ReadTimeoutError, SSLError

from keystead.errors import PeerUnavailable
from keystead.transport.s3 import Bucket, convert_errors


def test_a_client_with_its_own_settings_ignores_the_shell_s_profile(monkeypatch):
    monkeypatch.setenv("AWS_PROFILE", "of-the-lost-host")
    bucket = Bucket("backups", 1, 1, region_name="eu-west-1", aws_access_key_id="id", aws_secret_access_key="secret")
    assert bucket.client.meta.region_name == "eu-west-1"


def test_a_damaged_tls_record_in_a_download_counts_as_an_unavailable_store():
    body = StreamingBody(Mock(read=Mock(side_effect=SSLError("bad record mac"))), 10)
    with pytest.raises(PeerUnavailable, match="bad record mac"), convert_errors():
        body.read()


def test_a_timeout_in_a_download_names_no_unknown_url():
    body = StreamingBody(Mock(read=Mock(side_effect=ReadTimeoutError(None, None, "timed out"))), 10)
    with pytest.raises(PeerUnavailable, match=r"^Read timeout$"), convert_errors():
        body.read()
