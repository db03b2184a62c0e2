"""``keystead kmip`` registers, renews and revokes certificates, and the authentication service maps them to users."""

import json
import ssl
import stat
import subprocess
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError
from msgspec.structs import replace

from keystead.admin.kmip import status
from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key
from keystead.cli.app import run_cli
from keystead.core import metrics
from keystead.core.identities.client_certificates import MAX_CERTIFICATES_PER_USER, add_certificate, remove_certificates
from keystead.core.identities.differences import describe_differences
from keystead.core.identities.principals import ClientCertificate, Identity
from keystead.core.keys.kmip import IDENTITY_POLICY_FOR_KMIP_CLIENTS
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.host.config.schema import KmipConfiguration, ServedRegionConfiguration
from keystead.host.config.toml_io import dump
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import AccountId
from keystead.primitives import pinned_certificates
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.certificates import create_localhost_certificate
from tests.simulators.identity_clients import IdentityClients

DATA = Path("keystead-data")
IAM_ARN_PREFIX = "arn:aws:iam::111122223333:"
DAY_MS = 86_400_000


@pytest.fixture(autouse=True)
def data_directory(tmp_path, monkeypatch):
    """Create the files of an installation at format level 4 that the commands use. No process runs."""
    monkeypatch.chdir(tmp_path)
    load_or_create_operator_key(DATA / "authentication" / "operator_key", "authentication", SystemRandomness())
    open_store().create_root_user(AccountId("111122223333"))


def open_store():
    return CredentialStore(HostDisk(DATA / "authentication"), SystemRandomness())


def run_kmip_command(*arguments):
    return run_cli(["kmip", *map(str, arguments), "--data", str(DATA)])


def read_fingerprint(path):
    return sha256(ssl.PEM_cert_to_DER_cert(Path(path).read_text()))


def find_user(path, days_later=0):
    holder = open_store().find_certificate_holder(read_fingerprint(path), HostClock().now() + days_later * DAY_MS)
    return holder and holder.principal.removeprefix(IAM_ARN_PREFIX)


def test_a_new_client_is_a_user_without_access_keys():
    assert run_kmip_command("add-client", "nas", "--output", "nas") == 0
    assert find_user("nas/client.pem") == "user/nas"
    assert open_store().identities[1].keys == ()
    assert stat.S_IMODE(Path("nas/client.key").stat().st_mode) == 0o600


def test_a_certificate_is_matched_by_its_fingerprint_and_not_by_its_subject(tmp_path):
    registered = create_localhost_certificate(tmp_path)[0].rename("registered.pem")
    Path("registered.der").write_bytes(ssl.PEM_cert_to_DER_cert(registered.read_text()))
    assert run_kmip_command("add-client", "nas", "--certificate", "registered.der") == 0
    assert find_user(registered) == "user/nas"
    assert find_user(create_localhost_certificate(tmp_path)[0]) is None


def create_with_openssl(name, subject, *options):
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    files = ["-keyout", f"{name}.key", "-out", f"{name}.pem"]
    subprocess.run([*command, *files, "-subj", f"/CN={subject}", *options], check=True, capture_output=True)


@pytest.mark.parametrize(("first", "second"), [("leaf", "namesake"), ("namesake", "leaf")])
def test_a_certificate_named_like_the_issuer_of_another_cannot_lock_that_one_out(first, second, capsys):
    create_with_openssl("authority", "Example CA")
    create_with_openssl("leaf", "leaf", "-CA", "authority.pem", "-CAkey", "authority.key")
    create_with_openssl("namesake", "example  ca")
    assert run_kmip_command("add-client", first, "--certificate", f"{first}.pem") == 0
    assert run_kmip_command("add-client", second, "--certificate", f"{second}.pem") != 0
    assert "conflicts" in capsys.readouterr().err
    assert find_user(f"{second}.pem") is None


def test_a_certificate_whose_key_may_not_sign_a_handshake_is_refused(capsys):
    create_with_openssl("nas", "nas", "-addext", "keyUsage=keyCertSign")
    assert run_kmip_command("add-client", "nas", "--certificate", "nas.pem") != 0
    assert "signatures" in capsys.readouterr().err


def test_a_certificate_expires():
    assert run_kmip_command("add-client", "nas", "--output", "nas", "--days", 2) == 0
    assert (find_user("nas/client.pem", 1), find_user("nas/client.pem", 3)) == ("user/nas", None)
    assert open_store().list_certificates(HostClock().now() + 3 * DAY_MS) == ()


def test_both_certificates_work_until_the_old_one_is_revoked(capsys):
    assert (
        run_kmip_command("add-client", "nas", "--output", "old")
        == run_kmip_command("renew", "nas", "--output", "new")
        == 0
    )
    assert find_user("old/client.pem") == find_user("new/client.pem") == "user/nas"
    assert run_kmip_command("revoke", "nas", "--fingerprint", read_fingerprint("old/client.pem").hex(":").upper()) == 0
    assert (find_user("old/client.pem"), find_user("new/client.pem")) == (None, "user/nas")
    capsys.readouterr()
    assert run_kmip_command("list-clients", "--json") == 0
    (listed,) = json.loads(capsys.readouterr().out)
    assert (listed["client"], listed["fingerprint"]) == ("nas", read_fingerprint("new/client.pem").hex())


