"""The console with special keys, with several hosts, and with credentials that expire."""

# ruff: noqa: F401, F811 - pytest finds the imported fixtures by name

import json
import signal
from contextlib import ExitStack

import pytest
from playwright.sync_api import expect

from tests.acceptance.browser import run_console, wait_until_idle
from tests.acceptance.clients.console_pages import context, open_view, tabs
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_probes import register_secret
from tests.acceptance.kmip_setup import KMIP_OPTIONS, add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success, run_two_hosts
from tests.acceptance.released import run_successfully
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.acceptance.shifted_clock import shift_clock
from tests.simulators.xks_proxy import ACCESS_KEY, PATH, SECRET, running_proxy

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("console layouts"), pytest.mark.timeout(300)]


def open_console(tabs, console):
    page = tabs(console.get_sign_in_link())
    wait_until_idle(page)
    return page


def open_key(page, key):
    open_view(page, f"#/keys/{key}")
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()
    expect(page.get_by_role("alert")).to_have_count(0)


def test_a_replica_names_its_primary_key_instead_of_offering_a_rotation(tabs, tmp_path):
    with running_keystead(tmp_path / "data", "--region", "us-east-1", "--region", "eu-west-1") as service:
        primary, replica = service.create_client(), service.create_client("eu-west-1")
        key = primary.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        primary.replicate_key(KeyId=key, ReplicaRegion="eu-west-1")
        wait_until(lambda: replica.describe_key(KeyId=key)["KeyMetadata"]["Enabled"])
        with run_console(service.environment, tmp_path, "--region", "eu-west-1") as console:
            page = open_console(tabs, console)
            open_key(page, key)
            expect(page.get_by_text("us-east-1 (primary), eu-west-1")).to_be_visible()
            expect(page.get_by_text("Rotate its primary key in us-east-1")).to_be_visible()
            expect(page.get_by_role("button", name="Rotate")).to_have_count(0)
            page.get_by_role("button", name="Shred").click()
            expect(page.get_by_text("keystead key allow")).to_contain_text("--region eu-west-1")


