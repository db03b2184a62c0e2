"""The roles that only some hosts have, under systemd and by their pages."""

import json
import socket
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from cryptography.x509 import DNSName

from keystead.client.client_model import write_model
from keystead.host.config.schema import KMIP_PORT
from tests import object_store
from tests.acceptance.kmip_probes import (
    read_all_objects,
    store_secret,
)
from tests.acceptance.kmip_setup import KmipClientFiles
from tests.acceptance.probes import TIMEOUT_SECONDS, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.web_identity import AUDIENCE
from tests.certificates import create_localhost_certificate
from tests.hosts import images, joining, own_database, pages
from tests.hosts.hsms import (
    HSM_PAGE,
    KEY_STORE_PAGE,
    TOKEN_DIRECTORY,
    create_connected_key_store,
    grant_token_access,
    prepare_hsm,
    write_key_store_files,
)
from tests.hosts.joining import approve, wait_for_status
from tests.hosts.machines import Machine
from tests.hosts.one_host import OPERATOR_KEYS, PUBLIC_LISTEN_OPTIONS, add_module, set_up_host
from tests.hosts.pages import substitute
from tests.hosts.site import CLIENT_ADDRESS, Ciphertext, Site
from tests.simulators.identity_provider import IdentityProvider

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]

OBJECT_STORE_URL = f"http://{CLIENT_ADDRESS}:{object_store.PORT}"
OBJECT_STORE_CREDENTIALS = f"{object_store.ACCESS_KEY}\n{object_store.SECRET}\n"
STORAGE_PORT = 7680
BUILTIN_DATABASE_OPTIONS = " --own-database --name host-a --address host-a.example:7601"
RENEWAL_DOCS_SECTION = ("tls.md", "Renew the certificate")


@pytest.fixture
def site_with_object_store(site: Site, tmp_path: Path) -> Iterator[Site]:
    """Return a site that has an object store."""
    with object_store.running_object_store(tmp_path / "store", CLIENT_ADDRESS):
        yield site


def require_objects_outlast_a_power_cut(site: Site, host: Machine) -> None:
    s3 = site.create_client(host.name, service="s3", port=STORAGE_PORT, s3={"addressing_style": "path"})
    retry_until_success(lambda: s3.create_bucket(Bucket="kept"))
    retry_until_success(lambda: s3.put_object(Bucket="kept", Key="old", Body=b"content"))
    host.lose_power()
    host.boot()
    assert retry_until_success(lambda: s3.get_object(Bucket="kept", Key="old"))["Body"].read() == b"content"
    assert "problem:" not in wait_for_status(host, "keys can be used")


def test_a_host_is_set_up_with_a_storage_service(site_with_object_store: Site) -> None:
    host = site_with_object_store.create_machine("host-a")
    host.write("access-key", OBJECT_STORE_CREDENTIALS, 0o600)
    installing, founding, *_ = pages.read_commands("store-objects.md", "Under systemd")
    site_with_object_store.type_command(host, f"cd {images.CHECKOUT} && {installing}")
    site_with_object_store.type_command(
        host, substitute(founding, {"https://s3.example": OBJECT_STORE_URL}) + PUBLIC_LISTEN_OPTIONS
    )
    site_with_object_store.add_serving_host(host)
    require_objects_outlast_a_power_cut(site_with_object_store, host)


@pytest.mark.parametrize("database", ["", BUILTIN_DATABASE_OPTIONS], ids=["sqlite", "own database"])
def test_a_host_gets_a_storage_service_later(site_with_object_store: Site, database: str) -> None:
    host = set_up_host(site_with_object_store, database)
    host.write("access-key", OBJECT_STORE_CREDENTIALS, 0o600)
    installing, _, adding = pages.read_commands("store-objects.md", "Under systemd")
    site_with_object_store.type_command(host, f"cd {images.CHECKOUT} && {installing}")
    approve(site_with_object_store, host, substitute(adding, {"https://s3.example": OBJECT_STORE_URL}), OPERATOR_KEYS)
    require_objects_outlast_a_power_cut(site_with_object_store, host)


def test_a_host_with_its_own_database_gets_a_kmip_service_later(site: Site, tmp_path: Path) -> None:
    host = set_up_host(site, BUILTIN_DATABASE_OPTIONS)
    assert not host.run("find /etc/keystead /var/lib/keystead /run/keystead -name '*kmip*'")
    adding_service, adding_client = pages.read_commands("kmip.md", "Under systemd")
    approve(site, host, f"{adding_service} --kmip-tls-name host-a.example", OPERATOR_KEYS)
    assert "host-a.example" in site.type_command(host, adding_client)
    paths = [tmp_path / name for name in ("client.pem", "client.key", "ca.pem")]
    for path in paths:
        path.write_bytes(host.read(f"ceph/{path.name}"))
    files = KmipClientFiles("host-a.example", KMIP_PORT, *paths, "", "")
    objects = retry_until_success(lambda: store_secret(files))
    # On a new host, the services share one database user until the agent has activated their own.
    wait_until(lambda: not host.try_run(f"test -e {own_database.PUBLIC_DIRECTORY}/users-active").returncode)
    host.lose_power()
    host.boot()
    assert objects.items() <= retry_until_success(lambda: read_all_objects(files)).items()
    assert "keystead_kmip" in own_database.query(host, "SELECT usename FROM pg_stat_activity").split()
    wait_until(lambda: "kmip" not in wait_for_status(host, "keys can be used"))