def test_adding_a_client_keeps_user_settings_and_updating_the_user_keeps_certificates():
    assert run_cli(["principal", "put", "user/storage/nas", "--tag", "team=red", "--data", str(DATA)]) == 0
    assert run_kmip_command("add-client", "nas", "--output", "nas") == 0
    assert open_store().identities[1].tags == {"team": "red"}
    assert run_cli(["principal", "put", "user/storage/nas", "--yes", "--data", str(DATA)]) == 0
    assert find_user("nas/client.pem") == "user/storage/nas"
    assert run_cli(["principal", "remove", "user/storage/nas", "--data", str(DATA)]) == 0
    assert find_user("nas/client.pem") is None


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("add-client", "root", "--output", "new"), "not an IAM user"),
        (("add-client", f"{IAM_ARN_PREFIX}root", "--output", "new"), "not an IAM user"),
        (("add-client", "role/app", "--output", "new"), "not an IAM user"),
        (("add-client", "two words", "--output", "new"), "not a root user, user or role"),
        (("add-client", "n" * 65, "--output", "new"), "not a valid name"),
        (("add-client", "NAS", "--output", "new"), "differs only in case"),
        (("add-client", "nas", "--certificate", "certificate.pem"), "already a KMIP client"),
        (("add-client", "other"), "needs a certificate"),
        (("add-client", "other", "--output", "nas"), "already exists"),
        (("add-client", "other", "--output", "half"), "already exists"),
        (("add-client", "other", "--certificate", "nas/client.pem"), "already registered"),
        (("add-client", "other", "--certificate", "nas/client.key"), "expected a certificate"),
        (("add-client", "other", "--certificate", "certificate.pem"), "has expired"),
        (("add-client", "other", "--certificate", "certificate.pem", "--days", "1"), "cannot change the expiry"),
        (("renew", "other", "--output", "new"), "not registered"),
        (("renew", "root", "--output", "new"), "no certificate to renew"),
        (("revoke", "nas", "--fingerprint", "00" * 32), "no certificate with"),
        (("revoke", "nas", "--fingerprint", "00"), "not a SHA-256 fingerprint"),
    ],
)
@pytest.mark.slow
def test_bad_input_changes_nothing(arguments, message, tmp_path, capsys):
    assert run_kmip_command("add-client", "nas", "--output", "nas") == 0
    create_localhost_certificate(tmp_path, ends=HostClock().now() / 1000 - 1)
    HostDisk(Path("half")).write("client.pem", b"")
    before = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    assert run_kmip_command(*arguments) != 0
    assert message in capsys.readouterr().err
    assert {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()} == before


def test_a_certificate_that_never_expires_can_be_listed(capsys):
    Path("forever.pem").write_bytes(pinned_certificates.generate("acme", "nas")[0])
    assert (
        run_kmip_command("add-client", "nas", "--certificate", "forever.pem") == run_kmip_command("list-clients") == 0
    )
    assert "9999-12-31" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("rsa:1024", "1024 bits"),
        ("ed25519 -addext extendedKeyUsage=serverAuth", "client authentication"),
        ("ed25519 -addext nsCertType=server", "Netscape"),
        ("ed25519 -addext 1.2.3.4=critical,DER:05:00", "critical extension 1.2.3.4"),
        ("ec -pkeyopt ec_paramgen_curve:secp256k1", "secp256k1"),
        ("ec -pkeyopt ec_paramgen_curve:P-224", "secp224r1"),
    ],
)
def test_a_certificate_that_tls_would_reject_is_not_registered(options, message, capsys):
    command = f"openssl req -x509 -nodes -subj /CN=nas -keyout nas.key -out nas.pem -newkey {options}"
    subprocess.run(command.split(), check=True, capture_output=True)
    assert run_kmip_command("add-client", "nas", "--certificate", "nas.pem") != 0
    assert message in capsys.readouterr().err


def test_the_number_of_certificates_is_limited(capsys):
    assert run_kmip_command("add-client", "nas", "--output", "0") == 0
    statuses = [run_kmip_command("renew", "nas", "--output", number + 1) for number in range(MAX_CERTIFICATES_PER_USER)]
    assert [bool(code) for code in statuses] == [False] * (MAX_CERTIFICATES_PER_USER - 1) + [True]
    assert "certificates already" in capsys.readouterr().err


def test_a_certificate_of_a_root_user_is_ignored_even_if_it_is_stored():
    store, certificate = open_store(), ClientCertificate(b"planted", 2**50)
    store.replace_identities((replace(store.identities[0], certificates=(certificate,)),))
    assert store.find_certificate_holder(certificate.fingerprint, 0) is None
    assert store.list_certificates(0) == ()


