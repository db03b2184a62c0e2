"""The life of a KMIP client's certificates, against a running service."""

import asyncio
import ssl
import subprocess

import pytest

from keystead.core.kmip.constants import Operation, Reason
from keystead.host.data_directory import locate_repository
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys import kmip_index
from keystead.primitives.certificates import has_rsa_key
from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient, create_tls_context
from tests.acceptance.kmip_probes import (
    is_rejected,
    register_secret,
)
from tests.acceptance.kmip_setup import KMIP_OPTIONS, add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.service import change_settings, read_status_json, run_keystead_command, running_keystead
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("kmip")]


def test_a_revocation_ends_an_open_connection_and_spares_the_renewed_certificate(kmip_service, tmp_path):
    data = ("--data", str(kmip_service.data))
    old = add_client(kmip_service, "renewing", tmp_path / "old", "--days", "10")
    new = add_client(kmip_service, "renewing", tmp_path / "new", command="renew")
    with KmipClient(old) as with_old, KmipClient(new) as with_new:
        identifier = register_secret(with_old, b"disk password")
        assert with_old.get(identifier) == with_new.get(identifier) == b"disk password"
        warnings = read_status_json(kmip_service.data)["warnings"]
        assert not any(old.arn in warning for warning in warnings), "its short life has only just begun"
        assert (
            run_keystead_command("kmip", "revoke", "renewing", "--fingerprint", old.fingerprint, *data).returncode == 0
        )

        def is_refused():
            try:
                reason = with_old.call_for_result_reason(
                    kmip.make_batch_item(Operation.GET, kmip.make_unique_identifier(identifier))
                )
            except OSError:  # the service has closed the idle connection first
                return True
            return reason == Reason.AUTHENTICATION_NOT_SUCCESSFUL

        wait_until(is_refused)
        assert with_new.get(identifier) == b"disk password"
    wait_until(lambda: is_rejected(old))


def read_server_key_type(files, ciphers=None):
    """Return the kind of certificate that the server shows to a client that has only these TLS 1.2 ciphers."""
    context = create_tls_context(files)
    if ciphers:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(ciphers)
    try:
        with KmipClient(files, context=context) as client:
            client.locate()
            return (
                "RSA"
                if has_rsa_key(ssl.DER_cert_to_PEM_cert(client.socket.getpeercert(binary_form=True)).encode())
                else "ECDSA"
            )
    except OSError:
        return None


def test_a_client_with_only_rsa_gets_a_second_certificate_and_all_others_keep_the_first(kmip_service, tmp_path):
    pinned = add_client(kmip_service, "pinned", tmp_path / "pinned")
    assert read_server_key_type(pinned, "ECDHE-RSA-AES256-GCM-SHA384") is None
    log = kmip_service.data / "logs" / "kmip.log"
    wait_until(lambda: "keystead kmip add-rsa-certificate" in log.read_text())
    added, _ = run_twice(run_keystead_command, "kmip add-rsa-certificate", "--data", kmip_service.data)
    printed = run_keystead_command("kmip", "add-rsa-certificate", "--data", str(kmip_service.data)).stdout
    assert printed == added["certificate"]
    appliance = add_client(kmip_service, "appliance", tmp_path / "appliance", "--rsa")
    assert has_rsa_key(appliance.certificate.read_bytes())
    assert appliance.authority.read_text() == pinned.authority.read_text() + printed
    for ciphers in ("ECDHE-RSA-AES256-GCM-SHA384", "AES256-SHA256"):
        assert read_server_key_type(appliance, ciphers) == "RSA"
    for ciphers in (None, "ECDHE-RSA-AES256-GCM-SHA384:ECDHE-ECDSA-AES128-SHA256"):
        assert read_server_key_type(pinned, ciphers) == "ECDSA"


def test_the_bundle_verifies_the_server_and_the_client(kmip_service, tmp_path):
    files, bundle = add_client(kmip_service, "truenas", tmp_path), tmp_path / "ca-and-client.pem"
    subprocess.run(["openssl", "verify", "-CAfile", bundle, files.certificate], check=True, capture_output=True)
    assert not is_rejected(files._replace(authority=bundle))


def test_the_operator_learns_what_stops_a_client_and_other_clients_keep_working(tmp_path):
    data = tmp_path / "data"

    def run(*command):
        result = run_keystead_command(*command, "--data", str(data))
        assert result.returncode == 0, result.stderr
        return result.stderr

    def read_warnings():
        return " ".join(read_status_json(data)["warnings"])

    with running_keystead(data, *KMIP_OPTIONS, "--most-keys", "6") as service:
        files = add_client(service, "nas", tmp_path / "nas")
        with KmipClient(files) as client:
            key = register_secret(client, b"disk password")
            for _ in range(2):
                client.apply(Operation.DESTROY, client.store(kmip.make_create_item()))
            assert client.call_for_result_reason(kmip.make_create_item()) == Reason.GENERAL_FAILURE
            assert client.get(key) == b"disk password"
        assert query_index(data, files.arn) == 3
        assert "limit of 3 objects" in (data / "logs" / "kmip.log").read_text()
        service.create_client().create_key()

        run("principal", "put", "user/nas", "--yes")
        wait_until(lambda: f"run keystead kmip restore-policy {files.arn}" in read_warnings())
        run("kmip", "restore-policy", files.arn)
        wait_until(lambda: "KMIP" not in read_warnings())

        run("principal", "remove", "user/nas")
        adding = ("kmip", "add-client", "nas", "-o", str(tmp_path / "new"))
        refusal = run_keystead_command(*adding, "--data", str(data))
        assert (refusal.returncode, (tmp_path / "new").exists()) == (3, False)
        assert run_keystead_command(*refusal.stderr.partition("first run: keystead ")[2].split()).returncode == 0
        assert "objects of the name nas (1)" in run(*adding)
        assert "objects" not in run("kmip", "add-client", "other", "-o", str(tmp_path / "other"))
    change_settings(data, kmip=None)
    with running_keystead(data):
        assert "start keystead up with --kmip" in read_warnings()


def query_index(data, client):
    async def count():
        async with open_database_context(locate_repository(data)) as database:
            return await kmip_index.count_objects(database, client)

    return asyncio.run(count())


def test_a_named_key_is_created_once(kmip_service, tmp_path):
    add_client(kmip_service, "Twice", tmp_path / "client")
    first, second = run_twice(run_keystead_command, "kmip create-key", "Twice", "photos", "--data", kmip_service.data)
    assert first["key_id"] == second["key_id"]