def test_keys_in_a_key_store_and_kmip_objects_offer_only_changes_that_work(tabs, tmp_path):
    with running_proxy(tmp_path) as proxy:
        backing = tmp_path / "backing.toml"
        backing.write_text(f'proxy_authorities = "certificate.pem"\n[proxies]\nlocalhost = "127.0.0.1:{proxy.port}"\n')
        options = ("--key-stores", str(backing), *KMIP_OPTIONS)
        with (
            running_keystead(tmp_path / "data", *options) as service,
            run_console(service.environment, tmp_path) as console,
        ):
            kms = service.create_client()
            store, key = create_external_key(kms, proxy)
            with KmipClient(add_client(service, "nas", tmp_path / "nas")) as client:
                register_secret(client, b"disk password")
            page = open_console(tabs, console)
            page.get_by_role("row").filter(has_text="Client nas").get_by_role("link").click()
            expect(page.get_by_role("heading", name="Overview")).to_be_visible()
            wait_until_idle(page)
            expect(page.get_by_text("Protects an object of the KMIP client nas")).to_be_visible()
            expect(page.get_by_role("alert")).to_have_count(0)
            expect(page.get_by_role("button", name="Rotate")).to_have_count(0)

            open_key(page, key)
            expect(page.get_by_text("External key store")).to_be_visible()
            expect(
                page.get_by_role("button", name="Rotate").or_(page.get_by_role("button", name="Suspend"))
            ).to_have_count(0)
            kms.disconnect_custom_key_store(CustomKeyStoreId=store)
            wait_until(lambda: kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Unavailable")
            page.reload()
            expect(page.get_by_text("Its key store is not connected")).to_be_visible()


def create_external_key(kms, proxy):
    """Return the IDs of a new key store, and of a key in it."""
    retry_until_success(kms.describe_custom_key_stores)
    store = kms.create_custom_key_store(
        CustomKeyStoreName="external",
        CustomKeyStoreType="EXTERNAL_KEY_STORE",
        XksProxyConnectivity="PUBLIC_ENDPOINT",
        XksProxyUriEndpoint="https://localhost",
        XksProxyUriPath=PATH,
        XksProxyAuthenticationCredential={"AccessKeyId": ACCESS_KEY, "RawSecretAccessKey": SECRET},
    )["CustomKeyStoreId"]
    kms.connect_custom_key_store(CustomKeyStoreId=store)
    wait_until(lambda: kms.describe_custom_key_stores()["CustomKeyStores"][0]["ConnectionState"] == "CONNECTED")
    created = kms.create_key(CustomKeyStoreId=store, Origin="EXTERNAL_KEY_STORE", XksKeyId=proxy.add("key"))
    return store, created["KeyMetadata"]["KeyId"]


def build_variables(host, root):
    return {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{host.port}",
        "AWS_REGION": root["region"],
        "AWS_ACCESS_KEY_ID": root["access_key_id"],
        "AWS_SECRET_ACCESS_KEY": root["secret_access_key"],
    }


def test_the_domain_shows_its_hosts_and_a_recovery_member_and_notices_a_lost_host(tabs, tmp_path):
    with run_two_hosts() as (first, second, root):
        data = f"--data={first.state}"
        (tmp_path / "passphrase").write_text("a passphrase that is long enough")
        medium = (tmp_path / "medium", f"--passphrase-file={tmp_path / 'passphrase'}")
        run_successfully("recovery", "make", *medium, "--output", tmp_path / "identity", data)
        request = ("domain", "request", data, "--yes", "--sign-with", first.root / "operator_key")
        run_successfully(*request, "add-module", "recovery", f"file:{tmp_path / 'identity'}", "--offline")
        statement = {"Effect": "Allow", "Action": ["*", "keystead:DescribeDomain"], "Resource": "*"}
        (tmp_path / "policy").write_text(json.dumps({"Statement": statement}))
        run_successfully("principal", "update", "root", "--add-policy", tmp_path / "policy", data)
        with run_console(build_variables(first, root), tmp_path) as console:
            page = open_console(tabs, console)
            open_view(page, "#/domain")
            hosts = page.get_by_role("group", name="Hosts").locator("tbody tr")
            expect(hosts).to_contain_text(["host-a", "host-b"])
            expect(page.get_by_role("row").filter(has_text="Recovery member")).to_have_count(1)
            expect(page.get_by_text("cannot be reached")).to_have_count(0)
            expect(page.get_by_text("backups and services of the other hosts")).to_be_visible()
            second.kill()
            expect(page.get_by_text("cannot be reached").first).to_contain_text("host-b")


@pytest.mark.real_processes
def test_a_request_that_was_repeated_on_another_host_counts_once_and_the_chart_says_what_it_sums(tabs, tmp_path):
    with run_two_hosts(lambda: ("--events",)) as (first, second, root):
        kms = first.create_client(root)
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        frozen, spare = [process for name, process in first.processes.items() if name.startswith("module-")]
        retry_until_success(lambda: second.create_client(root).encrypt(KeyId=key, Plaintext=b"x"))
        wait_until(lambda: first.count_connected_modules() == 3)  # one is on the second host
        spare.kill()  # waiting for two frozen modules would take the request's whole time limit
        wait_until(lambda: first.count_connected_modules() == 2)
        frozen.send_signal(signal.SIGSTOP)
        try:
            kms.encrypt(KeyId=key, Plaintext=b"x")
        finally:
            frozen.send_signal(signal.SIGCONT)
        with run_console(build_variables(first, root), tmp_path) as console:
            page = open_console(tabs, console)

            def has_both_records():
                page.reload()
                wait_until_idle(page)
                return page.get_by_text("repeated on another host counts twice").is_visible()

            open_view(page, f"#/events?key={key}&kind=")
            wait_until(has_both_records)
            expect(page.locator(".ranking li").filter(has_text="Encrypt").locator("b")).not_to_have_text("2")
            open_view(page, f"#/events?key={key}&operation=Encrypt")
            expect(page.get_by_role("group", name="Callers").locator("[data-column=Succeeded]")).to_have_text("2")
            expect(page.get_by_text("counts twice")).to_have_count(0)


@pytest.mark.real_processes
def test_a_session_that_expires_says_how_to_renew_it(tabs, tmp_path):
    """The session has five of its 15 minutes left. The service then restarts with its clock that much ahead."""
    data, port = tmp_path / "data", f"--port={find_free_port()}"
    with pytest.MonkeyPatch.context() as clients:
        earlier, later = [shift_clock(tmp_path / name, by, clients) for name, by in (("early", -620), ("late", 285))]
    with ExitStack() as stack:
        with running_keystead(data, port) as service:
            with pytest.MonkeyPatch.context() as commands:
                commands.setenv("PYTHONPATH", earlier["PYTHONPATH"])
                issue = ("principal", "session", "root", "--duration=900", "--json", f"--data={data}")
                session = json.loads(run_keystead_command(*issue).stdout)
            variables = {
                "AWS_ACCESS_KEY_ID": session["AccessKeyId"],
                "AWS_SECRET_ACCESS_KEY": session["SecretAccessKey"],
                "AWS_SESSION_TOKEN": session["SessionToken"],
            }
            page = open_console(tabs, stack.enter_context(run_console(service.environment | variables, tmp_path)))
            expect(page.get_by_text("Fetched at")).to_be_visible()
        with running_keystead(data, port, environment=later):
            open_view(page, "#/keys?state=Enabled")
            expect(page.get_by_role("alert")).to_contain_text("credentials of this console have expired")
            expect(page.get_by_role("alert")).to_contain_text("keystead login")
            page.reload()
            expect(page.get_by_role("alert")).to_contain_text("is expired")
            expect(page.get_by_role("alert")).to_contain_text("keystead login")
