"""The Python programs that the chart's pods run."""

import errno
import io
import json
import os
import re
import ssl
import sys
import tarfile

import pytest

from tests.acceptance.service import REPOSITORY
from tests.private_authority import issue, serve_https

READY_POD = json.dumps({"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}).encode()


@pytest.fixture
def delete_first_files(tmp_path, monkeypatch):
    """Return a function that runs the job against an API server, and returns the requests that arrived."""

    def run(issuer, trusted):
        for name, text in {"ca.crt": trusted.pem, "token": "token", "namespace": "kms"}.items():
            (tmp_path / name).write_text(text)
        source = (REPOSITORY / "deploy/helm/keystead/files/delete_first_files.py").read_text()
        with serve_https(issuer, tmp_path, READY_POD) as (port, requests):
            monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "localhost")
            monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(port))
            monkeypatch.setattr(sys, "argv", ["-c", "pod", "first-files"])
            exec(source.replace("/var/run/secrets/kubernetes.io/serviceaccount", str(tmp_path)), {})  # noqa: S102
        return requests

    return run


@pytest.mark.parametrize("is_intermediate", [False, True])
def test_the_first_files_are_deleted_in_a_cluster_with_an_ordinary_authority(delete_first_files, is_intermediate):
    authority = issue("kubernetes", issue("company") if is_intermediate else None)
    assert delete_first_files(authority, authority)[-1] == "DELETE /api/v1/namespaces/kms/secrets/first-files"


def test_the_job_gives_its_token_to_no_other_server(delete_first_files):
    with pytest.raises(ssl.SSLCertVerificationError):
        delete_first_files(issue("other"), issue("kubernetes"))


@pytest.fixture
def copy_backups(tmp_path, monkeypatch):
    """Return a function that runs the part of ``copy-backups`` that reads the volume, and returns the names it sent."""
    for name in ("keystead-1.age", "0a/segment", "lost+found/file", "a-note"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path)
    (source,) = re.findall(r"python -c '(.*?)'", (REPOSITORY / "deploy/helm/copy-backups").read_text(), re.DOTALL)

    def run():
        output = io.TextIOWrapper(io.BytesIO())
        monkeypatch.setattr(sys, "stdout", output)
        exec(source, {})  # noqa: S102
        with tarfile.open(fileobj=io.BytesIO(output.buffer.getvalue())) as archive:
            return archive.getnames()

    return run


def test_only_backups_are_copied(copy_backups):
    assert copy_backups() == ["keystead-1.age", "0a/segment"]


def test_a_series_that_cannot_be_listed_fails_the_copy(copy_backups, monkeypatch):
    def fail_for_series(list_directory):
        def attempt(path="."):
            if str(path).rstrip("/").endswith("0a"):
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return list_directory(path)

        return attempt

    for name in ("listdir", "scandir"):
        monkeypatch.setattr(os, name, fail_for_series(getattr(os, name)))
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        copy_backups()
