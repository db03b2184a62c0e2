"""Machines for tests that follow the operators' pages. They need root."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.hosts import images
from tests.hosts.machines import Disk
from tests.hosts.site import Site


@pytest.fixture(scope="session")
def image() -> Iterator[Disk]:
    """Return a disk image with this version of the program installed."""
    with TemporaryDirectory(prefix="keystead-image-") as folder:
        yield images.build_current_image(Path(folder) / "disk")


@pytest.fixture(scope="session")
def release_image(image: Disk, tmp_path_factory: pytest.TempPathFactory) -> Disk:
    """Return a disk image with the last release. Its scope lets it download before ``site`` isolates the test."""
    return images.build_release_image(tmp_path_factory.mktemp("release") / "disk", image)


@pytest.fixture
def site(image: Disk) -> Iterator[Site]:
    """Return a network without machines."""
    with TemporaryDirectory(prefix="keystead-site-") as folder, ExitStack() as stack:
        yield Site(Path(folder), image, stack)
