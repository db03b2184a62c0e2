"""The real things that the model is compared with: a storage service in front of an object store."""

import json
import subprocess
import tomllib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

import psutil

from tests.acceptance.s3_model.client import BucketClient
from tests.acceptance.service import Service

NO_RETRIES = {"total_max_attempts": 1}


@dataclass(frozen=True)
class Target:
    store: str
    client: BucketClient
    default_key: str
    kms_keys: tuple[str, ...]
    apply_lifecycle_rules: Callable[[], None]
    """Has the store apply the rules of the current history now, and returns when it is done."""


def create_target(service: Service, s3: Any, store: str, apply_lifecycle_rules: Callable[[], None]) -> Target:
    """Return a target for an S3 client that does not retry. ``service`` has the KMS keys."""
    bucket = f"first-{uuid4().hex}"
    s3.create_bucket(Bucket=bucket)
    default_key = s3.put_object(Bucket=bucket, Key="first", Body=b"")["SSEKMSKeyId"]
    kms_keys = tuple(service.client().create_key()["KeyMetadata"]["Arn"] for _ in range(2))
    return Target(store, BucketClient(s3), default_key, kms_keys, apply_lifecycle_rules)


def find_embedded_store(service: Service) -> psutil.Process:
    children = psutil.Process(service.process.pid).children(recursive=True)
    return next(process for process in children if process.name() == "weed")


def run_embedded_maintenance(service: Service) -> None:
    """Run the commands that the embedded SeaweedFS runs once an hour, which apply the lifecycle rules."""
    folder = service.data / "object-store"
    commands = tomllib.loads((folder / "master.toml").read_text())["master"]["maintenance"]["scripts"]
    _, _, filer, filer_grpc, master, master_grpc, *_ = json.loads((folder / "ports.json").read_text())
    servers = (f"-master=127.0.0.1:{master}.{master_grpc}", f"-filer=127.0.0.1:{filer}.{filer_grpc}")
    subprocess.run(
        [find_embedded_store(service).exe(), f"-config_dir={folder.name}", "shell", *servers],
        input=commands.encode(),
        cwd=service.data,
        env={"HOME": str(folder)},
        capture_output=True,
        timeout=120,
        check=True,
    )
