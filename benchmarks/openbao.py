"""OpenBao's Transit engine, for comparison: its server in development mode, which stores nothing, with an audit log."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import psutil

from benchmarks.client import make_unverified_tls_context
from benchmarks.ports import find_free_port, wait_for_port

KEY: Final = "payments"
_TOKEN: Final = "benchmark"  # noqa: S105, of a server that ends with the benchmark


@contextmanager
def run_server(*, tls: bool = False, cores: int = 0) -> Iterator[tuple[int, psutil.Process]]:
    """Run the server with one key for the duration of the block; yield its port and process.

    ``cores`` limits the number of cores that it uses; 0 means all.
    """
    port = find_free_port()
    program = Path(sys.executable).with_name("bao")
    with TemporaryDirectory(prefix="openbao-") as folder:
        configuration = Path(folder) / "audit.hcl"
        log = json.dumps(str(Path(folder) / "audit.log"))
        configuration.write_text(f'audit "file" "log" {{\n options {{\n file_path = {log}\n }}\n}}\n')
        address = f"-dev-listen-address=127.0.0.1:{port}"
        command = [str(program), "server", "-dev", f"-dev-root-token-id={_TOKEN}", "-dev-no-store-token", address]
        with_tls = ["-dev-tls", f"-dev-tls-cert-dir={folder}"] if tls else []
        with subprocess.Popen(
            [*command, *with_tls, f"-config={configuration}"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env=os.environ | ({"GOMAXPROCS": str(cores)} if cores else {}),
        ) as process:
            try:
                wait_for_port(port)
                for path, body in (("sys/mounts/transit", {"type": "transit"}), (f"transit/keys/{KEY}", {})):
                    post(port, path, body, tls=tls)
                yield port, psutil.Process(process.pid)
            finally:
                process.terminate()


def build_environment(port: int) -> dict[str, str]:
    """Return the variables with which the program ``bao`` reaches the server."""
    return {"BAO_ADDR": f"http://127.0.0.1:{port}", "BAO_TOKEN": _TOKEN}


def build_request(port: int, path: str, body: Mapping[str, Any], token: str = _TOKEN) -> bytes:
    """Return a complete HTTP request."""
    content = json.dumps(body).encode()
    lines = (
        f"POST /v1/{path} HTTP/1.1",
        f"Host: 127.0.0.1:{port}",
        f"X-Vault-Token: {token}",
        "Content-Type: application/json",
        f"Content-Length: {len(content)}",
    )
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + content


def post(port: int, path: str, body: Mapping[str, Any], *, tls: bool = False) -> bytes:
    """Send one request, and return the body of the response; raises RuntimeError if it fails."""
    connection = HTTPConnection("127.0.0.1", port, timeout=10)
    if tls:
        connection = HTTPSConnection("127.0.0.1", port, timeout=10, context=make_unverified_tls_context())
    connection.request("POST", f"/v1/{path}", json.dumps(body), {"X-Vault-Token": _TOKEN})
    response = connection.getresponse()
    if response.status >= 300:
        raise RuntimeError(f"{path}: {response.status} {response.read().decode()}")
    content = response.read()
    connection.close()
    return content
