"""docs/how-to/containers.md, tls.md and the container section of kmip.md, typed into Debian's Docker."""

import re
import shlex
from pathlib import Path

import msgspec
import pytest

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, VERSION_BY_LEVEL
from keystead.host.config.schema import KMIP_PORT
from keystead.primitives.process_hardening import HardeningStatus
from tests import kmip_messages as kmip
from tests import post_quantum
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import CREATE_CERTIFICATE_COMMAND, KmipClientFiles
from tests.acceptance.probes import wait_until
from tests.containers.engine import Engine
from tests.containers.operating import (
    CD_COMMAND,
    ENDPOINT,
    PAGE,
    decrypt,
    encrypt,
    fit_memory_limit,
    mount_disks,
    read_commands,
    require_only_guarded_secrets,
    set_up_backups,
    start,
    type_section,
)
from tests.hosts import pages
from tests.hosts.machines import can_lock_memory
from tests.release_files import find_last_release_file, unpack_program

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]

PASSPHRASE = "six words that dice have chosen"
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
    wait_until(lambda: "gone back in time" in engine.attempt(CD_COMMAND, "keystead status 2>&1").stdout)


def test_a_service_is_initialized_used_and_restored(engine: Engine) -> None:
    start(engine)
    encrypt(engine)
    (exporting,) = pages.find_commands(PAGE, "Containers", "export")
    old = decrypt(engine)
    check_tls(engine)
    check_client_commands(engine)
    of_table = re.findall(r"\| `((?:docker compose|keystead) .*?)` \|", pages.read_section(PAGE, "Containers"))
    engine.type(CD_COMMAND, *of_table)
    engine.type("cd checkout", *pages.read_commands("identity-service.md", "In containers"))
    engine.type(CD_COMMAND, "docker compose --profile '*' up --detach --wait")
    ready = engine.type("curl --silent --fail http://127.0.0.1:9464/metrics | grep ^keystead_ready").splitlines()
    assert {line.split()[-1] for line in ready} == {"1.0"}
    engine.type(CD_COMMAND, "docker compose restart database")
    wait_until(lambda: engine.attempt(CD_COMMAND, exporting, f"aws kms list-keys {ENDPOINT}").returncode == 0)

    engine.type(CD_COMMAND, *pages.read_upgrade_commands("With Compose"))
    assert decrypt(engine) == old
    assert "proved" in set_up_backups(engine)
    assert "its clock is confirmed" in engine.type(CD_COMMAND, "exec 2>&1", *read_commands("Restore a backup"))
    lose_new_key(engine)
    *recovering, _check = pages.read_commands("disaster-recovery.md", "Recover the changes")
    deleting = pages.find_inline_code("disaster-recovery.md", "Recover the changes", "docker compose")
    assert "no changes are missing" in engine.type(CD_COMMAND, *recovering, deleting)
    assert decrypt(engine) == old

    engine.type(CD_COMMAND, f"echo {PASSPHRASE} > passphrase", "cp operator/operator_key .")
    type_section(engine, PAGE, "Make a recovery member")
    type_section(engine, PAGE, "Restore with a recovery member")
    assert decrypt(engine) == old
    engine.type(CD_COMMAND, "keystead audit verify")
    assert "keys can be used" in engine.type(CD_COMMAND, "keystead status")
    require_only_guarded_secrets(engine, "operator_key", "passphrase", known=[PASSPHRASE.encode()])
    engine.type(CD_COMMAND, "docker compose stop module-1 module-2")
    wait_until(lambda: "keys cannot be used" in engine.attempt(CD_COMMAND, "keystead status").stdout)


def test_a_default_start_protects_the_modules_as_far_as_the_host_allows(engine: Engine) -> None:
    """Where even root cannot lift the limit of locked memory, the modules must lack nothing else."""
    default = (CD_COMMAND, "unset KEYSTEAD_STRICT")
    starting = read_commands("Containers")[1]
    if not can_lock_memory():
        assert engine.attempt(*default, starting).returncode != 0
        refusal = engine.type(*default, "docker compose logs init")
        assert "does not allow: locked (needs an unlimited RLIMIT_MEMLOCK)\n" in refusal
        engine.type(*default, re.findall(r"run: (.*KEYSTEAD_STRICT.*)", refusal)[0])
    engine.type(*default, starting)

    logged = engine.type(CD_COMMAND, "docker logs $(docker compose ps --quiet module-1) 2>&1")
    started = re.search(r'\{.*"module started".*\}', logged)
    assert started, logged
    protections = msgspec.json.decode(started[0], type=HardeningStatus)
    assert protections.list_missing() == (() if can_lock_memory() else ("locked",))
    # The engine's system call filter permits the call. MCL_FUTURE | MCL_ONFAULT stays within any limit.
    locking = "import ctypes, os; os._exit(ctypes.CDLL(None).mlockall(6))"
    engine.type(CD_COMMAND, f"docker compose exec --no-TTY module-1 python -c {shlex.quote(locking)}")


