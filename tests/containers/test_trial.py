"""docs/how-to/trial-container.md, typed into Debian's Docker, and what a scanner finds in the image."""

import json
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.acceptance.network import Namespace
from tests.acceptance.service import REPOSITORY
from tests.certificates import create_localhost_certificate
from tests.cluster.control_plane import find_program
from tests.containers.engine import Engine
from tests.hosts import images, pages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]

PAGE = "trial-container.md"
BUILD_COMMAND, RUN_COMMAND = pages.read_commands(PAGE, "Build and run")
WAIT_COMMAND, *CLIENT_COMMANDS = pages.read_commands(PAGE, "Connect")
EXPORT_COMMANDS = [command for command in CLIENT_COMMANDS if command.startswith("export")]
LOAD_EXTENSIONS_SCRIPT = """
import importlib, pkgutil, sysconfig
for module in pkgutil.iter_modules([sysconfig.get_config_var("DESTSHARED")]):
    print(importlib.import_module(module.name).__name__)
"""


@pytest.fixture(scope="module")
def running_engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    """Build the images, and then run the engine in a network that leads nowhere."""
    folder = tmp_path_factory.mktemp("docker")
    images.copy_checkout(folder / "checkout")
    shutil.copy(REPOSITORY / ".dockerignore", folder / "checkout")
    engine = Engine(folder)
    with engine.running("--bridge=none", "--iptables=false", "--ip-forward=false"):
        engine.import_python_image()
        (production,) = pages.read_commands("containers.md", "The image")
        engine.type(
            "cd checkout",
            pages.substitute(BUILD_COMMAND, {"docker build": "docker build --network host"}),
            pages.substitute(production, {"podman build": "docker build --network host"}),
        )
    with Namespace().enter(), engine.running():
        yield engine
    shutil.rmtree(folder / "data")


@pytest.fixture
def engine(running_engine: Engine) -> Iterator[Engine]:
    yield running_engine
    running_engine.attempt("docker rm --force keystead")


def test_a_client_uses_the_chosen_access_key_over_tls(engine: Engine) -> None:
    assert "KeyMetadata" in engine.type(RUN_COMMAND, WAIT_COMMAND, *CLIENT_COMMANDS)
    assert engine.type("docker inspect --format '{{.State.Health.Status}}' keystead") == "healthy"
    assert engine.attempt("curl --silent --fail http://localhost:7600/healthz").returncode != 0
    assert engine.attempt(*EXPORT_COMMANDS, "AWS_SECRET_ACCESS_KEY=other aws kms list-keys").returncode != 0
    log = engine.type("docker logs keystead 2>&1")
    assert PAGE in log
    assert "choose-your-own-secret" not in log


def test_the_wait_ends_if_the_access_key_is_refused(engine: Engine) -> None:
    engine.type(pages.substitute(RUN_COMMAND, {"AKIAIOSFODNN7EXAMPLE": "test"}), WAIT_COMMAND)
    assert "is not an access key" in engine.type("docker logs keystead 2>&1")


def test_a_volume_keeps_the_keys_and_the_certificate(engine: Engine) -> None:
    options = "--volume keystead:/data --publish 127.0.0.1:7690:7690"
    running = pages.substitute(RUN_COMMAND, {"--detach": f"--detach {options}"})
    engine.type(running, WAIT_COMMAND, *CLIENT_COMMANDS, "docker stop keystead")
    assert engine.type("docker inspect --format '{{.State.ExitCode}}' keystead") == "0"
    engine.type("docker rm keystead", running, WAIT_COMMAND)
    engine.type(*EXPORT_COMMANDS, "aws kms describe-key --key-id alias/orders")
    assert ":root" in engine.type(*EXPORT_COMMANDS, "aws sts get-caller-identity --endpoint-url https://localhost:7690")


def test_your_own_certificate_replaces_the_generated_one(engine: Engine, tmp_path: Path) -> None:
    certificate, key = create_localhost_certificate(tmp_path)
    engine.type(f"install -D -o 7604 {certificate} tls/cert.pem", f"install -o 7604 -m 600 {key} tls/key.pem")
    volume = pages.find_inline_code(PAGE, "Options", '--volume "$PWD/tls')
    options = pages.find_inline_code(PAGE, "Options", "--tls-cert")
    running = pages.substitute(RUN_COMMAND, {"--detach": f"--detach {volume}"})
    engine.type(f"{running} {options}", WAIT_COMMAND, "cp tls/cert.pem keystead.pem")
    assert engine.type("docker inspect --format '{{.State.Health.Status}}' keystead") == "healthy"
    engine.type(*EXPORT_COMMANDS, "aws kms create-key", "docker exec keystead keystead key create orders")


def test_the_example_for_testcontainers_works(engine: Engine) -> None:
    """Ryuk, which removes the containers of killed tests, would come from a registry."""
    (command,) = pages.read_commands(PAGE, "Testcontainers")
    command = pages.substitute(command, {"python ": f"{sys.executable} ", "examples/": f"{REPOSITORY}/examples/"})
    assert engine.type(f"TESTCONTAINERS_RYUK_DISABLED=true {command}") == "3 anvils"
    assert engine.type("docker ps --all --quiet") == ""


def test_a_scanner_finds_python_and_the_debian_packages_of_the_image_and_no_others(engine: Engine) -> None:
    scanning = f"SYFT_CHECK_FOR_APP_UPDATE=false {find_program('syft')} docker-archive:image.tar --output json"
    report = json.loads(engine.type("docker save --output image.tar keystead", scanning))
    assert (report["distro"]["id"], report["distro"]["versionID"].partition(".")[0]) == ("debian", "13")
    packages = {found["name"]: found for found in report["artifacts"] if found["type"] == "deb"}
    assert not packages.keys() & {"apt", "bash", "dpkg", "perl-base"}
    assert {packages[name]["metadata"]["source"] for name in ("libssl3t64", "libc6")} == {"openssl", "glibc"}
    others = {(found["name"], found["version"]) for found in report["artifacts"] if found["type"] != "deb"}
    assert "pip" not in dict(others)

    script = "import ssl, platform; print(ssl.OPENSSL_VERSION.split()[1], platform.python_version())"
    openssl, python = engine.type(f"docker run --rm --entrypoint python keystead -c '{script}'").split()
    assert packages["libssl3t64"]["version"].startswith(f"{openssl}-")
    assert ("python", python) in others
    assert "keystead [OPTIONS]" in engine.type("docker run --rm keystead"), "the default target is not the trial"


def test_the_image_has_the_library_of_each_extension_of_python(engine: Engine) -> None:
    loaded = engine.type(f"docker run --rm --entrypoint python keystead -c {shlex.quote(LOAD_EXTENSIONS_SCRIPT)}")
    assert {"_ctypes", "_sqlite3", "_ssl", "zlib"} <= set(loaded.split())


def test_the_image_has_no_programs_but_python_and_those_of_its_environment(engine: Engine) -> None:
    engine.type("docker create --name keystead keystead")
    paths = engine.type("docker export keystead | tar --list").splitlines()
    programs = [path for path in paths if re.search(r"\bs?bin/.", path) and not path.startswith("opt/keystead/")]
    assert programs == ["usr/local/bin/python3.14"]
    assert not [path for path in paths if Path(path).name in {"pip", "ensurepip", "Python.h"}]
