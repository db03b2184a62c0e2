"""docs/how-to/tls.md on this machine's Python. tests/containers follows the page with the image."""

import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests import post_quantum
from tests.acceptance.service import REPOSITORY, running_keystead
from tests.certificates import create_localhost_certificate
from tests.hosts import pages

pytestmark = pytest.mark.slow


def test_the_key_exchange_is_post_quantum_exactly_if_openssl_is_recent(tmp_path: Path) -> None:
    printed = subprocess.check_output(["bash", "-c", post_quantum.VERSION_CHECK], cwd=REPOSITORY, text=True)
    is_recent = [int(number) for number in printed.split()[1].split(".")[:2]] >= [3, 5]
    certificate, key = create_localhost_certificate(tmp_path)
    with running_keystead(tmp_path / "data", "--tls-cert", str(certificate), "--tls-key", str(key)) as service:
        values = {"7600": str(urlsplit(service.endpoint).port), "trust.pem": str(certificate)}
        status, output = subprocess.getstatusoutput(pages.substitute(post_quantum.POST_QUANTUM_CHECK_COMMAND, values))  # noqa: S605
        classical_status, _ = subprocess.getstatusoutput(pages.substitute(post_quantum.CLASSICAL_CHECK_COMMAND, values))  # noqa: S605
    assert (status == 0) == is_recent, output
    assert (post_quantum.NEGOTIATED if is_recent else "unexpected eof while reading") in output
    assert classical_status == 0
