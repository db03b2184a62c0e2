"""A bucket in a real object store, as the target of backups."""

from pathlib import Path

import pytest

from keystead.host.data_directory import OBJECT_STORE_KEY_FILE
from tests.acceptance.backup.shipped_changes import PAGE
from tests.hosts import pages
from tests.integration.embedded_store import ObjectStore


@pytest.fixture
def bucket(tmp_path: Path):
    """Yield a SeaweedFS with the page's bucket, and write the page's file with its settings."""
    (tmp_path / "store").mkdir()
    store = ObjectStore(tmp_path / "store")
    try:
        store.client.create_bucket(Bucket="backups")
        identifier, secret = (store.folder / OBJECT_STORE_KEY_FILE).read_text().split()
        values = {"ACCESS-KEY-ID": identifier, "SECRET-ACCESS-KEY": secret}
        values["https://s3.example"] = f"http://127.0.0.1:{store.port}"
        (tmp_path / "s3.toml").write_text(
            pages.substitute(pages.read_listings(PAGE, "To an S3 bucket", "toml")[0], values)
        )
        yield store
    finally:
        store.kill()
