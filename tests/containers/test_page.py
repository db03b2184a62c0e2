"""docs/how-to/containers.md, tls.md and the container section of kmip.md, typed into Debian's Docker."""

import re
import resource
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from keystead.host.config.schema import KMIP_PORT
from tests import kmip_messages as kmip
from tests import post_quantum
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import CREATE_CERTIFICATE_COMMAND, KmipClientFiles
from tests.acceptance.network import Namespace
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY
from tests.containers.engine import Engine
from tests.hosts import images, pages
from tests.hosts.machines import can_lock_memory

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]

PAGE = "containers.md"
CD_COMMAND = "cd checkout/deploy/container"
DECRYPT_COMMAND = "aws kms decrypt --ciphertext-blob fileb://sealed --query Plaintext --output text"
ENDPOINT = "--endpoint-url https://localhost:7600"
IMAGE_PYTHON = "docker run --rm --network none --entrypoint python keystead"
CHECK_DATABASE_TLS_SCRIPT = """
import ssl
from keystead.persistence.engines.postgresql import build_connect_options
context = build_connect_options("postgresql://db.example/keystead")["ssl"]
assert context.verify_mode == ssl.CERT_REQUIRED and context.check_hostname and context.get_ca_certs()
assert not context.verify_flags & ssl.VERIFY_X509_STRICT, "certificates that earlier images accepted are rejected"
"""


@pytest.fixture(scope="module")
def stopped_engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    """Return an engine that has built the image before and remembers each step."""
    folder = tmp_path_factory.mktemp("docker")
    images.copy_checkout(folder / "checkout")
    shutil.copy(REPOSITORY / ".dockerignore", folder / "checkout")
    if not can_lock_memory():
        _, allowed = resource.getrlimit(resource.RLIMIT_MEMLOCK)
        for compose in (folder / "checkout" / "deploy" / "container").glob("compose*.yaml"):
            compose.write_text(pages.substitute(compose.read_text(), {"memlock: -1": f"memlock: {allowed}"}))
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
        made.type("docker tag keystead earlier && docker rmi keystead")
    yield made
    shutil.rmtree(folder / "data")


@pytest.fixture
def engine(stopped_engine: Engine) -> Iterator[Engine]:
    """Run the engine in a network that leads nowhere, and then remove the test's installation and its image."""
    with Namespace().enter(), stopped_engine.running():
        yield stopped_engine
        stopped_engine.type(
            CD_COMMAND,
            "docker compose --file compose.yaml --file compose.kmip.yaml --profile '*' down --volumes --timeout 0",
            "docker rmi --force keystead",
        )


def check_tls(engine: Engine) -> None:
    version = engine.type(pages.substitute(post_quantum.VERSION_CHECK, {".venv/bin/python": IMAGE_PYTHON}))
    assert version.startswith("OpenSSL 3.5.")
    assert post_quantum.NEGOTIATED in engine.type(CD_COMMAND, post_quantum.POST_QUANTUM_CHECK_COMMAND)
    engine.type(CD_COMMAND, post_quantum.CLASSICAL_CHECK_COMMAND)
    engine.type(f"{IMAGE_PYTHON} -c {shlex.quote(CHECK_DATABASE_TLS_SCRIPT)}")


def check_client_commands(engine: Engine) -> None:
    """The image encrypts and decrypts a file by itself, with the credentials and the certificate that were copied."""
    variables = "--env AWS_SHARED_CREDENTIALS_FILE=operator/credentials --env AWS_CA_BUNDLE=trust.pem"
    variables += " --env AWS_DEFAULT_REGION=us-east-1 --env AWS_ENDPOINT_URL=https://localhost:7600"
    client = f'docker run --rm --network host --user 0 --volume "$PWD:/here" --workdir /here {variables} keystead'
    engine.type(CD_COMMAND, "echo payroll > note", f"{client} key create notes")
    engine.type(CD_COMMAND, f"{client} encrypt --key notes note -o note.enc")
    assert engine.type(CD_COMMAND, f"{client} decrypt note.enc") == "payroll"