def test_a_host_is_set_up_with_hsms_and_gets_another_one(site: Site) -> None:
    host = site.create_machine("host-a")
    prepare_hsm(site, host, "keystead")
    for name in ("first.toml", "second.toml"):
        host.write(name, pages.read_listings(HSM_PAGE, "Prepare", "toml")[0])
    (options,) = (
        one.removeprefix("keystead up") for one in pages.read_commands(HSM_PAGE, "Use HSMs in a new installation")
    )
    site.type_command(host, f"keystead init --operator-key operator_key{options}{PUBLIC_LISTEN_OPTIONS}")
    grant_token_access(host, "keystead-device@")
    host.run("systemctl enable --now keystead.target")
    site.add_serving_host(host)
    old = Ciphertext(site, Origin="AWS_CLOUDHSM", CustomKeyStoreId="hsm")

    host.run("cp first.toml third.toml")
    add_module(site, host, *pages.read_commands(HSM_PAGE, "Add a module with an HSM under systemd"))
    assert site.type_command(host, "keystead domain show").count("root secret in pkcs11 with domain keys") == 3
    host.lose_power()
    host.boot()
    wait_for_status(host, "3, 3 of them live")
    old.require_decrypted()


def test_a_module_stores_its_root_secret_in_the_memory_of_other_modules(site: Site) -> None:
    host = set_up_host(site)
    old = Ciphertext(site)
    page = ("keep-root-secrets-in-memory.md", "With systemd or another service manager")
    add_module(site, host, *pages.read_commands(*page))
    assert "module-3  active  root secret in memory" in site.type_command(host, "keystead domain show")
    wait_until(lambda: "root secret kept" in host.run("journalctl -u keystead-module@3"))
    host.run("systemctl restart keystead-module@3")
    wait_for_status(host, "3, 3 of them live")
    host.run("systemctl stop keystead-module@1 keystead-module@2")
    old.require_decrypted()


def add_key_store_service(site: Site, host: Machine) -> None:
    """Do all that the page says for one host."""
    prepare_hsm(site, host, "payments")
    write_key_store_files(host)
    grant_token_access(host, "keystead-keystores")
    site.type_section(host, KEY_STORE_PAGE, "Under systemd")


def make_hsm_ciphertext(site: Site) -> Ciphertext:
    """Return one under a key in a new key store."""
    store = create_connected_key_store(site.create_client(next(iter(site.hosts))))
    return Ciphertext(site, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)


def test_a_host_gets_a_key_store_service(site: Site) -> None:
    host = set_up_host(site)
    add_key_store_service(site, host)
    old = make_hsm_ciphertext(site)
    host.lose_power()
    host.boot()
    old.require_decrypted()


def test_key_stores_that_are_added_later_are_in_continuous_backups(site: Site) -> None:
    site.share_directories("/mnt/backup", "/mnt/archive")
    host = own_database.create_machine(site, "host-a")
    init, setup = pages.read_commands("production.md", "3. Set up the host")
    site.type_command(host, f"{init} --own-database --name host-a --address host-a.example:7601\n{setup}")
    site.add_serving_host(host)
    add_key_store_service(site, host)
    old = make_hsm_ciphertext(site)
    host.run("systemctl restart keystead-keystores")
    old.require_decrypted()
    assert "continuous backups miss" not in host.try_run("keystead status --check").stdout
    assert own_database.query(host, "SELECT count(*) FROM registers WHERE name = 'key-stores'") == "1"
    host.run("keystead backup drill --recovery-key recovery.key")


def test_the_key_store_service_of_another_host_takes_over(site: Site) -> None:
    """Both have a copy of one token, as two clients of one cluster of HSMs have."""
    site.start_database()
    first, second = hosts = [site.create_machine(name) for name in joining.HOST_NAMES[:2]]
    joining.create_domain(site, first)
    joining.join(site, second, first, joining.invite(site, first))
    site.query(pages.read_listings("postgresql.md", "Keep keys in PostgreSQL", "sql")[2], "keystead")
    site.query("ALTER USER keystead_key_stores PASSWORD 'of key stores'")
    for host in hosts:
        add_key_store_service(site, host)
    for host, other in (hosts, hosts[::-1]):
        host.write("/etc/keystead/other.pub", other.read("/etc/keystead/keystores.pub"))
        passwords = "/var/lib/keystead/keystores/pgpass"
        host.write(passwords, "*:*:*:keystead_key_stores:of key stores\n", 0o600, "keystead-keystores")
        url = site.format_database_url("keystead_key_stores")
        host.apply(
            '[overrides.module]\nkey_stores = ["/etc/keystead/keystores.pub", "/etc/keystead/other.pub"]\n'
            f'[overrides.keystores]\nregister = "{url}&passfile={passwords}"'
        )
        host.run("systemctl restart keystead.target")
    old = make_hsm_ciphertext(site)
    lost, left = hosts if first.run(f"find {TOKEN_DIRECTORY} -name '*.object' ! -name token.object") else hosts[::-1]
    left.run(
        f"rm -r {TOKEN_DIRECTORY}/* && tar --extract --absolute-names --directory /", lost.read_archive(TOKEN_DIRECTORY)
    )
    site.hosts.pop(lost.name).lose_power()
    old.require_decrypted()


