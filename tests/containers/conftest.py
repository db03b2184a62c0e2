"""An engine that can run the Compose files."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.acceptance.network import Namespace
from tests.acceptance.service import REPOSITORY
from tests.containers.engine import Engine
from tests.containers.operating import CD_COMMAND, PAGE, fit_memory_limit
from tests.hosts import images, pages
from tests.secret_search import Traces, read_tree


@pytest.fixture(scope="session")
def stopped_engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    """Return an engine that has built the image before and remembers each step."""
    folder = tmp_path_factory.mktemp("docker")
    images.copy_checkout(folder / "checkout")
    shutil.copy(REPOSITORY / ".dockerignore", folder / "checkout")
    fit_memory_limit(folder / "checkout")
    made = Engine(folder)
    with made.running("--bridge=none", "--iptables=false", "--ip-forward=false"):
        made.make_base_images()
        (building,) = pages.read_commands(PAGE, "The image")
        made.type("cd checkout", pages.substitute(building, {"podman build": "docker build --network host"}))
        (folder / "network.yaml").write_text("services: {init: {build: {network: host}}}")
        made.type(CD_COMMAND, f"docker compose --file compose.yaml --file {folder}/network.yaml build")
        sizes = made.type(
            "docker image inspect --format '{{.Size}}' keystead", "docker save keystead | gzip | wc --bytes"
        )
        print("bytes of the image, and compressed:", *sizes.split())  # noqa: T201 - for the page, shown with -s
        made.type("docker tag keystead earlier && docker rmi keystead", "touch built")
    yield made
    shutil.rmtree(folder / "data")


@pytest.fixture
def engine(stopped_engine: Engine) -> Iterator[Engine]:
    """Run the engine in a network that leads nowhere. Then remove the installation, and search for its secrets."""
    with Namespace().enter(), stopped_engine.running():
        stopped_engine.transcript.clear()
        traces = stopped_engine.traces = Traces()
        yield stopped_engine
        stopped_engine.attempt("docker ps --all --quiet | xargs --no-run-if-empty -n 1 docker logs")
        traces.learn_secrets(Path(stopped_engine.type("realpath data/volumes")))
        traces.homes = [read_tree(Path(stopped_engine.type(CD_COMMAND, "pwd")))]
        stopped_engine.type(
            CD_COMMAND,
            "docker compose --file compose.yaml --file compose.kmip.yaml --profile '*' down --volumes --timeout 0",
            "docker rmi --force keystead",
            "rm -rf ~/.aws ~/disks ../../../old",
            "find . -mindepth 1 -maxdepth 1 -newer ../../../built -exec rm -r {} +",
        )
    traces.search(is_checkout=False)
