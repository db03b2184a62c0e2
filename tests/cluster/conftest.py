"""Images, and an empty cluster that can run them."""

from collections.abc import Iterator

import pytest

from tests.acceptance.service import REPOSITORY
from tests.cluster.cluster import Cluster, run_cluster
from tests.cluster.images import LAST_RELEASE, PROGRAM_0_2, Image, build_keystead_image
from tests.release_files import unpack_program


@pytest.fixture(scope="session")
def images(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Image]:
    """Return the images by their names in the how-to guide."""
    folder = tmp_path_factory.mktemp("images")
    unpack_program(PROGRAM_0_2, folder)
    unpack_program(LAST_RELEASE / "program.tar.xz", folder / "last")
    last = build_keystead_image(folder / "last" / "keystead")
    present = build_keystead_image(REPOSITORY / "src" / "keystead")
    return {
        "REGISTRY/keystead:0.2": build_keystead_image(folder / "keystead"),
        "REGISTRY/keystead:LAST": last,
        "REGISTRY/keystead:TAG": present,
        "REGISTRY/keystead:NEW": present,
    }


@pytest.fixture
def cluster(tmp_path, images) -> Iterator[Cluster]:
    with run_cluster(tmp_path / "cluster", images) as started:
        yield started