def type_section(engine: Engine, page: str, heading: str) -> str:
    script = "\n".join(pages.read_commands(page, heading)).replace("confirm-clock", "confirm-clock --yes")
    return engine.type(CD_COMMAND, *script.replace("/mnt/backup", '"$PWD/backups"').splitlines())


def test_a_service_is_initialized_used_and_restored(engine: Engine) -> None:
    entering, starting, copying, exporting, creating = pages.read_commands(PAGE, "Containers")
    engine.type("cd checkout", entering, starting, copying)
    engine.type(
        CD_COMMAND,
        exporting,
        f"key=$({creating} --query KeyMetadata.KeyId --output text)",
        f"aws kms encrypt {ENDPOINT} --key-id $key --plaintext b2xk --query CiphertextBlob --output text"
        " | base64 -d > sealed",
    )

    def decrypted() -> str:
        return engine.type(CD_COMMAND, exporting, f"{DECRYPT_COMMAND} {ENDPOINT}")

    old = decrypted()
    check_tls(engine)
    check_client_commands(engine)
    # The page copies the audit trail of module 1, which exists only once that module has served a request.
    engine.type(CD_COMMAND, "docker compose stop module-2")
    wait_until(lambda: engine.attempt(CD_COMMAND, exporting, f"{DECRYPT_COMMAND} {ENDPOINT}").returncode == 0)
    engine.type(CD_COMMAND, "docker compose start module-2")
    of_table = re.findall(r"\| `(docker compose .*?)` \|", pages.read_section(PAGE, "Containers"))
    engine.type(CD_COMMAND, *of_table)
    engine.type("cd checkout", *pages.read_commands("identity-service.md", "In containers"))
    engine.type(CD_COMMAND, "docker compose --profile '*' up --detach --wait")
    ready = engine.type("curl --silent --fail http://127.0.0.1:9464/metrics | grep ^keystead_ready").splitlines()
    assert {line.split()[-1] for line in ready} == {"1.0"}
    engine.type(CD_COMMAND, "docker compose restart database")
    wait_until(lambda: engine.attempt(CD_COMMAND, exporting, f"aws kms list-keys {ENDPOINT}").returncode == 0)

    engine.type(CD_COMMAND, *pages.read_commands(PAGE, "Upgrade"))
    assert decrypted() == old
    assert "proved" in type_section(engine, PAGE, "Back up")
    assert "the clock is confirmed" in type_section(engine, PAGE, "Restore a backup")
    assert "no changes are missing" in type_section(engine, "recover-lost-changes.md", "With Compose")
    assert decrypted() == old


def test_a_kmip_client_creates_and_gets_a_key(engine: Engine) -> None:
    exporting, *commands = pages.read_commands("kmip.md", "In containers")
    engine.type(CD_COMMAND, CREATE_CERTIFICATE_COMMAND, exporting, "export COMPOSE_PROFILES=metrics", *commands)
    paths = [Path(engine.type(CD_COMMAND, "pwd"), name) for name in ("nas.pem", "nas.key", "ca.pem")]
    on_host = KmipClientFiles("localhost", KMIP_PORT, *paths, "", "")
    in_network = on_host._replace(host="keystead-kmip")
    with KmipClient(on_host) as creator, KmipClient(in_network, address="127.0.0.1") as reader:
        identifier = creator.store(kmip.make_create_item())
        key = creator.get(identifier)
        assert len(key) == 32
        assert reader.get(identifier) == key

    # A command that bypassed the database would look like a rollback of the database, and raise an alert.
    metrics = engine.type("curl --silent --fail http://127.0.0.1:9464/metrics")
    assert re.findall(r"^keystead_register_went_back_total\S* (.*)", metrics, re.MULTILINE) == ["0.0"]
