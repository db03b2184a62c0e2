"""The console tells an auditor who can use a key and who has used it, as the commands do."""

# ruff: noqa: F401, F811 - pytest finds the imported fixtures by name

import csv
import json
import shlex
import sys
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import boto3
import pytest
from playwright.sync_api import expect

from tests.acceptance.browser import PAGE_TIMEOUT_MS, find_accessibility_violations, run_console, wait_until_idle
from tests.acceptance.clients.console_pages import console_server, context, kms, open_view, page, tabs
from tests.acceptance.console_data import add_day_of_events
from tests.acceptance.released import call_operation, run_successfully
from tests.acceptance.service import call_extension_operation, running_keystead
from tests.simulators.identity_provider import CLIENT_ID, IdentityProvider

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("console audits"), pytest.mark.timeout(300)]

ACCOUNT = "arn:aws:iam::000000000000"
EVERYONE = {"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}
DAY_OF_EVENTS = 120


def build_policy(**statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    options = ("--events", "--identity", "--identity-port=0")
    with running_keystead(tmp_path_factory.mktemp("console") / "data", *options) as service:
        yield service


@pytest.fixture(scope="module")
def iam(service):
    variables = service.environment
    return boto3.client(
        "iam",
        endpoint_url=variables["AWS_ENDPOINT_URL_IAM"],
        region_name="us-east-1",
        aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
    )


@pytest.fixture(scope="module")
def shared_key(service, kms, iam):
    """Return a key to which principals have access in each of the possible ways."""
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    grant = ("access", "grant", "batch", f"--key={key}", f"--output={service.data.parent / 'batch.profile'}")
    run_successfully(*grant, f"--data={service.data}")
    decrypt = {"Action": "kms:Decrypt", "Resource": "*"}
    red = build_policy(**decrypt, Condition={"StringEquals": {"aws:PrincipalTag/team": "red"}})
    managed = iam.create_policy(PolicyName="red", PolicyDocument=red)["Policy"]["Arn"]
    nothing = iam.create_policy(PolicyName="none", PolicyDocument=build_policy(Action="s3:*", Resource="*"))
    users = {"tagged": {}, "bounded": {"PermissionsBoundary": nothing["Policy"]["Arn"]}, "blue": {}}
    for name, members in users.items():
        iam.create_user(UserName=name, Tags=[{"Key": "team", "Value": name if name == "blue" else "red"}], **members)
        iam.attach_user_policy(UserName=name, PolicyArn=managed)
    trust = build_policy(Principal={"AWS": f"{ACCOUNT}:user/blue"}, Action="sts:AssumeRole")
    iam.create_role(RoleName="batch", AssumeRolePolicyDocument=trust)
    iam.put_role_policy(RoleName="batch", PolicyName="own", PolicyDocument=build_policy(**decrypt))
    kms.create_grant(KeyId=key, GranteePrincipal=f"{ACCOUNT}:user/tagged", Operations=["Encrypt"])
    return key


def get_principals(page):
    return page.get_by_role("group", name="Who can use it").locator("tbody tr")


def issue_session(service, principal, *options):
    issue = ("principal", "session", principal, "--json", f"--data={service.data}", *options)
    session = json.loads(run_successfully(*issue))
    return [session[member] for member in ("AccessKeyId", "SecretAccessKey", "SessionToken")]


def test_a_key_shows_everyone_whom_access_who_lists(tabs, service, shared_key, tmp_path):
    """The console has no profile, as in a trial, and so acts as the root user of the data directory."""
    report = json.loads(run_successfully("access", "who", shared_key, "--json", f"--data={service.data}"))
    expected = sorted(access["principal"].rpartition(":")[2] for access in report["principals"])
    assert set(expected) - {"role/auditors"} == {"role/batch", "root", "user/batch", "user/tagged"}
    with run_console({}, tmp_path, f"--data={service.data}") as console:
        page = tabs(console.get_sign_in_link())
        wait_until_idle(page)
        open_view(page, f"#/keys/{shared_key}")
        rows = get_principals(page)
        assert sorted(rows.locator("b").all_inner_texts()) == expected
        expect(rows.filter(has_text="user/tagged").locator(".permission")).to_have_count(2)
        expect(rows.filter(has_text="role/batch")).to_contain_text("Can be assumed by user/blue")
        expect(page.locator(".notice")).to_have_count(0)
        assert find_accessibility_violations(page) == []
        page.screenshot(path=tmp_path / "access.png", full_page=True)


def test_a_person_who_signs_in_sees_which_permission_the_list_lacks(tabs, service, iam, shared_key, tmp_path):
    provider, data = IdentityProvider(), f"--data={service.data}"
    (tmp_path / "keys").write_text(json.dumps(provider.make_key_set()))
    issuer = ("--url", provider.url, "--audience", CLIENT_ID, "--keys", tmp_path / "keys")
    run_successfully("principal", "issuer", "put", "login", *issuer, data)
    trust = build_policy(
        Principal={"Federated": f"{ACCOUNT}:oidc-provider/login"},
        Action="sts:AssumeRoleWithWebIdentity",
        Condition={"StringEquals": {"login:aud": CLIENT_ID, "login:sub": provider.claims["sub"]}},
    )
    iam.create_role(RoleName="auditors", AssumeRolePolicyDocument=trust)
    run_successfully("access", "grant", "role/auditors", "--job=view", data)
    login = [sys.executable, "-m", "keystead", "login", "auditors", "--issuer", provider.url, "--json"]
    process = shlex.join([*login, "--client-id", CLIENT_ID])
    (tmp_path / "config").write_text(f"[profile ada]\ncredential_process = {process}\n")
    (tmp_path / "browser.py").write_text("import sys, urllib.request\nurllib.request.urlopen(sys.argv[1]).read()\n")
    variables = {name: value for name, value in service.environment.items() if "ACCESS_KEY" not in name}
    variables |= {"AWS_CONFIG_FILE": str(tmp_path / "config"), "BROWSER": f"{sys.executable} {tmp_path}/browser.py %s"}
    try:
        with run_console(variables, tmp_path, "--profile=ada") as console:
            page = tabs(console.get_sign_in_link())
            expect(page.locator("#caller")).to_contain_text("assumed-role/auditors/ada@example.com")
            open_view(page, f"#/keys/{shared_key}")
            expect(page.locator(".notice")).to_contain_text("denied you iam:ListRoles, iam:ListUsers")
            expect(get_principals(page).locator("b")).to_have_text(["root", "user/tagged"])
            page.screenshot(path=tmp_path / "incomplete.png", full_page=True)
            page.context.grant_permissions(["clipboard-read", "clipboard-write"], origin=console.origin)
            page.get_by_role("button", name="Copy the command").click()
            expect(page.locator("#announcement")).to_have_text("Copied the command.")
            assert page.evaluate("navigator.clipboard.readText()").startswith("keystead access who arn:aws:kms:")
    finally:
        provider.close()


def download(page, name):
    """Return the statement and the rows of a file."""
    with page.expect_download() as downloading:
        page.get_by_role("button", name=f"Save the {name}").click()
    with downloading.value.path().open(encoding="utf-8-sig", newline="") as file:
        statement = dict(iter(csv.reader(file).__next__, []))
        return statement, list(csv.DictReader(file))


def test_all_events_of_a_filter_and_their_callers_are_downloaded_as_text(page, service, kms, tmp_path):
    metadata = kms.create_key(Policy=build_policy(**EVERYONE))["KeyMetadata"]
    add_day_of_events(service, [metadata["Arn"]], DAY_OF_EVENTS)
    run_successfully("principal", "put", "user/checkout", f"--data={service.data}")
    request = {"KeyId": metadata["KeyId"], "Plaintext": "eA==", "EncryptionContext": {"a": "b;=1+1;"}}
    call_operation(service.endpoint, issue_session(service, "user/checkout"), "us-east-1", "Encrypt", **request)
    open_view(page, f"#/events?key={metadata['KeyId']}")
    callers_card = page.locator(".card").filter(has_text="Top callers")
    expect(callers_card.locator("li").first).to_contain_text("role/checkout")
    expect(callers_card).to_contain_text("And 3 more callers")
    page.screenshot(path=tmp_path / "events.png", full_page=True)
    page.get_by_role("button", name="Download CSV").click()
    statement, events = download(page, "events")
    assert find_accessibility_violations(page) == []
    page.screenshot(path=tmp_path / "download.png")
    assert (statement["Key"], statement["Coverage"]) == (metadata["Arn"], "All events that match the filter.")
    assert int(statement["Events"]) == len(events) == DAY_OF_EVENTS + 2
    assert "b;'=1+1;" in events[0]["Event"]
    _, callers = download(page, "callers")
    counts = {row["Caller"]: int(row["Succeeded"]) + int(row["Failed"]) for row in callers}
    assert (len(counts), sum(counts.values()), counts["user/checkout"]) == (8, len(events), 1)

    open_view(page, "#/events?caller=%3DSUM(A1)")
    page.get_by_role("button", name="Download CSV").click()
    assert download(page, "events")[0]["Caller"] == "'=SUM(A1)"


def test_a_download_that_fails_says_what_it_lacks(page, kms):
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    for _ in range(51):
        kms.encrypt(KeyId=key, Plaintext=b"x")
    open_view(page, f"#/events?key={key}")

    def fail_after_first_page(route):
        route.fulfill(status=502, json={}) if "NextToken" in route.request.post_data else route.continue_()

    page.route("**/*.LookupEvents", fail_after_first_page)
    page.get_by_role("button", name="Download CSV").click()
    expect(page.get_by_text("Events are missing from these files")).to_be_visible()
    assert download(page, "callers")[0]["Coverage"].startswith("Incomplete. The download has stopped")


def test_dates_are_entered_in_the_zone_that_is_shown_and_back_returns_to_the_last_lookup(context, console_server):
    zone = ZoneInfo("Asia/Tokyo")
    with context.browser.new_context(timezone_id=zone.key) as abroad:
        abroad.set_default_timeout(PAGE_TIMEOUT_MS)
        page = abroad.new_page()
        page.goto(console_server.get_sign_in_link())
        wait_until_idle(page)
        open_view(page, "#/events")
        day = (datetime.now(zone) - timedelta(days=2)).date()
        period = page.get_by_text("in this computer’s time zone.")  # noqa: RUF001
        page.get_by_label("Since", exact=True).fill(f"{day}T09:00")
        page.get_by_label("Until").fill(f"{day}T11:00")
        page.get_by_role("button", name="Look up").click()
        expect(period).to_contain_text(f"From {day} 09:00:00 until {day} 11:00:00")
        assert f"since={day}T00%3A00%3A00Z" in page.url
        page.get_by_label("Period").select_option("yesterday")
        expect(period).to_contain_text(" 00:00:00 until now")
        page.go_back()
        expect(period).to_contain_text(f"From {day} 09:00:00")
        expect(page.get_by_label("Until")).to_have_value(f"{day}T11:00")


def test_a_shredded_key_leads_to_its_callers(page, service, kms):
    key = kms.create_key(Policy=build_policy(**EVERYONE))["KeyMetadata"]["KeyId"]
    kms.encrypt(KeyId=key, Plaintext=b"x")
    call_extension_operation(service.endpoint, service.environment, "ShredKey", {"KeyId": key})
    open_view(page, f"#/keys/{key}")
    page.get_by_role("link", name="Who used it").click()
    expect(page.get_by_role("group", name="Callers", exact=True).locator("tbody tr")).to_have_text(["root10"])
