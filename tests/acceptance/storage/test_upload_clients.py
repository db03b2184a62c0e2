"""The AWS SDKs for Go, Java and JavaScript upload in parts, copy a part, and read back what they stored."""

import json
import os
import subprocess
from collections.abc import Sequence
from hashlib import sha256

import pytest

from tests.acceptance.clients.programs import BIN, PROGRAMS
from tests.acceptance.service import Service
from tests.effort import choose_repetitions

pytestmark = [
    pytest.mark.soak,
    pytest.mark.slow,
    pytest.mark.xdist_group("storage"),
    pytest.mark.timeout(choose_repetitions(1_200, 1_800)),
]
GO = ("go", "-C", str(PROGRAMS / "go_uploads"), "run", ".")
JAVA = ("mvn", "-q", "-B", "-f", str(PROGRAMS / "java_uploads"), "compile", "exec:java")
JAVASCRIPT = (str(BIN / "node"), str(PROGRAMS / "javascript_uploads.js"))
SOURCE = "folder//a source+more"
"""Each client writes this name in its own way."""


@pytest.mark.parametrize("program", [GO, JAVA, JAVASCRIPT], ids=["Go", "Java", "JavaScript"])
def test_an_sdk_uploads_in_parts_and_copies_one(storage: Service, program: Sequence[str]) -> None:
    """They read answers more strictly than boto3."""
    client, bucket, body = (
        storage.create_s3_client(),
        f"uploads-{program[0].rpartition('/')[2]}",
        os.urandom(5 * 1024 * 1024),
    )
    client.create_bucket(Bucket=bucket)
    client.put_object(Bucket=bucket, Key=SOURCE, Body=body)
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    asked = {"UPLOAD_BUCKET": bucket, "UPLOAD_KEY": "folder//a copy", "UPLOAD_SOURCE": SOURCE, "UPLOAD_END": "the end"}
    ended = subprocess.run(
        program,
        capture_output=True,
        text=True,
        check=False,
        env={**inherited, **storage.environment, **asked, "AWS_EC2_METADATA_DISABLED": "true"},
    )
    assert ended.returncode == 0, ended.stderr
    printed = ended.stdout[
        ended.stdout.index("{") : ended.stdout.index("}") + 1
    ]  # Maven colours the terminal around it
    assert json.loads(printed) == {"sha256": sha256(body + b"the end").hexdigest()}
