"""What the pages for operators say of ``keystead up``, on a machine of its own."""

import re
import shlex
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

import boto3
import pytest
from botocore.config import Config
from cryptography.x509 import DNSName

from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.certificates import create_localhost_certificate
from tests.hosts import images, pages
from tests.hosts.hsms import HSM_PAGE, KEY_STORE_PAGE, create_connected_key_store, prepare_hsm, write_key_store_files
from tests.hosts.machines import Machine
from tests.hosts.pages import substitute
from tests.hosts.site import DATABASE_URL, PASSWORD, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]


@contextmanager
def run_trial_service(host: Machine, command: str, **of_client: str) -> Iterator[Any]:
    """Run a command that starts the service, and yield a client on that machine."""
    host.run(f"systemd-run --unit=trial --same-dir --setenv=HOME=/root bash -c {shlex.quote(command)}")
    wait_until(lambda: host.try_run("keystead status").returncode == 0)
    told = dict(re.findall(r"AWS_(\w+)='?([^'\s]+)", retry_until_success(lambda: host.run("keystead env"))))
    reaching = {
        "endpoint_url": told["ENDPOINT_URL_KMS"],
        "region_name": told["DEFAULT_REGION"],
        "aws_access_key_id": told["ACCESS_KEY_ID"],
        "aws_secret_access_key": told["SECRET_ACCESS_KEY"],
    }
    with host.network.enter(), closing(boto3.client("kms", config=Config(proxies={}), **reaching | of_client)) as kms:
        yield kms
    host.run("systemctl stop trial && (systemctl reset-failed trial || true)")


def encrypt_under_new_key(kms: Any, **of_key: str) -> bytes:
    key = kms.create_key(**of_key)["KeyMetadata"]["KeyId"]
    return kms.encrypt(KeyId=key, Plaintext=b"old")["CiphertextBlob"]


def require_decrypted(kms: Any, *ciphertexts: bytes) -> None:
    for one in ciphertexts:
        assert retry_until_success(lambda one=one: kms.decrypt(CiphertextBlob=one))["Plaintext"] == b"old"


def test_the_program_is_installed_from_a_wheel(site: Site) -> None:
    host = site.create_machine("host-a")
    host.run(f"cp -r {images.CHECKOUT}/. .")
    site.type_section(host, "install.md", "Build a wheel")
    making, installing, starting, *locked = pages.read_commands("install.md", "pip")
    site.type_command(host, f"{making} && {installing}")
    with run_trial_service(host, starting) as kms:
        old = encrypt_under_new_key(kms)
    site.type_command(host, "\n".join(["rm -r keystead", making, *locked]))
    with run_trial_service(host, starting) as kms:
        require_decrypted(kms, old)
    installing, starting = pages.read_commands("install.md", "pipx")
    site.type_command(host, installing)
    with run_trial_service(host, f"PATH=~/.local/bin {starting}") as kms:
        require_decrypted(kms, old)


def test_a_service_gets_metrics_tls_and_a_database(site: Site, tmp_path) -> None:
    site.start_database()
    host = site.create_machine("host-a")
    starting, asking = pages.read_commands("health-and-metrics.md", "Metrics")
    with run_trial_service(host, starting) as kms:
        old = encrypt_under_new_key(kms)
        assert "keystead_ready" in retry_until_success(lambda: host.run(asking))
        for heading in ("Front ends", "Other processes"):
            command, printed, *_ = pages.read_commands("health-and-metrics.md", heading)
            assert host.run(command.removeprefix("$ ")) == printed

    certificate, key = create_localhost_certificate(tmp_path, DNSName("host-a.example"))
    host.write("server.pem", certificate.read_bytes())
    host.write("server.key", key.read_bytes(), 0o600)
    with run_trial_service(host, *pages.read_commands("tls.md", "TLS"), verify=str(certificate)) as kms:
        require_decrypted(kms, old)

    host.write(".pgpass", f"*:*:*:keystead:{PASSWORD}\n", 0o600)
    new, of_regions, moving, starting = pages.read_commands("postgresql.md", "Keep keys in PostgreSQL")
    site.type_command(host, moving)
    with run_trial_service(host, starting) as kms:
        require_decrypted(kms, old)
    for name in ("new", "eu", "us"):
        site.query(f"CREATE DATABASE {name} OWNER keystead ENCODING 'UTF8' TEMPLATE template0")
    for command in (substitute(new, {DATABASE_URL: DATABASE_URL.replace("e/keystead", "e/new")}), of_regions):
        host.run("rm -r keystead-data")
        with run_trial_service(
            host, re.sub(r"postgresql://\S+", rf"'\g<0>?{site.format_database_url().partition('?')[2]}'", command)
        ) as kms:
            require_decrypted(kms, encrypt_under_new_key(kms))


def test_a_service_has_hsms_and_a_key_store(site: Site) -> None:
    host = site.create_machine("host-a")
    prepare_hsm(site, host, "keystead", "payments")
    for name in ("first.toml", "second.toml", "hsm.toml"):
        host.write(name, pages.read_listings(HSM_PAGE, "Prepare", "toml")[0])
    write_key_store_files(host)
    with run_trial_service(host, *pages.read_commands(HSM_PAGE, "Use HSMs in a new installation")) as kms:
        in_hsms = encrypt_under_new_key(kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId="hsm")
        (adding,) = pages.read_commands(HSM_PAGE, "Move an existing installation to HSMs")
        host.try_run(adding)
        fingerprint = "$(grep -om1 'SHA256:[A-Za-z0-9+/]*' keystead-data/logs/module-3.log)"
        host.run(f"keystead module add --sign-with keystead-data/operator/operator_key --fingerprint {fingerprint}")
        assert host.run("keystead domain show").count("root secret in pkcs11 with domain keys") == 3
    starting = pages.find_inline_code(KEY_STORE_PAGE, "With `keystead up`", "keystead up")
    with run_trial_service(host, starting) as kms:
        in_store = encrypt_under_new_key(kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=create_connected_key_store(kms))
    with run_trial_service(host, starting) as kms:
        require_decrypted(kms, in_hsms, in_store)
