"""``keystead init`` moves the files of a data directory to where each role of a production host has its own."""

import json
import os
import shutil
import sqlite3
import ssl
import stat
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import msgspec
import pytest
from asyncpg import connect_utils

from keystead.admin.common.systemd_units import format_write_access
from keystead.admin.iam.principals import create_access_key, read_identity_store
from keystead.admin.provision.setup.deployment_targets import (
    DEPLOYMENT_TARGETS,
    ContainerTarget,
    SystemdTarget,
    require_database_without_keys,
)
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.admin.provision.setup.init import initialize_host
from keystead.admin.provision.setup.install_files import create_runtime_directories
from keystead.admin.provision.setup.join_hosts import JOIN_REQUEST_FILE, HostJoinRequest, Invitation, join_domain
from keystead.admin.provision.setup.production_host import write_database_password
from keystead.admin.repository.move import move_repository
from keystead.backup.state import copy_mark
from keystead.core.domain.fingerprints import compute_host_fingerprint
from keystead.core.domain.state import Permission
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UsageError
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.other_hosts import PeerHost
from keystead.host.config.production import (
    CONTAINER_USER_AND_GROUP_IDS,
    INSTALL_STAGING_DIRECTORY,
    DeploymentLayout,
    ProductionSettings,
    UnixUsersAndGroups,
)
from keystead.host.config.schema import (
    AuditConfiguration,
    AuthenticationConfiguration,
    CoordinatorConfiguration,
    CryptographyConfiguration,
    DeviceConfiguration,
    HardwareSecurityModule,
    IdentityConfiguration,
    StorageConfiguration,
)
from keystead.host.config.toml_io import load
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.endpoint import RootCredentials, reject_production_data_directory, write_credentials
from keystead.host.listener import ReloadableCertificate
from keystead.host.service_names import read_module_list, write_hsm_configuration, write_module_list
from keystead.identifiers import AccountId, DomainId
from keystead.output.printing import print_result
from keystead.persistence.engines import preflight, sqlite
from keystead.primitives.openssh import OperatorKey, OperatorPublicKey
from tests.certificates import create_localhost_certificate
from tests.simulators.identity_trail import initialize_authentication
from tests.simulators.parties import make_domain_member, make_person

pytestmark = pytest.mark.slow

ACCOUNT = AccountId("123456789012")
INSTALLATION_RECORD = Installation(account_id="123456789012", region="eu-central-1", domain="ab" * 32)
FILE_MODES = {
    "module-1/module.sealed": 0o600,
    "module-1/audit/1.log": 0o600,
    "module-4/module.sealed": 0o600,
    "coordinator/operator_key": 0o600,
    "authentication/last-use": 0o600,
    "cryptography/operator_key": 0o600,
    "domain/genesis": 0o644,
}


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return the root of a host on which this user is every user, with a complete data directory to be moved."""
    (tmp_path / "root" / "etc").mkdir(parents=True)
    for file, number in (("passwd", os.getuid()), ("group", os.getgid())):
        (tmp_path / "root" / "etc" / file).write_text(
            "".join(f"{name}:x:{number}:\n" for name in CONTAINER_USER_AND_GROUP_IDS)
        )
    directory = DataDirectory(tmp_path / "root" / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY)
    directory.prepare()
    directory.begin_initialization()
    for name in (*FILE_MODES, "operator/operator_key", "repository.sqlite", "repository.sqlite-wal"):
        (directory.path / name).parent.mkdir(parents=True, exist_ok=True)
        (directory.path / name).write_text(name)
    write_module_list(directory.path, ["module-1", "module-4"])
    write_credentials(directory.path, RootCredentials(*initialize_authentication(directory.path, ACCOUNT)))
    directory.complete_initialization(INSTALLATION_RECORD)
    return tmp_path / "root"


def make_host_options(root: Path, /, **changed: Any) -> HostOptions:
    """Return options with these changes."""
    chosen: dict[str, Any] = {
        "layout": DeploymentLayout.SYSTEMD,
        "root": root,
        "region": None,
        "account_id": None,
        "name": "",
        "modules": 2,
        "strict": True,
        "database": None,
        "database_password": None,
        "host": "127.0.0.1",
        "port": 7600,
        "tls_cert": None,
        "tls_key": None,
    }
    return HostOptions(**chosen | changed)


def run_init(root: Path, /, *, as_json: bool = True, **changed: Any) -> int:
    """Run the command with these options."""
    operator_key = changed.pop("operator_key", root.parent / "operator_key")
    credentials = changed.pop("credentials", None)
    return print_result(
        initialize_host(make_host_options(root, **changed), [operator_key], credentials), as_json=as_json
    )


def read_file_mode(path: Path) -> int:
    """Return the permissions of a file."""
    return stat.S_IMODE(path.stat().st_mode)


def test_a_new_host_is_the_original_where_it_is_installed(root: Path) -> None:
    """Its services have run in the staging directory."""
    state = root / "var" / "lib" / "keystead"
    copy_mark.record_first_place(state / INSTALL_STAGING_DIRECTORY / "coordinator")
    assert run_init(root) == 0
    assert not copy_mark.describe_copy(state)


def test_a_restored_host_with_hsms_is_a_copy_until_it_takes_over(
    root: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    state = root / "var" / "lib" / "keystead"
    (state / INSTALL_STAGING_DIRECTORY / "device-1").mkdir()
    copy_mark.mark_as_restored(state / INSTALL_STAGING_DIRECTORY)
    assert run_init(root) == 0
    assert copy_mark.has_originals_root_secrets(state)
    assert "init --take-over" in capsys.readouterr().err
    assert run_init(root, takes_over=True) == 0
    assert not copy_mark.describe_copy(state)


def test_a_restored_host_without_hsms_has_no_further_step(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    copy_mark.mark_as_restored(root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY)
    assert run_init(root) == 0
    assert "take-over" not in capsys.readouterr().err


def test_each_service_gets_its_own_files(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The database may be written by a group. The operator's key is in none of the directories."""
    assert run_init(root) == 0
    state = root / "var" / "lib" / "keystead"
    assert {name: read_file_mode(state / name) for name in FILE_MODES} == FILE_MODES
    shared = {"domain": 0o2775, "repository": 0o2770}
    folders = {path.name: read_file_mode(path) for path in state.iterdir() if path.is_dir() and path.name != "run"}
    assert folders == shared | dict.fromkeys(
        ("module-1", "module-4", "coordinator", "authentication", "cryptography"), 0o700
    )
    assert read_file_mode(state / "repository" / "keystead.sqlite-wal") == 0o660
    assert (root.parent / "operator_key").read_text() == "operator/operator_key"
    assert read_file_mode(root.parent / "operator_key") == 0o600
    report = json.loads(capsys.readouterr().out)
    assert report["credentials"] == str(root.parent / "credentials")