def test_a_host_gets_an_event_reader_later(site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After their restart, the modules serve before the coordinator has told them the format level."""
    host = set_up_host(site)
    old = Ciphertext(site)
    wait_for_status(host, "2, 2 of them live")
    host.run("systemctl stop keystead-coordinator")
    _, setting_up = pages.read_blocks("audit-trail.md", "Let accounts look up their events")
    site.type_command(host, setting_up)
    old.require_decrypted()
    host.run("systemctl start keystead-coordinator")
    write_model(tmp_path)
    monkeypatch.setenv("AWS_DATA_PATH", str(tmp_path))
    own = site.create_client(host.name, service="keystead")
    decrypts = [{"AttributeKey": "EventName", "AttributeValue": "Decrypt"}]

    def look_up_in_all_modules():
        response = retry_until_success(lambda: own.lookup_events(LookupAttributes=decrypts))
        return None if response.get("ModulesAway") else response

    response = wait_until(look_up_in_all_modules)
    assert old.key in json.dumps(response["Events"], default=str), response
    assert "CompleteSince" not in response


def test_a_host_gets_a_fetcher_later(site: Site, tmp_path: Path) -> None:
    host = set_up_host(site)
    certificate = create_localhost_certificate(tmp_path)
    with host.network.enter():
        provider = IdentityProvider(certificate)
    with closing(provider):
        name = provider.url.removeprefix("https://")
        _, setting_up = pages.read_blocks("web-identity.md", "Fetch a provider's keys automatically")
        site.type_command(host, substitute(setting_up, {"token.actions.githubusercontent.com": name}))
        host.write("/etc/keystead/authorities.pem", certificate[0].read_bytes())
        host.apply('[overrides.fetcher]\nauthorities = "/etc/keystead/authorities.pem"')
        principal = "runuser -u keystead-authentication -- keystead principal"
        site.type_command(host, f"{principal} issuer put {name} --audience {AUDIENCE}")
        wait_until(lambda: json.loads(host.run(f"{principal} issuer list --json"))[0]["keys"])


def test_a_webhook_is_notified_of_a_pending_change(site: Site) -> None:
    host = set_up_host(site)
    with host.network.enter():
        receiver = socket.create_server(("127.0.0.1", 0))
    with receiver:
        line = pages.read_commands("health-and-metrics.md", "Webhooks")[-1]
        line = substitute(line, {"https://hooks.example": f"http://127.0.0.1:{receiver.getsockname()[1]}"})
        host.apply(f"[overrides.coordinator]\n{line}\nnotify_after = 1")
        _, drop_in = pages.read_blocks("health-and-metrics.md", "Under systemd")
        host.write("/etc/systemd/system/keystead-coordinator.service.d/override.conf", drop_in)
        host.run("systemctl daemon-reload && systemctl restart keystead-coordinator")
        wait_for_status(host, "2, 2 of them live")
        host.run("systemctl stop keystead-module@2")
        host.run("systemd-run --same-dir keystead domain request --sign-with operator_key add-domain-key")
        receiver.settimeout(TIMEOUT_SECONDS)
        with receiver.accept()[0] as notice:
            assert notice.recv(1 << 16).startswith(b"POST /keystead ")


def test_a_certificate_is_renewed_and_other_hosts_report_its_expiry(site: Site, tmp_path: Path) -> None:
    site.start_database()
    first, second = (site.create_machine(name) for name in joining.HOST_NAMES[:2])
    joining.create_domain(site, first)
    joining.join(site, second, first, joining.invite(site, first))
    old, running = Ciphertext(site), second.run("pgrep keystead")
    certificate, key = create_localhost_certificate(tmp_path, DNSName("keys.example"), ends=time.time() + 3 * 86_400)
    second.run(f"cat > {pages.find_inline_code(*RENEWAL_DOCS_SECTION, '/etc')}", certificate.read_bytes())
    wait_until(lambda: "certificate_not_followed" in second.run("journalctl -u keystead-cryptography"))
    old.require_decrypted()
    second.run(f"cat > {pages.find_inline_code(*RENEWAL_DOCS_SECTION, '/var/lib')}", key.read_bytes())
    wait_for_status(second, "the certificate of this host ends in 3 days")
    wait_for_status(first, "the certificate of host-b ends in 3 days")
    site.add_serving_host(second)
    old.require_decrypted()
    assert second.run("pgrep keystead") == running