def test_the_files_are_written_and_removed_as_the_user_who_runs_the_command(monkeypatch):
    """Root acts as the service's user to change the store, and that user can write nothing in root's home."""

    @contextmanager
    def act_as_owner(_directory):
        present.append(Path("new/nas/client.key").exists())
        yield
        present.append(Path("new/nas/client.key").exists())

    present = []
    monkeypatch.setattr("keystead.admin.iam.principals.act_as_owner", act_as_owner)
    assert run_kmip_command("renew", "root", "--output", "new/nas") != 0
    assert not Path("new").exists()
    present.clear()
    assert run_kmip_command("add-client", "nas", "--output", "new/nas") == 0
    assert present[-2:] == [True, True]


def test_the_audit_trail_names_the_fingerprint():
    assert run_kmip_command("add-client", "nas", "--output", "nas") == 0
    before = open_store().current
    assert run_kmip_command("revoke", "nas", "--all") == 0
    details = describe_differences(before, open_store().current)[f"{IAM_ARN_PREFIX}user/nas"]
    assert details == {"certificates": f"{read_fingerprint('nas/client.pem').hex()} deleted"}


def test_the_client_gets_the_certificate_of_the_server_but_not_a_key_in_the_same_file(tmp_path, capsys):
    certificate, key = create_localhost_certificate(tmp_path)
    (DATA / "both.pem").write_text(key.read_text() + certificate.read_text())
    region = ServedRegionConfiguration("us-east-1", "domain", "00", [], repository="")
    configuration = KmipConfiguration("", [region], "", "both.pem", "both.pem", port=1234)
    HostDisk(DATA / "run").write("kmip.toml", dump(configuration).encode())
    assert run_kmip_command("add-client", "nas", "--output", "nas", "--json") == 0
    report = json.loads(capsys.readouterr().out)
    assert (report["host"], report["port"]) == ("localhost", 1234)
    assert Path("nas/ca.pem").read_text() == certificate.read_text()
    assert Path("nas/ca-and-client.pem").read_text() == certificate.read_text() + Path("nas/client.pem").read_text()
    assert run_kmip_command("add-client", "other", "--certificate", "nas/ca.pem") != 0
    assert "belongs to the KMIP service" in capsys.readouterr().err


def test_iam_neither_renames_nor_deletes_a_client():
    clients = IdentityClients()
    iam = clients.make_client("iam", check=False)
    iam.create_user(UserName="nas")
    store = clients.credentials
    store.replace_identities(add_certificate(store.identities, "user/nas", ClientCertificate(b"nas", 2**50), 0))
    with pytest.raises(ClientError, match="cannot be renamed"):
        iam.update_user(UserName="nas", NewUserName="other")
    with pytest.raises(ClientError, match="DeleteConflict"):
        iam.delete_user(UserName="nas")
    iam.put_user_policy(UserName="nas", PolicyName="kmip", PolicyDocument=IDENTITY_POLICY_FOR_KMIP_CLIENTS)
    store.replace_identities(remove_certificates(store.identities, "user/nas", None))
    with pytest.raises(ClientError, match="cannot be renamed"):
        iam.update_user(UserName="nas", NewUserName="other")


@pytest.mark.parametrize(("days", "words"), [(31, None), (29, "expires in 29 days"), (-1, "has expired")])
def test_status_warns_thirty_days_before_a_certificate_expires(days, words):
    samples = (
        metrics.KMIP_CERTIFICATE_EXPIRY_METRIC.sample(days * 86_400, "nas"),
        metrics.CERTIFICATE_EXPIRY_METRIC.sample(days * 86_400),
    )
    for find_warnings in (status.find_client_warnings, status.find_service_warnings):
        warnings = find_warnings(MonitoringReport("", samples), 0)
        assert [words in warning.what for warning in warnings] == ([] if words is None else [True])


def test_a_role_gets_no_certificate():
    role = Identity("arn:aws:iam::111122223333:role/app", "AROA" + "A" * 17)
    with pytest.raises(OperatorError, match="user"):
        add_certificate((role,), role.arn, SimpleNamespace(der=b"certificate", expires=2), 1)


def test_restoring_the_policy_shows_the_narrower_one_that_it_replaces(capsys):
    assert run_kmip_command("add-client", "nas", "--output", "nas") == 0
    assert run_kmip_command("restore-policy", "nas") == 0
    assert "removed" not in capsys.readouterr().err
    store = open_store()
    root, user = store.identities
    narrower = '{"Statement":{"Effect":"Deny","Action":"kms:Decrypt","Resource":"*"}}'
    store.replace_identities((root, replace(user, policies=(narrower,))))
    assert run_kmip_command("restore-policy", "nas") == ExitStatus.REFUSED
    assert open_store().identities[1].policies == (narrower,)
    assert run_kmip_command("restore-policy", "nas", "--yes") == 0
    assert narrower in capsys.readouterr().err
