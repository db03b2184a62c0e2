"""moto, another KMS server, for comparison; it stores keys in plaintext and verifies no signatures."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil

from benchmarks.client import send_requests
from benchmarks.ports import find_free_port, wait_for_port
from benchmarks.signed import Signer


@contextmanager
def run_server() -> Iterator[tuple[Signer, psutil.Process, str]]:
    """Run moto for the duration of the block; yield a signer, its process, and a key id."""
    port = find_free_port()
    program = Path(sys.executable).with_name("moto_server")
    with subprocess.Popen(
        [str(program), "-p", str(port)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as process:
        try:
            wait_for_port(port)
            signer = Signer(
                endpoint=f"http://127.0.0.1:{port}",
                region="us-east-1",
                access_key_id="AKIAIOSFODNN7EXAMPLE",
                secret_access_key="any",  # noqa: S106, it is not checked
            )
            (created,) = send_requests(port, signer.sign_requests("CreateKey", [{}]))
            yield signer, psutil.Process(process.pid), created["KeyMetadata"]["KeyId"]
        finally:
            process.terminate()
