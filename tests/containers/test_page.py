"""docs/how-to/containers.md, tls.md and the container section of kmip.md, typed into Debian's Docker."""

import re
import shlex
from itertools import dropwhile
from pathlib import Path

import pytest

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, VERSION_BY_LEVEL
from keystead.host.config.schema import KMIP_PORT
from tests import kmip_messages as kmip
from tests import post_quantum
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import CREATE_CERTIFICATE_COMMAND, KmipClientFiles
from tests.acceptance.probes import wait_until
from tests.cluster.images import LAST_RELEASE
from tests.containers.engine import Engine
from tests.containers.operating import (
    CD_COMMAND,
    DECRYPT_COMMAND,
    ENDPOINT,
    PAGE,
    decrypt,
    encrypt,
    read_commands,
    start,
    type_section,
)
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]

IMAGE_PYTHON = "docker run --rm --network none --entrypoint python keystead"
CHECK_DATABASE_TLS_SCRIPT = """
import ssl
from keystead.persistence.engines.postgresql_options import build_connect_options
context = build_connect_options("postgresql://db.example/keystead")["ssl"]
assert context.verify_mode == ssl.CERT_REQUIRED and context.check_hostname and context.get_ca_certs()
assert not context.verify_flags & ssl.VERIFY_X509_STRICT, "certificates that earlier images accepted are rejected"
"""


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


def lose_new_key(engine: Engine) -> None:
    """Encrypt with a new key, and put the database back to the state before it."""
    psql = "docker compose exec --no-TTY --user postgres database psql --set ON_ERROR_STOP=1"
    dump = "docker compose exec --no-TTY database pg_dump --username keystead keystead"
    creating = "CREATE DATABASE snapshot OWNER keystead ENCODING UTF8 TEMPLATE template0"
    engine.type(CD_COMMAND, f"{psql} postgres -c '{creating}'", f"{dump} | {psql} snapshot")
    encrypt(engine)
    decrypt(engine)
    replacing = "-c 'DROP DATABASE keystead WITH (FORCE)' -c 'ALTER DATABASE snapshot RENAME TO keystead'"
    engine.type(CD_COMMAND, f"{psql} postgres {replacing}")
    wait_until(
        lambda: "gone back in time" in engine.attempt(CD_COMMAND, "docker compose run --rm init status 2>&1").stdout
    )


def test_a_service_is_initialized_used_and_restored(engine: Engine) -> None:
    start(engine)
    encrypt(engine)
    (exporting,) = pages.find_commands(PAGE, "Containers", "export")
    old = decrypt(engine)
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
    assert decrypt(engine) == old
    assert "proved" in type_section(engine, PAGE, "Back up")
    assert "the clock is confirmed" in type_section(engine, PAGE, "Restore a backup")
    lose_new_key(engine)
    assert "no changes are missing" in type_section(engine, "recover-lost-changes.md", "With Compose")
    assert decrypt(engine) == old

    engine.type(CD_COMMAND, "echo six words that dice have chosen > passphrase", "cp operator/operator_key .")
    type_section(engine, PAGE, "Make a recovery member")
    type_section(engine, PAGE, "Restore with a recovery member")
    restoring = read_commands("Restore a backup")
    engine.type(CD_COMMAND, *dropwhile(lambda command: "confirm-clock" not in command, restoring))
    assert decrypt(engine) == old
    engine.type(CD_COMMAND, "docker compose run --rm init audit verify")
    assert "keys can be used" in engine.type(CD_COMMAND, "docker compose run --rm init status")
    engine.type(CD_COMMAND, "docker compose stop module-1 module-2")
    wait_until(
        lambda: (
            "keys cannot be used" in engine.attempt(CD_COMMAND, "docker compose run --rm --no-deps init status").stdout
        )
    )


def test_the_last_release_returns_before_and_after_the_upgrade_is_finished(engine: Engine) -> None:
    enter_old_checkout = "cd old/deploy/container"
    old_version = VERSION_BY_LEVEL[MAX_SUPPORTED_FORMAT_LEVEL - 1]
    engine.type("cp -a checkout old", "rm -r old/src/*", f"tar -xf {LAST_RELEASE}/program.tar.xz -C old/src")
    start(engine, "old")
    encrypt(engine)
    old = decrypt(engine)
    keygen, backup = read_commands("Back up")
    engine.type(enter_old_checkout, keygen, backup, "touch ~/upgrade-began")

    upgrading, finishing = read_commands("Upgrade")
    engine.type(CD_COMMAND, upgrading)
    showing, stopping, undoing, *returning = read_commands("Go back before you finish")
    assert "upgrade finish" in engine.attempt(CD_COMMAND, f"{showing} 2>&1").stdout
    engine.type(CD_COMMAND, stopping, undoing)
    assert f"keystead {old_version}" in engine.type(enter_old_checkout, *returning)
    assert decrypt(engine) == old

    engine.type(CD_COMMAND, upgrading, finishing, backup, "find ~/backups -type f -newer ~/upgrade-began -delete")
    restoring = read_commands("Restore a backup")
    engine.type(enter_old_checkout, *read_commands("Go back after you have finished"), *restoring)
    assert old_version in engine.type(CD_COMMAND, "docker compose exec coordinator keystead --version")
    assert decrypt(engine) == old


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