def read_root_keys(data: Path) -> dict[str, str]:
    return {key.id: key.secret.decode() for key in read_identity_store(data).identities[0].keys}


@pytest.mark.parametrize("as_json", [False, True])
def test_production_gets_a_new_root_key_in_a_private_file(root: Path, capsys, *, as_json: bool) -> None:
    """Also the trial's earlier key ends, which its credentials file no longer has. No secret is printed."""
    state = root / "var" / "lib" / "keystead"
    create_access_key(state / INSTALL_STAGING_DIRECTORY, "root")
    trial_keys = read_root_keys(state / INSTALL_STAGING_DIRECTORY)
    capsys.readouterr()
    assert run_init(root, as_json=as_json) == 0
    ((key_id, secret),) = read_root_keys(state).items()
    assert key_id not in trial_keys
    file = root.parent / "credentials"
    assert file.read_text() == f"[default]\naws_access_key_id = {key_id}\naws_secret_access_key = {secret}\n"
    assert read_file_mode(file) == 0o600
    shown = capsys.readouterr()
    assert secret not in shown.out + shown.err
    assert all(old_id in shown.err for old_id in trial_keys)


def test_the_credentials_of_an_earlier_installation_stay(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (root.parent / "credentials").write_text("earlier")
    assert run_init(root) == 0
    report = json.loads(capsys.readouterr().out)
    assert report["access_key_id"] in Path(report["credentials"]).read_text()
    assert (root.parent / "credentials").read_text() == "earlier"


def test_the_configuration_names_what_was_moved(root: Path) -> None:
    """Also the modules that a restored installation had."""
    run_init(root)
    folder = root / "etc" / "keystead"
    assert load(folder / "module-4.toml", ModuleConfiguration).strict
    coordinator = load(folder / "coordinator.toml", CoordinatorConfiguration)
    assert coordinator.modules == [f"unix:/run/keystead/module-{number}/socket" for number in (1, 4)]
    assert coordinator.domain == INSTALLATION_RECORD.domain
    assert load(folder / "cryptography.toml", CryptographyConfiguration).regions[0].region == INSTALLATION_RECORD.region


def test_the_state_directory_serves_operators_commands(root: Path) -> None:
    """They find the domain, the modules and the database there, but ``keystead up`` stays away."""
    run_init(root)
    state = root / "var" / "lib" / "keystead"
    assert DataDirectory(state).read_installation() == INSTALLATION_RECORD
    assert read_module_list(state) == ("module-1", "module-4")
    assert (state / "run" / "module-4.sock").readlink() == Path("/run/keystead/module-4/socket")
    assert (state / "repository.sqlite").read_text() == "repository.sqlite"
    with pytest.raises(ForbiddenError, match="run as separate users"):
        reject_production_data_directory(state)
    with pytest.raises(ForbiddenError, match="configures its own database"):  # the roles would go on with the old one
        move_repository("postgresql://localhost/keys", state)


def test_a_second_run_changes_nothing(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The access key stays, and another region is refused."""
    run_init(root)
    keys = read_root_keys(root / "var/lib/keystead")
    edited = root / "etc" / "keystead" / "module-1.toml"
    edited.write_text("edited")
    capsys.readouterr()
    assert run_init(root, as_json=False) == 0
    shown = capsys.readouterr()
    assert "no key and no setting was changed" in shown.err
    assert read_root_keys(root / "var/lib/keystead") == keys
    assert edited.read_text() == "edited"
    with pytest.raises(ForbiddenError, match="region eu-central-1"):
        run_init(root, region="us-east-1")


def test_an_interrupted_command_is_continued(root: Path) -> None:
    """A file in the way stops it halfway. It is never replaced, and without it the same command succeeds."""
    state = root / "var" / "lib" / "keystead"
    (state / "cryptography").mkdir()
    (state / "cryptography" / "operator_key").write_text("somebody else's")
    for _ in range(2):
        with pytest.raises(ForbiddenError, match="already has a file"):
            run_init(root)
        assert not (state / "installation.toml").exists()
    (state / "cryptography" / "operator_key").unlink()
    assert run_init(root) == 0
    assert {name: (state / name).read_text() for name in FILE_MODES} == {name: name for name in FILE_MODES}
    assert not (state / INSTALL_STAGING_DIRECTORY).exists()


def test_credentials_go_to_the_file_that_was_named(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """AWS clients read it, and nothing else has the secret."""
    target = root.parent / "root.credentials"
    run_init(root, as_json=False, credentials=target)
    (secret,) = read_root_keys(root / "var/lib/keystead").values()
    assert f"aws_secret_access_key = {secret}\n" in target.read_text()
    assert read_file_mode(target) == 0o600
    shown = capsys.readouterr()
    assert secret not in shown.out + shown.err
    assert not (root.parent / "credentials").exists()


@pytest.mark.parametrize("place", ["etc/keystead/coordinator.toml", "var/lib/keystead/module-1/module.sealed"])
def test_files_of_another_installation_are_left_alone(root: Path, place: str) -> None:
    """Nothing is founded among files whose record is missing."""
    (root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY).rename(root / "elsewhere")
    (root / place).parent.mkdir(parents=True, exist_ok=True)
    (root / place).write_text("")
    with pytest.raises(ForbiddenError, match="another installation"):
        run_init(root)
    assert not (root.parent / "operator_key").exists()


def test_missing_system_users_are_reported_with_how_to_create_them(root: Path) -> None:
    """Before anything is moved."""
    (root / "etc" / "passwd").write_text("root:x:0:0:root:/root:/bin/sh\n")
    with pytest.raises(NotFoundError, match="keystead-module") as refused:
        run_init(root)
    assert "systemd-sysusers" in refused.value.next_step
    assert (root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY / "module-1" / "module.sealed").exists()


def test_the_certificate_is_read_where_the_front_end_will_find_it(root: Path) -> None:
    """The endpoint has a name from the certificate."""
    create_localhost_certificate(root / "etc")
    certificate, key = Path("/etc/certificate.pem"), Path("/etc/key.pem")
    run_init(root, host="0.0.0.0", port=443, tls_cert=certificate, tls_key=key)  # noqa: S104 - not started
    configuration = load(root / "etc" / "keystead" / "cryptography.toml", CryptographyConfiguration)
    assert (configuration.port, configuration.tls_cert, configuration.tls_key) == (443, str(certificate), str(key))
    endpoint = json.loads((root / "var" / "lib" / "keystead" / "run" / "endpoint.json").read_text())
    assert endpoint["url"] == "https://localhost:443"


def test_a_certificate_can_be_made(root: Path) -> None:
    """Clients trust it as it is; only the front end can read its key."""
    names = ("localhost", "127.0.0.1")
    run_init(root, host="0.0.0.0", tls_names=names)  # noqa: S104 - not started
    configuration = load(root / "etc" / "keystead" / "cryptography.toml", CryptographyConfiguration)
    certificate, key = (root / str(one).removeprefix("/") for one in (configuration.tls_cert, configuration.tls_key))
    assert (read_file_mode(certificate), read_file_mode(key)) == (0o644, 0o600)
    context = ReloadableCertificate(str(certificate), str(key)).context
    trusting = ssl.create_default_context(cafile=str(certificate))  # noqa: TID251
    trusting.verify_flags |= ssl.VERIFY_X509_STRICT
    perform_tls_handshake(context, trusting, "localhost")
    perform_tls_handshake(context, trusting, "127.0.0.1")
    with pytest.raises(ssl.SSLCertVerificationError):
        perform_tls_handshake(context, trusting, "example.org")


def perform_tls_handshake(server: ssl.SSLContext, client: ssl.SSLContext, host: str) -> None:
    """Perform a TLS handshake in memory."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        client.wrap_bio(to_client, to_server, server_hostname=host),
        server.wrap_bio(to_server, to_client, server_side=True),
    )
    for end in ends * 2:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    assert ends[0].version() == "TLSv1.3"


@pytest.mark.parametrize("password", ["plain", "a:b", "a\\b", "a\\\\b\\:c", "#é %"])
def test_the_password_of_the_database_is_read_back(tmp_path: Path, password: str) -> None:
    """As the library of PostgreSQL's clients reads it, which knows no escapes in passwords."""
    (tmp_path / "password").write_text(f"{password}\n")
    write_database_password(tmp_path, tmp_path / "password", ["coordinator"])
    file = tmp_path / "coordinator" / "pgpass"
    assert read_file_mode(file) == 0o600
    found = connect_utils._read_password_from_pgpass(  # noqa: SLF001 - there is no public way
        passfile=file, hosts=["db.example"], ports=[5432], database="keystead", user="keystead"
    )
    assert found == password


def test_an_interruption_after_the_move_to_a_database_can_be_repeated(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The database has the keys of this host then. One that had some before is refused each time."""
    found: list[DomainId] = []

    async def require_usable(_: str, domain: DomainId | None) -> None:
        if found != ([] if domain is None else [domain]):
            raise ForbiddenError("the database has other keys", "")

    def move(*_: object) -> None:
        found.append(DomainId(bytes.fromhex(INSTALLATION_RECORD.domain)))
        raise KeyboardInterrupt

    monkeypatch.setattr(preflight, "require_usable_database", require_usable)
    monkeypatch.setattr(sqlite, "upgrade", lambda _: None)
    monkeypatch.setattr(DEPLOYMENT_TARGETS[DeploymentLayout.SYSTEMD], "move_database", move)
    database = "postgresql://keystead@127.0.0.1/keystead"
    found.append(DomainId(bytes.fromhex(INSTALLATION_RECORD.domain)))
    for _ in range(2):
        with pytest.raises(ForbiddenError, match="other keys"):
            run_init(root, database=database)
    found.clear()
    with pytest.raises(KeyboardInterrupt):
        run_init(root, database=database)
    assert run_init(root, database=database) == 0


def test_a_repository_with_keys_must_be_moved_to_the_database_first(tmp_path: Path) -> None:
    """Pods begin with an empty database, so a repository that has keys must be moved there first."""
    with closing(sqlite3.connect(tmp_path / "keys")) as connection:
        connection.execute("CREATE TABLE keys (key_id)")
        require_database_without_keys(tmp_path / "keys")
        connection.execute("INSERT INTO keys VALUES (1)")
        connection.commit()
    with pytest.raises(ForbiddenError, match="there are keys"):
        require_database_without_keys(tmp_path / "keys")


def test_containers_get_directories_for_their_sockets(root: Path) -> None:
    """As systemd makes them: others can reach a socket in them, but not list them."""
    accounts = UnixUsersAndGroups(
        dict.fromkeys(CONTAINER_USER_AND_GROUP_IDS, os.getuid()),
        dict.fromkeys(CONTAINER_USER_AND_GROUP_IDS, os.getgid()),
    )
    settings = ProductionSettings(domain="DOMAIN", region="REGION", modules={"module-1": False})
    create_runtime_directories(root, settings, accounts)
    assert not (root / "run" / "keystead" / "kmip").exists()
    create_runtime_directories(root, msgspec.structs.replace(settings, kmip=TlsServerSettings(port=5696)), accounts)
    assert read_file_mode(root / "run" / "keystead" / "kmip") == 0o710
    assert (
        read_file_mode(root / "run" / "keystead" / "module-1")
        == read_file_mode(root / "run" / "keystead" / "coordinator")
        == 0o710
    )


@pytest.mark.parametrize(
    ("changed", "kind"),
    [
        ({"host": "192.0.2.1"}, ForbiddenError),
        ({"tls_cert": Path("/etc/none.pem")}, UsageError),
        ({"tls_cert": Path("none.pem"), "tls_key": Path("none.key")}, UsageError),
        ({"tls_cert": Path("/none.pem"), "tls_key": Path("/none.key")}, OperatorError),
        ({"layout": DeploymentLayout.KUBERNETES}, UsageError),
        (
            {"layout": DeploymentLayout.KUBERNETES, "root": Path("/"), "database": "postgresql://db/keystead"},
            UsageError,
        ),
        ({"tls_cert": Path("/a.pem"), "tls_key": Path("/a.key"), "tls_names": ("localhost",)}, UsageError),
        ({"database": "keys.sqlite"}, UsageError),
        ({"database": "postgresql://one:secret@localhost/keys"}, UsageError),
        ({"database_password": Path("password")}, UsageError),
        ({"database": "postgresql://db/keys?sslrootcert=ca.pem"}, UsageError),
        ({"database": "postgresql://db/keys?sslrootcert=/etc/none.pem"}, NotFoundError),
        ({"database": "postgresql://db/keys?channel_binding=require"}, OperatorError),
        ({"name": "Host A"}, UsageError),
        ({"name": "coordinator"}, UsageError),
    ],
    ids=str,
)
def test_options_that_no_service_could_use_are_rejected_first(
    root: Path, changed: dict[str, Any], kind: type[OperatorError]
) -> None:
    """Nothing is moved, and no key is created."""
    with pytest.raises(kind) as refused:
        run_init(root, **changed)
    assert "secret" not in str(refused.value)
    assert not (root / "etc" / "keystead").exists()


def test_the_systems_authorities_are_not_taken_for_a_file(root: Path) -> None:
    with pytest.raises(NotFoundError, match=r"no file /none\.crl"):
        run_init(root, database="postgresql://db/keys?sslrootcert=system&sslcrl=/none.crl")


def test_a_host_cannot_join_a_kubernetes_installation(root: Path) -> None:
    """Their links are in the domain from the start."""
    invitation = Invitation(INSTALLATION_RECORD.domain, "", "", "", [], {})
    with pytest.raises(UsageError, match="does not support Kubernetes"):
        join_domain(make_host_options(root, layout=DeploymentLayout.KUBERNETES, name="host-b"), invitation)


def test_a_host_prints_its_fingerprint_again(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """People compare it later, when the output of the first call is gone."""
    run_init(root)
    host = PeerHost("host-b", "host-b.example:7601", ["module-1"])
    key = make_person("host-b", Permission.LINK).key.public_key.to_line("host-b")
    application = HostJoinRequest(
        INSTALLATION_RECORD.domain, host, make_domain_member("host-b-module-1"), {"link": key}
    )
    (root / "var" / "lib" / "keystead" / JOIN_REQUEST_FILE).write_bytes(msgspec.json.encode(application))
    capsys.readouterr()
    invitation = Invitation(INSTALLATION_RECORD.domain, "", "", "", [], {})
    assert (
        print_result(
            join_domain(make_host_options(root, name=host.name, address=host.address), invitation), as_json=True
        )
        == 0
    )
    printed = capsys.readouterr()
    assert json.loads(printed.out)["host_fingerprint"] == compute_host_fingerprint(application.build_change())
    assert compute_host_fingerprint(application.build_change()) in printed.err


def test_a_host_of_another_domain_is_not_reported_as_joined(root: Path) -> None:
    run_init(root)
    invitation = Invitation("cd" * 32, "", "", "", [], {})
    with pytest.raises(ForbiddenError, match=f"has data of the domain {INSTALLATION_RECORD.domain}"):
        join_domain(make_host_options(root, name="host-b", address="host-b.example:7601"), invitation)


def test_no_host_joins_hosts_whose_data_is_not_migrated(root: Path) -> None:
    shutil.rmtree(root / "var" / "lib" / "keystead" / "incoming")
    options = make_host_options(root, name="host-b", address="host-b.example:7601")
    invitation = Invitation(INSTALLATION_RECORD.domain, "", "", "", [], {"format-level": b"10"})
    with pytest.raises(ForbiddenError, match="data of format level 10"):
        join_domain(options, invitation)
    assert not (root / "etc" / "keystead").exists()


def test_no_host_joins_with_an_expired_certificate(root: Path) -> None:
    create_localhost_certificate(root, ends=1_600_000_000)
    tls = {"tls_cert": Path("/certificate.pem"), "tls_key": Path("/key.pem"), "given": frozenset({"--tls-cert"})}
    options = make_host_options(root, name="host-b", address="host-b.example:7601", **tls)
    with pytest.raises(ForbiddenError, match="expired at"):
        join_domain(options, Invitation(INSTALLATION_RECORD.domain, "", "", "", [], {}))


def test_the_operator_key_is_kept_apart(root: Path) -> None:
    """It would be in backups otherwise, and on the same disk."""
    with pytest.raises(UsageError, match="inside the services' state directory"):
        run_init(root, operator_key=root / "var" / "lib" / "keystead" / "operator_key")


def test_a_device_service_gets_its_pin_and_the_domain(root: Path) -> None:
    """Its user alone can read them. The module is told where it listens."""
    device = HardwareSecurityModule(str(root / "library.so"), "a token", str(root / "pin"), domain_keys=True)
    for path in (device.library, device.pin_file):
        Path(path).write_text("1234")
    state = root / "var" / "lib" / "keystead"
    write_hsm_configuration(state / INSTALL_STAGING_DIRECTORY / "module-4", device)
    with pytest.raises(ForbiddenError, match="container images do not include the HSM library"):
        run_init(root, layout=DeploymentLayout.CONTAINERS)
    run_init(root)
    configured = load(root / "etc" / "keystead" / "device-4.toml", DeviceConfiguration)
    assert (configured.token, configured.domain_keys) == ("a token", True)
    for name, content in ((configured.pin_file, "1234"), (configured.domain_file, INSTALLATION_RECORD.domain)):
        file = root / name.removeprefix("/")
        assert (file.read_text(), read_file_mode(file), file.parent) == (content, 0o600, state / "device-4")
    module = load(root / "etc" / "keystead" / "module-4.toml", ModuleConfiguration)
    assert (module.root_slot, module.device) == ("pkcs11", configured.listen)
    assert load(root / "etc" / "keystead" / "module-1.toml", ModuleConfiguration).root_slot == "file"


@pytest.mark.parametrize(("layout", "number"), [(DeploymentLayout.CONTAINERS, 2), (DeploymentLayout.SYSTEMD, 1)])
def test_devices_that_no_service_could_use_are_rejected(root: Path, layout: DeploymentLayout, number: int) -> None:
    """The images have no library of a manufacturer, and each module needs its own device."""
    with pytest.raises(UsageError) as refused:
        run_init(root, layout=layout, devices=(root / "device.toml",) * number)
    assert "--device" in refused.value.next_step


def test_a_storage_service_is_set_up_on_request(root: Path, tmp_path: Path) -> None:
    """It has its own key of the certificate, and the access key for the object store."""
    (tmp_path / "access").write_text("AKIAEXAMPLE\na secret\n".replace(" ", ""))
    key = root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY / "storage" / "operator_key"
    key.parent.mkdir()
    key.write_text("its key")
    run_init(
        root,
        object_store="https://s3.example",
        object_store_credentials=tmp_path / "access",
        tls_names=("keys.example",),
    )
    found = load(root / "etc" / "keystead" / "storage.toml", StorageConfiguration)
    assert (found.object_store, found.domain_name, found.port) == ("https://s3.example", "keys.example", 7680)
    state = root / "var" / "lib" / "keystead"
    for file in (found.operator_key, found.object_store_credentials, found.tls_key or ""):
        assert read_file_mode(state / Path(file).relative_to("/var/lib/keystead")) == 0o600
    ReloadableCertificate(str(root / "etc" / "keystead" / "storage.pem"), str(state / "storage" / "tls.key"))
    reached = json.loads((state / "run" / "endpoint.json").read_text())
    assert reached["storage"] == "https://keys.example:7680"


def test_an_identity_service_is_set_up_on_request(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The front end cannot read the key of its certificate. A domain that was founded without it has to list it."""
    run_init(root, identity=True, tls_names=("keys.example",), identity_names=("keys.example:7690",))
    found = load(root / "etc" / "keystead" / "identity.toml", IdentityConfiguration)
    assert found.names == ["keys.example:7690"]
    assert (found.port, found.tls_cert, found.domain) == (
        7690,
        "/etc/keystead/identity.pem",
        INSTALLATION_RECORD.domain,
    )
    state = root / "var" / "lib" / "keystead"
    for file in (found.operator_key, found.tls_key or ""):
        assert read_file_mode(state / Path(file).relative_to("/var/lib/keystead")) == 0o600
    ReloadableCertificate(str(root / "etc" / "keystead" / "identity.pem"), str(state / "identity" / "tls.key"))
    assert (state / "identity" / "tls.key").read_bytes() != (state / "cryptography" / "tls.key").read_bytes()
    reached = json.loads((state / "run" / "endpoint.json").read_text())
    assert reached["identity"] == "https://keys.example:7690"
    request = "add-operator identity /var/lib/keystead/identity/operator_key.pub --permission identify"
    assert request in json.loads(capsys.readouterr().out)["next"][-1]


def test_the_identity_service_has_a_certificate_of_its_own(root: Path) -> None:
    """With the front end's key, whoever controls that could pose as it."""
    create_localhost_certificate(root / "etc")
    certificate, key = Path("/etc/certificate.pem"), Path("/etc/key.pem")
    for given in (
        {"tls_cert": certificate, "tls_key": key},
        {"tls_cert": certificate, "tls_key": key, "identity_tls_cert": certificate, "identity_tls_key": key},
        {"identity_tls_cert": certificate},
    ):
        with pytest.raises(UsageError, match=r"impersonate|certificate and its key"):
            run_init(root, identity=True, **given)
    assert run_init(root, identity=True, identity_tls_cert=certificate, identity_tls_key=key) == 0


@pytest.mark.parametrize(
    ("url", "content", "changed", "message"),
    [
        ("s3.example", "id secret", {}, "URL of an object store"),
        ("https://s3.example", "id", {}, "does not contain an access key"),
        ("https://s3.example", "id secret", {"layout": DeploymentLayout.CONTAINERS}, "no storage service"),
        ("https://s3.example", "id secret", {}, "created without a storage service"),
    ],
    ids=["no scheme", "no secret", "containers", "existing domain"],
)
def test_a_storage_service_that_could_not_work_is_refused_first(
    root: Path, tmp_path: Path, url: str, content: str, changed: dict[str, Any], message: str
) -> None:
    """Before anything is moved."""
    (tmp_path / "access").write_text(content)
    with pytest.raises(OperatorError, match=message):
        run_init(root, object_store=url, object_store_credentials=tmp_path / "access", **changed)
    assert not (root / "etc" / "keystead").exists()


def test_stored_objects_are_not_thrown_away(root: Path) -> None:
    """The object store of ``keystead up`` has no unit."""
    objects = root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY / "object-store" / "objects"
    objects.mkdir(parents=True)
    with pytest.raises(ForbiddenError, match="would be lost"):
        run_init(root)
    assert objects.exists()
    assert not (root / "etc" / "keystead").exists()


def test_audit_trails_have_an_archiver_from_the_start(root: Path, tmp_path: Path) -> None:
    """Its unit may write to the directory; modules trust its key."""
    place = tmp_path / "an archive"
    place.mkdir()
    run_init(root, audit_archives=(str(place), "syslog+tls://logs.example"), audit_keep=7)
    folder = root / "etc" / "keystead"
    assert load(folder / "audit.toml", AuditConfiguration).destinations == [str(place), "syslog+tls://logs.example"]
    module = load(folder / "module-4.toml", ModuleConfiguration)
    assert (module.audit_listen, module.audit_keep) == ("unix:/run/keystead/audit/module-4.sock", 7)
    assert module.archiver == "/etc/keystead/audit.pub"
    authentication = load(folder / "authentication.toml", AuthenticationConfiguration)
    assert authentication.audit_listen == "unix:/run/keystead/audit-authentication/authentication.sock"
    for offered in (module.audit_listen, authentication.audit_listen):
        assert Path(str(offered).removeprefix("unix:")).match(load(folder / "audit.toml", AuditConfiguration).trails)
    key = OperatorKey.load((root / "var" / "lib" / "keystead" / "audit" / "operator_key").read_bytes())
    assert OperatorPublicKey.from_line((folder / "audit.pub").read_text()) == key.public_key
    drop_in = root / "etc" / "systemd" / "system" / "keystead-audit.service.d" / "archive.conf"
    assert drop_in.read_text().endswith(format_write_access(Path(place)))


@pytest.mark.parametrize(
    ("changed", "message"),
    [
        ({"audit_archives": ("archive",)}, "absolute path"),
        ({"audit_archives": ("ftp://example",)}, "neither an archive"),
        ({"audit_archives": ("archive",), "layout": DeploymentLayout.CONTAINERS}, "absolute path"),
        (
            {"audit_archives": ("/archive",), "layout": DeploymentLayout.KUBERNETES, "database": "postgresql://db/a"},
            "cannot be a directory",
        ),
    ],
    ids=["relative", "unknown", "containers", "pods"],
)
def test_an_archive_that_cannot_be_used_is_refused_first(root: Path, changed: dict[str, Any], message: str) -> None:
    """Before anything is moved."""
    with pytest.raises(UsageError) as refused:
        run_init(root, **changed)
    assert message in f"{refused.value} {refused.value.next_step}"
    assert not (root / "etc" / "keystead").exists()


def test_a_named_host_gets_a_key_for_its_link(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Which the domain of existing data does not list yet: the command that asks for it is named."""
    run_init(root, name="host-a")
    key = root / "var" / "lib" / "keystead" / "link" / "operator_key"
    assert read_file_mode(key) == 0o600
    following = json.loads(capsys.readouterr().out)["next"]
    assert "add-operator host-a /var/lib/keystead/link/operator_key.pub --permission link" in following[-1]


def test_data_that_was_in_production_needs_no_access_key(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Only the register of principals has it there, and backups have what is there."""
    (root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY / "credentials").unlink()
    (root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY / "operator" / "operator_key").unlink()
    assert run_init(root, as_json=False, credentials=root.parent / "credentials") == 0
    shown = capsys.readouterr()
    assert "access key      as before" in shown.out
    assert "operator's key  where you keep it" in shown.out
    assert not (root.parent / "credentials").exists()


@pytest.fixture
def victim(root: Path) -> Path:
    """Return a file that only root may read."""
    file = root / "elsewhere" / "only-roots"
    file.parent.mkdir()
    file.write_text("secret")
    file.chmod(0o600)
    return file


@pytest.mark.parametrize("name", ["audit", "audit/keys", "audit/operator_key", "module-1/audit", "domain/genesis"])
def test_no_symlink_in_a_service_directory_is_followed(root: Path, victim: Path, name: str) -> None:
    """Whoever has captured the role could place it there, to get what it leads to: root changes owners."""
    link, changed = root / "var" / "lib" / "keystead" / name, victim.stat().st_ctime_ns
    link.parent.mkdir(exist_ok=True)
    link.symlink_to(victim.parent if link.name == "audit" else victim)
    with suppress(ForbiddenError):
        run_init(root, audit_archives=("syslog+tls://logs.example",))
    assert victim.stat().st_ctime_ns == changed
    assert list(victim.parent.iterdir()) == [victim]


@pytest.mark.parametrize("is_hard", [True, False])
def test_no_symlink_in_the_data_of_another_user_is_followed(root: Path, victim: Path, *, is_hard: bool) -> None:
    """It may be the data directory of somebody who may not read what root may."""
    link = root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY / "domain" / "notes"
    if is_hard:
        link.hardlink_to(victim)
    else:
        link.symlink_to(victim)
    with pytest.raises(ForbiddenError, match=r"is a (symbolic )?link"):
        run_init(root)
    assert read_file_mode(victim) == 0o600


def test_a_data_directory_elsewhere_is_refused(root: Path) -> None:
    """Its owner could change it meanwhile."""
    incoming = root / "var" / "lib" / "keystead" / INSTALL_STAGING_DIRECTORY
    incoming.rename(root / "elsewhere")
    incoming.symlink_to(root / "elsewhere")
    with pytest.raises(ForbiddenError, match=r"is a (symbolic )?link"):
        run_init(root)


def locate_original_key(root: Path) -> Path:
    return root / "var/lib/keystead" / INSTALL_STAGING_DIRECTORY / "operator/operator_key"


@pytest.mark.parametrize("was_copied", [False, True])
def test_secrets_are_on_the_disk_before_their_originals_are_overwritten(root, monkeypatch, was_copied) -> None:
    original, copy, credentials = locate_original_key(root), root.parent / "operator_key", root.parent / "credentials"
    if was_copied:
        copy.write_bytes(original.read_bytes())
    synced, fsync = [], os.fsync

    def record(descriptor: int) -> None:
        fsync(descriptor)
        synced.append((Path(f"/proc/self/fd/{descriptor}").readlink(), os.fstat(descriptor).st_ino))

    monkeypatch.setattr(os, "fsync", record)
    run_init(root, credentials=credentials)
    # An output file gets its name only after it is synced.
    names = {file.stat().st_ino: file for file in (copy, credentials)}
    synced = [names.get(inode, path) if path.parent == root.parent else path for path, inode in synced]
    expected = [copy, root.parent, original, credentials, root.parent]
    assert [path for path in synced if path in expected] == expected


def test_the_operator_key_cannot_go_through_a_symlink_into_the_directory_that_is_removed(root: Path) -> None:
    link = root.parent / "link"
    link.symlink_to(locate_original_key(root).parent)
    with pytest.raises(UsageError, match="inside the services' state directory"):
        run_init(root, operator_key=link / "copy")


def test_a_run_that_was_interrupted_after_overwriting_the_operator_key_is_continued(root: Path) -> None:
    copy = locate_original_key(root).rename(root.parent / "operator_key")
    locate_original_key(root).write_bytes(bytes(copy.stat().st_size))
    assert run_init(root) == 0
    assert copy.read_text() == "operator/operator_key"


@pytest.mark.parametrize(("volumes", "expected"), [((1, 2), "module-2"), ((1, 2, 4), "module-4"), ((), "module-4")])
def test_a_module_without_a_container_takes_an_unused_one(root: Path, monkeypatch, volumes, expected) -> None:
    monkeypatch.setattr(ContainerTarget, "read_accounts", SystemdTarget.read_accounts)  # which needs no root
    state = root / "var" / "lib" / "keystead"
    for number in volumes:
        (state / f"module-{number}").mkdir()
    lost = state / INSTALL_STAGING_DIRECTORY / "module-2"
    lost.mkdir()
    (lost / "module.sealed").write_text("of a lost module")
    run_init(root, layout=DeploymentLayout.CONTAINERS)
    assert read_module_list(state) == ("module-1", expected)
    assert (state / expected / "module.sealed").read_text() == "module-4/module.sealed"
    assert (root / "etc" / "keystead" / f"{expected}.toml").exists()
