"""Runs ``keystead objects check-store``, and finds the buckets that it left behind."""

import subprocess
from pathlib import Path

from keystead.admin.objects.store_check.command import BUCKET_PREFIX
from tests.acceptance.object_cleanup import Backend
from tests.acceptance.service import run_keystead_command


def check_store(url: str, credentials: Path, *options: str) -> subprocess.CompletedProcess[str]:
    """Run the command."""
    return run_keystead_command(
        "objects", "check-store", "--object-store", url, "--credentials", str(credentials), *options
    )


def list_temporary_buckets(backend: Backend) -> list[str]:
    """Return the buckets that checks have left."""
    return [bucket["Name"] for bucket in backend.client.list_buckets()["Buckets"] if BUCKET_PREFIX in bucket["Name"]]
