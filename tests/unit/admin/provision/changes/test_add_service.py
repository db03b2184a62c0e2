"""``keystead host add-service`` leaves a host as ``keystead init`` would have made it with that service."""

import json
import shutil
import stat
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.domain import files
from keystead.admin.provision.setup.deployment_targets import KubernetesTarget
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.backup.state import copy_mark
from keystead.cli.app import run_cli
from keystead.core.domain.state import Permission
from keystead.errors import UsageError
from keystead.host.config import production
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.other_hosts import PeerHost, PeerHostAddresses, add_other_hosts
from keystead.host.config.schema import KmipConfiguration
from keystead.host.config.toml_io import load
from keystead.host.endpoint import read_endpoint_file
from keystead.host.terminal import ExitStatus
from keystead.primitives.openssh import OperatorPublicKey
from tests.certificates import create_localhost_certificate
from tests.unit.admin.provision.host_files import DATABASE, apply_settings, make_host, read_all, read_configurations

OPTIONS = {
    "storage": ("--object-store", "https://s3.example", "--object-store-credentials", "access-key"),
    "identity": (),
    "kmip": ("--kmip-port", "5697"),
    "events": (),
    "fetcher": ("--issuer-host", "issuer.example"),
    "audit": ("--audit-archive", "syslog+tls://logs.example", "--audit-keep", "7"),
}
INIT_OPTIONS = OPTIONS | {"identity": ("--identity",), "events": ("--events",), "kmip": ("--kmip", *OPTIONS["kmip"])}


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("access-key").write_text("id\nsecret\n")
    Path("password").write_text("of the database\n")


def run_add_service(root: Path, service: str, *options: str) -> int:
    return run_cli(["host", "add-service", service, "--root", str(root), *(options or OPTIONS.get(service, ()))])


@pytest.mark.parametrize("services", [*([name] for name in OPTIONS), list(OPTIONS), list(OPTIONS)[::-1]], ids="+".join)
@pytest.mark.slow
def test_the_host_is_as_if_it_had_been_set_up_with_the_services(services: list[str]) -> None:
    later = make_host("later")
    for service in services:
        assert run_add_service(later, service) == 0
        Path("1-add-operator.request").unlink(missing_ok=True)
    at_once = make_host("at-once", *(option for service in services for option in INIT_OPTIONS[service]))
    assert read_configurations(later) == read_configurations(at_once)
    assert read_all(at_once).keys() <= read_all(later).keys()
    first, second = (replace(read_endpoint_file(root / "var/lib/keystead"), ca_bundle="") for root in (later, at_once))
    assert first == second


@pytest.mark.parametrize(
    ("service", "permission"),
    [("storage", Permission.SERVE), ("identity", Permission.IDENTIFY), ("kmip", Permission.KMIP)],
)
@pytest.mark.slow
def test_the_request_admits_the_key_under_the_name_of_the_host(
    service: str, permission: Permission, capsys: pytest.CaptureFixture[str]
) -> None:
    root = make_host("host")
    capsys.readouterr()
    assert run_add_service(root, service, *OPTIONS[service], "--json", "--output", "request") == 0
    printed = capsys.readouterr()
    assert json.loads(printed.out)["changes"]["compare"][0]["fingerprint"] in printed.err
    operator = files.read_request(Path("request"))[1].change.operator
    folder = root / "var/lib/keystead" / service
    assert (operator.name, operator.permissions) == (f"host-a-{service}", (permission,))
    assert operator.public_key == OperatorPublicKey.from_line((folder / "operator_key.pub").read_text())
    assert {stat.S_IMODE(path.stat().st_mode) for path in folder.iterdir()} == {0o600}
    shares_tls_key = (folder / "tls.key").read_bytes() == (folder.parent / "cryptography/tls.key").read_bytes()
    assert not shares_tls_key


@pytest.mark.parametrize("service", OPTIONS)
@pytest.mark.slow
def test_a_repetition_completes_an_interrupted_command_with_the_same_keys(service: str) -> None:
    root = make_host("host")
    shutil.copy(root / "etc/keystead/applied/settings.json", "settings.json")
    assert run_add_service(root, service) == 0
    complete = read_all(root)
    shutil.copy("settings.json", root / "etc/keystead/applied")
    Path("1-add-operator.request").unlink(missing_ok=True)
    assert run_add_service(root, service) == 0
    assert read_all(root) == complete


def test_key_stores_are_in_the_database_that_continuous_backups_read(capsys: pytest.CaptureFixture[str]) -> None:
    root = make_host("host")
    (root / "etc/keystead/key-stores.toml").touch()
    assert run_add_service(root, "keystores") == 0
    password = "var/lib/keystead/keystores/pgpass"
    assert read_configurations(root)["keystores"]["register"] == f"{DATABASE}&passfile=/{password}"
    assert "of the database" in (root / password).read_text()
    assert "continuous backups miss" not in capsys.readouterr().err

    assert apply_settings(root, '[overrides.keystores]\nregister = ""') == 0
    assert run_add_service(root, "keystores") == 0
    assert "continuous backups miss" in capsys.readouterr().err


@pytest.mark.parametrize(("options", "days"), [((), 5), (("--audit-keep", "30"), 30)])
def test_only_an_explicit_option_replaces_a_setting(options, days) -> None:
    root = make_host("host")
    assert apply_settings(root, "audit_keep = 5") == 0
    assert run_add_service(root, "audit", "--audit-archive", "/archive", *options) == 0
    assert read_configurations(root)["module-2"].get("audit_keep", 30) == days


