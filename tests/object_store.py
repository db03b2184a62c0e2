"""An external S3 object store, for tests that need buckets on another machine."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from keystead.host.object_store import find_seaweedfs_executable
from tests.acceptance.service_processes import find_free_port
from tests.cluster.control_plane import run_background_process

ACCESS_KEY, SECRET = "bucket", "secret"
PORT = 9000


@contextmanager
def running_object_store(directory: Path, address: str) -> Iterator[None]:
    """Run SeaweedFS in a new directory, on an address of a network that the test created. It responds seconds later."""
    directory.mkdir()
    admin = {"name": "a", "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [admin]}))
    master = ("-dir=.", f"-ip={address}", "-master.peers=none", "-master.telemetry=false", "-volume.max=100")
    s3 = ("-s3", f"-s3.port={PORT}", "-s3.config=s3.json", "-s3.localSocket=s3", "-filer.localSocket=filer")
    # It names sockets in /tmp after these ports, which other servers of this machine must not have.
    ports = {component: find_free_port() for component in ("filer", "master", "s3", "volume")}
    grpc_options = [f"-{component}.port.grpc={port}" for component, port in ports.items()]
    with ExitStack() as stack:
        for component, port in ports.items():
            stack.callback(Path(f"/tmp/seaweedfs-{component}-grpc-{port}.sock").unlink, missing_ok=True)  # noqa: S108
        stack.enter_context(
            run_background_process(
                directory / "log", find_seaweedfs_executable(), "server", *master, *s3, *grpc_options
            )
        )
        yield
