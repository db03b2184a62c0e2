"""Running installations, shared by the tests that do not damage them."""

from collections.abc import Iterator

import pytest

from tests.acceptance.service import Service, running_keystead
from tests.acceptance.service_processes import find_free_port


@pytest.fixture(scope="session")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    """Return a service that many tests share."""
    with running_keystead(
        tmp_path_factory.mktemp("keystead") / "data", "--metrics-port", str(find_free_port())
    ) as started:
        yield started


@pytest.fixture(scope="session")
def storage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    """Return a service with the storage service, which many tests share."""
    with running_keystead(tmp_path_factory.mktemp("storage") / "data", "--storage", "--storage-port", "0") as started:
        yield started