def test_only_a_new_key_store_service_announces_the_preview(capsys):
    root = make_host("host")
    (root / "etc/keystead/key-stores.toml").touch()
    assert run_add_service(root, "keystores") == 0
    assert "key stores are a preview" in capsys.readouterr().err
    assert run_add_service(root, "keystores") == 0
    assert "a preview" not in capsys.readouterr().err


def test_a_new_key_store_service_in_a_copy_is_a_copy() -> None:
    root = make_host("host")
    copy_mark.mark_as_restored(root / "var/lib/keystead")
    (root / "etc/keystead/key-stores.toml").touch()
    assert run_add_service(root, "keystores") == 0
    assert copy_mark.has_originals_key_stores(root / "var/lib/keystead")


def test_modules_trust_a_new_key_store_service() -> None:
    root = make_host("host", *OPTIONS["storage"])
    (root / "etc/keystead/key-stores.toml").write_text('proxies = { "xks.example" = "192.0.2.2:443" }\n')
    assert run_add_service(root, "keystores") == 0
    found = read_configurations(root)
    assert found["module-1"]["key_stores"] == ["/etc/keystead/keystores.pub"]
    assert found["authentication"]["key_stores"] == ["/etc/keystead/keystores.pub"]
    for role in ("cryptography", "storage"):
        assert found[role]["regions"][0]["key_stores"] == found["keystores"]["listen"]
    assert (root / "etc/keystead/keystores.pub").exists()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("storage", "--object-store", "s3.example", "--object-store-credentials", "access-key"), "not the URL"),
        (("storage", "--object-store", "https://s3.example", "--object-store-credentials", "none"), "cannot read"),
        (("identity", "--identity-tls-cert", "/etc/identity.pem"), "a certificate and its key"),
        (("kmip", "--kmip-tls-cert", "/etc/kmip.pem"), "a certificate and its key"),
        (("kmip", "--kmip-tls-cert", "kmip.pem", "--kmip-tls-key", "kmip.key"), "absolute paths"),
        (("kmip", "--kmip-tls-name", "https://kmip.example"), "not a host name"),
        (("kmip", "--kmip-port", "7600"), "cannot both use port 7600"),
        (("audit", "--audit-archive", "relative"), "absolute path"),
        (("fetcher", "--issuer-host", "other.example"), "already has the fetcher service"),
        (("audit", "--audit-archive", "/archive\nUser=root"), "cannot be printed"),
        (("keystores",), "key-stores.toml"),
    ],
)
@pytest.mark.slow
def test_bad_input_changes_nothing(
    arguments: tuple[str, ...], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    root = make_host("host", *OPTIONS["fetcher"])
    before = read_all(root)
    assert run_add_service(root, *arguments) != 0
    assert message in capsys.readouterr().err
    assert read_all(root) == before


def test_the_identity_service_never_shares_the_key_of_the_front_end(capsys: pytest.CaptureFixture[str]) -> None:
    root = make_host("host")
    certificate, key = (f"/{path.relative_to(root)}" for path in create_localhost_certificate(root / "etc"))
    own = ("--tls-cert", certificate, "--tls-key", key, "--replace-authority")
    assert run_cli(["host", "endpoint", "--root", str(root), *own]) == 0
    for service in ("identity", "kmip"):
        options = (f"--{service}-tls-cert", certificate, f"--{service}-tls-key", key)
        assert run_add_service(root, service, *options) == ExitStatus.USAGE
        assert f"the {service} service needs its own TLS key" in capsys.readouterr().err


def test_a_host_without_the_kmip_service_has_no_trace_of_it() -> None:
    root = make_host("host", "--identity", "--events")
    for path, content in read_all(root).items():
        assert "kmip" not in str(path)
        names_paths = path.name in {"keystead.toml", "settings.json", "certificates.json"}
        assert b"kmip" not in content or names_paths or path.name in {"passwd", "group"}, path


def test_kubernetes_gets_a_certificate_for_the_name_of_the_kmip_service() -> None:
    fields = dict.fromkeys(("region", "account_id", "database_password"))
    server = TlsServerSettings(port=5696, tls_names=("kmip.example",))
    options = HostOptions(
        layout=production.DeploymentLayout.KUBERNETES,
        root=Path("new"),
        modules=2,
        database=DATABASE,
        kmip=server,
        **fields,
    )
    assert options.plan_server_certificates() == {"kmip": ("kmip.example", "keystead-kmip")}
    for changed in ({"port": 5697}, {"tls_cert": Path("/kmip.pem")}):
        with pytest.raises(UsageError, match="omit --kmip-"):
            KubernetesTarget().check_options(replace(options, kmip=replace(server, **changed)))


def test_the_kmip_service_uses_the_modules_and_authentication_services_of_other_hosts() -> None:
    root = make_host("host", "--kmip")
    configuration = load(root / "etc/keystead/kmip.toml", KmipConfiguration)
    others = PeerHostAddresses("unix:HOST/ROLE", [PeerHost("host-b", "192.0.2.2:7601", ["module-1"])])
    joined = add_other_hosts(configuration, others)
    assert configuration.hosts == str(production.HOSTS_FILE)
    assert joined.remote_authentication == ["unix:host-b/authentication"]
    assert joined.regions[0].remote_modules == ["unix:host-b/module-1"]


def test_a_port_for_a_service_that_exists_is_not_ignored_silently(capsys: pytest.CaptureFixture[str]) -> None:
    root = make_host("host", *INIT_OPTIONS["kmip"])
    capsys.readouterr()
    assert run_add_service(root, "kmip", "--kmip-port", "5698") == ExitStatus.REFUSED
    assert "already has the kmip service, and this would change kmip.port: 5697 -> 5698" in capsys.readouterr().err