def check_out_last_release(engine: Engine) -> str:
    """Create the checkout ``old``, and return the path of its guide.

    It has that release's program and Compose files. The engine has no network, and remembers only the steps of
    today's Containerfile, so Python and the libraries are today's.
    """
    files = find_last_release_file("*/compose.tar.xz")
    engine.type("cp -a checkout old", "rm -r old/src/* old/deploy/container", f"tar -xf {files} -C old")
    engine.type("cp checkout/deploy/container/Containerfile old/deploy/container")
    checkout = Path(engine.type("realpath old"))
    unpack_program(files.with_name("program.tar.xz"), checkout / "src")
    fit_memory_limit(checkout)
    return str(checkout / "docs/how-to" / PAGE)


def test_the_last_release_is_upgraded_and_returns(engine: Engine) -> None:
    enter_old_checkout = CD_COMMAND.replace("checkout", "old")
    old_version = VERSION_BY_LEVEL[MAX_SUPPORTED_FORMAT_LEVEL - 1]
    old_page = check_out_last_release(engine)
    mount_disks(engine)
    start(engine, "old")
    encrypt(engine)
    old = decrypt(engine)
    engine.type(enter_old_checkout, *read_commands("Back up", old_page))
    engine.type("find /mnt/backup -type f > ~/disks/before-upgrade")

    *upgrading, finishing = pages.read_upgrade_commands("With Compose")
    engine.type(CD_COMMAND, *upgrading)
    assert decrypt(engine) == old
    assert "proved" in engine.type(CD_COMMAND, "keystead backup now")

    showing, *leaving, returning, version, listing = read_commands("Go back with Compose", "upgrade.md")
    assert "upgrade finish" in engine.attempt(CD_COMMAND, f"{showing} 2>&1").stdout
    engine.type(CD_COMMAND, *leaving)
    assert f"keystead {old_version}" in engine.type(enter_old_checkout, returning, version, listing)
    assert decrypt(engine) == old
    assert "proved" in engine.type(enter_old_checkout, "keystead backup now")

    engine.type(CD_COMMAND, *upgrading, finishing)
    *stopping, building = read_commands("Restore the old version with Compose", "upgrade.md")
    engine.type(CD_COMMAND, *stopping, "find /mnt/backup -type f | grep -vxFf ~/disks/before-upgrade | xargs rm")
    engine.type(enter_old_checkout, building, *read_commands("Restore a backup", old_page))
    assert old_version in engine.type(CD_COMMAND, "docker compose exec coordinator keystead --version")
    assert decrypt(engine) == old


def test_an_upgraded_installation_keeps_its_edits_changes_a_setting_and_gets_kmip(engine: Engine) -> None:
    check_out_last_release(engine)
    start(engine, "old")
    (volume,) = engine.type("realpath data/volumes/keystead_configuration/_data").split()
    engine.type(f"sed -i '1i notify_after = 77' {volume}/coordinator.toml")
    engine.type(CD_COMMAND, *pages.read_upgrade_commands("With Compose"))
    assert re.search(r"overrides.coordinator.notify_after +77", engine.type(CD_COMMAND, "keystead host show"))

    applied = engine.attempt(CD_COMMAND, *read_commands("Change a setting"))
    assert applied.returncode == 6, applied.stderr
    assert "settings-not-applied" in engine.attempt(CD_COMMAND, "keystead status --check --json").stdout
    restarting = re.findall(r"next: (.*restart coordinator)", applied.stderr)[0]
    engine.type(CD_COMMAND, restarting, "docker compose up --detach --wait")
    assert "already has these settings" in engine.type(CD_COMMAND, "keystead host apply")
    assert "automatic rotation is on" in engine.type(CD_COMMAND, "keystead rotation status")

    adding = pages.find_inline_code("kmip.md", "In containers", "keystead host add-service")
    engine.type(CD_COMMAND, CREATE_CERTIFICATE_COMMAND, adding, *pages.read_commands("kmip.md", "In containers"))
    paths = [Path(engine.type(CD_COMMAND, "pwd"), name) for name in ("nas.pem", "nas.key", "ca.pem")]
    with KmipClient(KmipClientFiles("keystead-kmip", KMIP_PORT, *paths, "", ""), address="127.0.0.1") as client:
        assert len(client.get(client.store(kmip.make_create_item()))) == 32


def test_a_kmip_client_creates_a_key_and_gets_it_also_after_a_restore(engine: Engine) -> None:
    commands = pages.read_commands("kmip.md", "In containers")
    engine.type(CD_COMMAND, CREATE_CERTIFICATE_COMMAND, "echo COMPOSE_PROFILES=metrics > .env", *commands)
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

    set_up_backups(engine)
    engine.type(CD_COMMAND, "docker compose down --volumes --timeout 0", "rm .env")
    type_section(engine, PAGE, "Restore a backup")
    with KmipClient(on_host) as reader:
        assert reader.get(identifier) == key
