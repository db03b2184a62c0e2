"""The console's answers cover everything or say what they cover, claim only what happened, and name a next step."""

# ruff: noqa: F401, F811 - pytest finds the imported fixtures by name

import json
import os
import signal
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from urllib.error import HTTPError

import pytest
from botocore.exceptions import ClientError
from playwright.sync_api import expect

from keystead.host.terminal import ExitStatus
from tests.acceptance.browser import find_accessibility_violations, run_console, wait_until_idle
from tests.acceptance.clients.console_pages import (
    company_keys,
    console_server,
    context,
    kms,
    open_view,
    page,
    run_shown_command,
    service,
    tabs,
)
from tests.acceptance.console_data import OWNER_PRIVATE_KEY
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.released import call_operation
from tests.acceptance.service import call_extension_operation, run_keystead_command

pytestmark = [
    pytest.mark.real_processes("module-2", "authentication"),
    pytest.mark.slow,
    pytest.mark.xdist_group("console answers"),
    pytest.mark.timeout(300),
]

TENANTS = 230
ROOT = "arn:aws:iam::000000000000:root"
ALLOW = {"Effect": "Allow", "Principal": {"AWS": ROOT}, "Action": "*", "Resource": "*"}
NO_ANSWER = {"status": 502, "json": {"__type": "NoAnswer", "message": "It does not respond."}}


def create_key(kms, *statements, **members):
    policy = json.dumps({"Statement": [ALLOW, *statements]})
    return kms.create_key(Policy=policy, **members)["KeyMetadata"]["KeyId"]


def get_events(page):
    return page.get_by_role("group", name="Events", exact=True).locator("tbody tr")


def get_total(page):
    return page.locator(".chart ~ .card-foot [role=status]")


@pytest.fixture(scope="module")
def tenants(kms):
    """Return the IDs of keys by tenant. Tenant 1 has the newest key."""
    numbers = range(TENANTS, 0, -1)
    tags = {number: [{"TagKey": "tenant", "TagValue": str(number)}] for number in numbers}
    return {number: create_key(kms, Description="A customer", Tags=tags[number]) for number in numbers}


def test_an_order_covers_keys_that_were_not_loaded_and_outlasts_a_visit_to_a_key(page, kms, tenants):
    links = page.locator("tbody a")
    open_view(page, "#/keys?text=tenant=")
    page.get_by_role("button", name="Created").click()
    expect(links.first).to_have_text(tenants[1])
    kms.encrypt(KeyId=tenants[7], Plaintext=b"x")
    wait_until(lambda: kms.get_key_last_usage(KeyId=tenants[7]).get("KeyLastUsage"))
    open_view(page, "#/keys")
    page.get_by_role("button", name="Last used").click()
    expect(links.first).to_have_text(tenants[7])
    page.get_by_role("button", name="Show more").click()
    expect(links).to_have_count(100)
    for go_back in (page.go_back, page.locator(".breadcrumb a").click):
        links.first.click()
        expect(page.get_by_role("heading", name=tenants[7])).to_be_visible()
        go_back()
        expect(links).to_have_count(100)
        expect(links.first).to_have_text(tenants[7])


def test_beyond_5000_keys_only_the_order_of_creation_covers_all(page):
    """The service's answer is replaced, because so many keys take minutes to create."""

    def answer(route):
        start = int(route.request.post_data_json.get("Marker", 0))
        shared = {"KeyState": "Enabled", "KeySpec": "SYMMETRIC_DEFAULT", "KeyUsage": "ENCRYPT_DECRYPT"}
        metadata = [shared | {"KeyId": str(number), "CreationDate": number} for number in range(start, start + 1000)]
        keys = [{"KeyMetadata": entry, "Aliases": [], "Tags": []} for entry in metadata]
        route.fulfill(json={"Keys": keys} | ({"NextMarker": str(start + 1000)} if start < 5000 else {}))

    page.route("**/*.SearchKeys", answer)
    open_view(page, "#/keys?sort=Last+used&order=descending")
    expect(page.get_by_text("This order covers only the first 5,000 keys")).to_be_visible()
    page.get_by_role("button", name="Created").click()
    expect(page.locator("tbody a").first).to_have_text("5999")
    expect(page.locator(".notice")).to_have_count(0)


def test_the_key_with_exactly_the_searched_tag_comes_first(page, tenants):
    open_view(page, "#/keys?text=tenant=1")
    expect(page.locator("tbody a").first).to_have_text(tenants[1])


def test_an_exact_match_comes_first_beside_a_word_of_the_description_and_after_a_sort(page, tenants):
    links = page.locator("tbody a")
    page.get_by_role("button", name="Key", exact=True).click()
    for text in ("tenant=1 customer", "tenant = 1"):
        page.get_by_label("Search").fill(text)
        wait_until_idle(page)
        expect(links.first).to_have_text(tenants[1])
    expect(page.locator("[aria-sort]")).to_have_count(0)
    for sorted_columns in (1, 1, 0):
        page.get_by_role("button", name="Created").click()
        wait_until_idle(page)
        expect(page.locator("[aria-sort]")).to_have_count(sorted_columns)
    expect(links.first).to_have_text(tenants[1])


def test_a_row_shows_the_name_and_the_tag_that_matched(page, kms):
    key = create_key(kms, Tags=[{"TagKey": name, "TagValue": "needle" if name == "z" else "x"} for name in "abcdz"])
    for name in ("aardvark", "zebra"):
        kms.create_alias(AliasName=f"alias/{name}", TargetKeyId=key)
    open_view(page, "#/keys?text=zebra+needle")
    expect(page.locator("tbody a")).to_have_text(["zebra"])
    expect(page.locator("tbody .chip").first).to_have_text("z=needle")


@pytest.mark.usefixtures("tenants")
def test_more_keys_are_added_to_the_rows_and_back_returns_to_the_position(page):
    links = page.locator("tbody a")
    first = links.first.element_handle()
    page.get_by_role("button", name="Show more").click()
    expect(links).to_have_count(100)
    assert first.evaluate("(link) => link.isConnected")
    links.nth(80).click()
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()
    page.go_back()
    expect(links.nth(80)).to_be_in_viewport()


@pytest.mark.usefixtures("tenants")
def test_an_outage_during_a_sort_is_not_blamed_on_the_search(page):
    page.route("**/*.SearchKeys", lambda route: route.fulfill(**NO_ANSWER))
    page.get_by_role("button", name="Last used").click()
    expect(page.get_by_role("alert")).to_contain_text("front end does not answer")
    expect(page.get_by_text("The others could not be loaded")).to_be_visible()
    expect(page.get_by_text("Narrow the search")).to_have_count(0)


@pytest.mark.usefixtures("tenants")
def test_a_failed_request_for_more_keys_keeps_the_rows(page):
    page.get_by_role("button", name="Show more").click()
    expect(page.locator("tbody a")).to_have_count(100)
    page.route("**/*.SearchKeys", lambda route: route.fulfill(**NO_ANSWER), times=1)
    page.get_by_role("button", name="Show more").click()
    expect(page.get_by_role("alert")).to_contain_text("front end does not answer")
    expect(page.get_by_role("alert")).to_contain_text("keystead status")
    expect(page.locator("tbody a")).to_have_count(100)
    page.get_by_role("button", name="Show more").click()
    expect(page.locator("tbody a")).to_have_count(150)


def test_any_period_is_counted_as_by_key_who(page, service, company_keys):
    key, now = company_keys["payments/cards"], datetime.now(UTC)
    since, until = [(now - timedelta(hours=hours)).strftime("%Y-%m-%dT%H:20") for hours in (9, 6)]
    open_view(page, f"#/events?key={key}&since={since}&until={until}")
    start = datetime.fromisoformat(f"{since}Z").timestamp() - 300
    period = {"StartTime": start, "EndTime": start + 3 * 3600, "PeriodInMinutes": 15, "ResourceName": key}
    counted = call_extension_operation(service.endpoint, service.environment, "CountEvents", period)
    assert sum(entry["Count"] for entry in counted["Callers"]) > 25
    expect(page.get_by_text("in this computer’s time zone")).to_contain_text(":15:00 until")  # noqa: RUF001
    expect(get_events(page)).to_have_count(25)
    open_view(page, f"#/events?key={key}&since={since}&until={until[:-2]}10")
    counted = call_extension_operation(
        service.endpoint, service.environment, "CountEvents", period | {"EndTime": start + 3 * 3600 - 1}
    )
    expect(get_total(page)).to_contain_text(f"{sum(entry['Count'] for entry in counted['Callers']):,} events")
    for query, refusal in {
        "since=soon": "'soon' is not a time",
        "since=1h&until=2h": "is empty",
        "hours=1": "unknown filter hours=1",
        "kind=secret": "unknown filter kind=secret",
        "operation=Decript": "'Decript' is not an operation",
    }.items():
        open_view(page, f"#/events?{query}")
        expect(page.locator(".notice")).to_contain_text(refusal)
        expect(page.locator(".notice")).not_to_contain_text("--")


def test_an_operation_is_found_behind_newer_events_of_other_operations(page, service, kms):
    key = create_key(kms)
    blob = kms.encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"]
    kms.decrypt(CiphertextBlob=blob)
    batch = {"KeyId": key, "Items": [{"CiphertextBlob": b64encode(blob).decode()}]}
    call_extension_operation(service.endpoint, service.environment, "DecryptBatch", batch)
    for _ in range(510):
        kms.generate_random(NumberOfBytes=1)
    open_view(page, "#/events?operation=Decrypt&since=1h&caller=root")
    expect(get_events(page).filter(has_text=key)).to_have_count(2)


def test_a_user_is_told_from_a_session_with_the_same_name(page, service, kms, tmp_path):
    data, key = f"--data={service.data}", create_key(kms)
    for principal in ("user/bob", "role/payments"):
        assert run_keystead_command("principal", "put", principal, data).returncode == 0
        issue = ("principal", "session", principal, "--json", data)
        name = ("--name", "bob") if principal.startswith("role") else ()
        session = json.loads(run_keystead_command(*issue, *name).stdout)
        credentials = [session[member] for member in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
        with pytest.raises(HTTPError) as denied:
            call_operation(service.endpoint, credentials, "us-east-1", "Encrypt", KeyId=key, Plaintext="eA==")
        denied.value.close()
    for caller, shown in {
        "arn:aws:iam::000000000000:user/bob": ["user/bob"],
        "payments/bob": ["assumed-role/payments/bob"],
        "role/payments": ["assumed-role/payments/bob"],
        "bob": ["assumed-role/payments/bob", "user/bob"],
    }.items():
        open_view(page, f"#/events?caller={caller}")
        expect(get_events(page).locator("[data-column=Caller] > div:first-child")).to_have_text(shown)
        expect(get_total(page)).to_contain_text(f"{len(shown)} event")


def test_a_caller_of_another_account_is_not_taken_for_a_namesake(page):
    for caller in ("arn:aws:iam::111111111111:root", "account 111111111111"):
        open_view(page, f"#/events?caller={caller}")
        expect(page.locator(".notice")).to_contain_text("Callers of another account cannot be selected")
        expect(get_events(page)).to_have_count(0)


def test_a_new_lookup_shows_the_names_that_keys_have_now(page, kms):
    key = create_key(kms)
    kms.create_alias(AliasName="alias/before", TargetKeyId=key)
    open_view(page, f"#/events?key={key}")
    name = get_events(page).locator("[data-column=Key]").first
    expect(name).to_have_text("before")
    kms.delete_alias(AliasName="alias/before")
    kms.create_alias(AliasName="alias/after", TargetKeyId=key)
    page.get_by_role("button", name="Look up").click()
    expect(name).to_have_text("after")


def test_a_frozen_module_makes_the_hour_incomplete_and_doubles_no_request(page, service, kms):
    key, module = create_key(kms), service.find_process("module-2")
    module.send_signal(signal.SIGSTOP)
    try:
        for _ in range(6):
            kms.encrypt(KeyId=key, Plaintext=b"x")
        open_view(page, f"#/events?key={key}&since=1h")
        page.get_by_text("As a table").click()
        expect(page.locator("[data-column=Complete]").first).to_have_text("no")
    finally:
        module.send_signal(signal.SIGCONT)

    def ask_who():
        ended = run_keystead_command("key", "who", key, "--json", f"--data={service.data}")
        assert ended.returncode == ExitStatus.DONE
        return json.loads(ended.stdout)["callers"]

    assert retry_until_success(ask_who) == [{"name": "root", "succeeded": 6, "failed": 0, "kind": "root"}]
    open_view(page, f"#/events?key={key}&operation=Encrypt")
    expect(get_events(page)).to_have_count(6)


def test_the_commands_for_a_denial_repeat_its_checks(page, service, kms):
    context = {"level": "top secret, it's  $(id),a=b"}
    condition = {"StringEquals": {"kms:EncryptionContext:level": context["level"]}}
    deny = ALLOW | {"Sid": "NoSecrets", "Effect": "Deny", "Condition": condition}
    source, key = create_key(kms), create_key(kms, deny)
    blob = kms.encrypt(KeyId=source, Plaintext=b"x")["CiphertextBlob"]
    with pytest.raises(ClientError, match="AccessDenied"):
        kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext=context)
    with pytest.raises(ClientError, match="AccessDenied"):
        kms.re_encrypt(CiphertextBlob=blob, DestinationKeyId=key, DestinationEncryptionContext=context)
    open_view(page, f"#/events?key={key}&kind=failures")
    for operation, statuses in {"Encrypt": [3], "ReEncrypt": [6, 3]}.items():
        page.get_by_role("button", name=f"Details of {operation}").click()
        wait_until_idle(page)
        ended = [run_shown_command(service, command) for command in page.locator(".notice pre").all()]
        assert [command.returncode for command in ended] == statuses
        assert "NoSecrets" in ended[-1].stdout
        page.keyboard.press("Escape")


def test_a_denial_behind_another_error_of_a_batch_is_explained(page, service, kms):
    condition = {"StringEquals": {"kms:EncryptionContext:level": "secret"}}
    key = create_key(kms, ALLOW | {"Effect": "Deny", "Action": "kms:Decrypt", "Condition": condition})
    blob = b64encode(kms.encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"]).decode()
    items = [{"CiphertextBlob": blob, "EncryptionContext": {"level": level}} for level in ("wrong", "secret")]
    call_extension_operation(service.endpoint, service.environment, "DecryptBatch", {"KeyId": key, "Items": items})
    open_view(page, f"#/events?key={key}&kind=failures")
    expect(get_events(page)).to_contain_text("Invalid ciphertext (items 1); access denied (items 2)")
    page.get_by_role("button", name="Details of").click()
    wait_until_idle(page)
    assert [run_shown_command(service, command).returncode for command in page.locator(".notice pre").all()] == [6, 3]


def run_commands_of_denial(page, service, view, operation):
    """Return how the commands for the only denial in a view end. None of them may contradict it."""
    open_view(page, view)
    page.get_by_role("button", name=f"Details of {operation}").click()
    wait_until_idle(page)
    ended = [run_shown_command(service, command) for command in page.locator(".notice pre").all()]
    page.keyboard.press("Escape")
    assert not any(command.stdout.startswith("allowed") for command in ended)
    return ended


def deny_to_session(service, role, operation, *options, **members):
    """Send a request that is denied, in a new session of a role."""
    issue = ("principal", "session", role, "--name=a", "--json", f"--data={service.data}")
    session = json.loads(run_keystead_command(*issue, *options).stdout)
    credentials = [session[member] for member in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
    with pytest.raises(HTTPError) as denied:
        call_operation(service.endpoint, credentials, "us-east-1", operation, **members)
    with denied.value as response:
        assert json.load(response)["__type"] == "AccessDeniedException"


def test_the_command_for_a_denial_names_a_condition_that_the_event_does_not_record(page, service, kms):
    condition = {"StringEquals": {"kms:RequestAlias": "alias/old"}}
    key = create_key(kms, ALLOW | {"Effect": "Deny", "Action": "kms:Encrypt", "Condition": condition})
    kms.create_alias(AliasName="alias/old", TargetKeyId=key)
    with pytest.raises(ClientError, match="AccessDenied"):
        kms.encrypt(KeyId="alias/old", Plaintext=b"x")
    (ended,) = run_commands_of_denial(page, service, f"#/events?key={key}&kind=failures", "Encrypt")
    assert ended.returncode == ExitStatus.WAITING
    assert "alias/old" in ended.stderr


def test_the_commands_for_a_new_key_check_its_tags_too(page, service):
    grant = ("access", "grant", "role/maker", "--key=tenant/*", "--job=create", f"--data={service.data}")
    assert run_keystead_command(*grant).returncode == 0
    deny_to_session(service, "role/maker", "CreateKey", Tags=[{"TagKey": "a", "TagValue": ""}])
    *_, tagging = run_commands_of_denial(page, service, "#/events?caller=role/maker", "CreateKey")
    assert tagging.returncode == ExitStatus.REFUSED
    assert tagging.stdout.startswith("denied because no identity-based policy allows the kms:TagResource action")


def test_the_command_for_a_denial_by_a_session_policy_does_not_allow_it(page, service, kms, tmp_path):
    key = create_key(kms)
    for name, action in (("wide", "kms:*"), ("narrow", "kms:Decrypt")):
        (tmp_path / name).write_text(json.dumps({"Statement": {"Effect": "Allow", "Action": action, "Resource": "*"}}))
    put = ("principal", "put", "role/narrowed", f"--policy={tmp_path / 'wide'}", f"--data={service.data}")
    assert run_keystead_command(*put).returncode == 0
    deny_to_session(service, "role/narrowed", "Encrypt", f"--policy={tmp_path / 'narrow'}", KeyId=key, Plaintext="eA==")
    (ended,) = run_commands_of_denial(page, service, f"#/events?key={key}&kind=failures", "Encrypt")
    assert ended.returncode == ExitStatus.WAITING
    assert "a session policy" in ended.stderr


def test_a_taken_name_creates_no_key_and_the_next_attempt_uses_the_form(page, kms, company_keys):
    def count_keys():
        return sum(len(keys["Keys"]) for keys in kms.get_paginator("list_keys").paginate())

    before = count_keys()
    page.get_by_role("button", name="Create key").click()
    dialog = page.get_by_role("dialog")
    for _ in range(2):
        dialog.get_by_role("button", name="Add another tag").click()

    def fill_tags(*tags):
        for row, (name, value) in enumerate(tags):
            dialog.get_by_label("Tag name").nth(row).fill(name)
            dialog.get_by_label("Tag value").nth(row).fill(value)

    for name, tags, refusal in (
        ("payroll", [], "already exists"),
        ("second", [("", "red")], "The value red has no name"),
        ("second", [("team=red", "")], "Put the value in its own field"),
        ("second", [("team", "red"), ("team ", "blue")], "Two tags have the name team"),
        ("second", [("aws:team", "red"), ("", "")], "A tag is not valid"),
    ):
        dialog.get_by_label("Alias").fill(name)
        fill_tags(*tags)
        dialog.get_by_role("button", name="Create key").click()
        expect(dialog.get_by_role("alert")).to_contain_text(refusal)
    assert count_keys() == before
    fill_tags(("team ", " red"), ("", ""), ("cost center", "7"))
    dialog.get_by_label("Usage").select_option("SIGN_VERIFY")
    dialog.get_by_role("button", name="Create key").click()
    expect(page.get_by_role("heading", name="second")).to_be_visible()
    created = kms.describe_key(KeyId="alias/second")["KeyMetadata"]
    tags = {tag["TagKey"]: tag["TagValue"] for tag in kms.list_resource_tags(KeyId=created["KeyId"])["Tags"]}
    assert (created["KeyUsage"], tags) == ("SIGN_VERIFY", {"team": "red", "cost center": "7"})


def test_a_change_that_is_under_way_cannot_be_cancelled(page, service, kms):
    key, held = create_key(kms), []
    open_view(page, f"#/keys/{key}")
    page.route("**/*.ShredKey", lambda route: held.append(route))  # noqa: PLW0108 - Playwright marks its handlers
    page.get_by_role("button", name="Shred").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("To confirm").fill(key[-6:])
    dialog.get_by_role("button", name="Shred").click()
    wait_until(lambda: dialog.get_by_role("button", name="Cancel").is_disabled() and held)
    for _ in range(3):
        page.keyboard.press("Escape")
    expect(dialog).to_contain_text("under way")
    held[0].continue_()
    finish = page.get_by_text("keystead shred finish")
    expect(finish).to_be_visible()
    assert "domain keys to drop: " in run_shown_command(service, finish).stderr


def test_a_stale_page_removes_no_alias_of_another_key(page, kms):
    shown, other = create_key(kms), create_key(kms)
    kms.create_alias(AliasName="alias/moving", TargetKeyId=shown)
    open_view(page, f"#/keys/{shown}")
    page.get_by_role("button", name="Remove alias alias/moving").click()
    wait_until_idle(page)
    kms.update_alias(AliasName="alias/moving", TargetKeyId=other)
    page.get_by_role("dialog").get_by_role("button", name="Remove alias").click()
    expect(page.get_by_role("dialog")).to_contain_text("the key has no name moving")
    assert kms.describe_key(KeyId="alias/moving")["KeyMetadata"]["KeyId"] == other


def test_two_grants_to_one_user_have_different_dialogs(page, kms):
    key = create_key(kms)
    grants = {
        operation: kms.create_grant(KeyId=key, GranteePrincipal=ROOT, Operations=[operation])["GrantId"][:16]
        for operation in ("Encrypt", "Decrypt")
    }
    open_view(page, f"#/keys/{key}")
    for operation, grant in grants.items():
        page.get_by_role("button", name=f"Revoke grant {grant}").click()
        expect(page.get_by_role("dialog")).to_contain_text(f"{grant}:{operation}")
        page.keyboard.press("Escape")


def test_the_commands_on_the_pages_of_keys_lead_on(page, service, kms, company_keys, tmp_path):
    default = kms.create_key()["KeyMetadata"]["KeyId"]
    open_view(page, f"#/keys/{default}")
    expect(page.get_by_text("Fetched at")).to_be_visible()
    assert run_shown_command(service, page.get_by_text("keystead access who")).returncode == 0
    for label in ("Shred", "Suspend"):
        expect(page.get_by_text("keystead key allow").or_(page.locator(".denied"))).to_have_count(0)
        page.get_by_role("button", name=label).click()
        assert run_shown_command(service, page.get_by_text("keystead key allow")).returncode == 0
        page.keyboard.press("Escape")
    kms.encrypt(KeyId=default, Plaintext=b"x")
    wait_until(lambda: kms.get_key_last_usage(KeyId=default).get("KeyLastUsage"))
    page.reload()
    page.get_by_role("button", name="Suspend").click()
    expect(page.get_by_role("dialog")).to_contain_text("This key was used recently")
    expect(page.get_by_text("Not allowed")).to_have_count(0)

    (tmp_path / "owner.der").write_bytes(OWNER_PRIVATE_KEY)
    open_view(page, f"#/keys/{company_keys['legal-archive'].rpartition('/')[2]}")
    reinstate = page.get_by_text("keystead key reinstate")
    assert run_shown_command(service, reinstate, file=tmp_path / "owner.der").returncode == 0

    imported = create_key(kms, Origin="EXTERNAL")
    for step, command in enumerate(("To import it", "To rotate it")):
        (tmp_path / "material").write_bytes(os.urandom(32))
        open_view(page, f"#/keys/{imported}?{step}")
        expect(page.get_by_role("button", name="Rotate now").or_(page.get_by_role("alert"))).to_have_count(0)
        shown = page.get_by_text(command).last.locator("code")
        assert run_shown_command(service, shown, file=tmp_path / "material").returncode == 0


def test_failures_name_their_next_step_and_a_reloaded_tab_recovers(page):
    expired = {"status": 400, "json": {"__type": "ExpiredTokenException", "message": "The token is expired."}}
    timeout = {"status": 500, "json": {"__type": "DependencyTimeoutException"}}
    for number, (answer, advice) in enumerate(((expired, "keystead login"), (timeout, "keystead status"))):
        page.route("**/*.SearchKeys", lambda route, _, answer=answer: route.fulfill(**answer), times=1)
        open_view(page, f"#/keys?{number}")
        expect(page.get_by_role("alert")).to_contain_text(advice)
    assert find_accessibility_violations(page) == []
    page.get_by_role("button", name="Try again").click()
    expect(page.get_by_text("Fetched at")).to_be_visible()
    page.route("**/caller", lambda route: route.fulfill(**NO_ANSWER))
    page.reload()
    expect(page.get_by_role("heading", name="This page cannot be shown")).to_be_visible()
    page.unroute("**/caller")
    expect(page.get_by_role("heading", name="Keys")).to_be_visible()


def test_a_view_that_gets_no_answer_replaces_the_previous_one(page, kms):
    key, held = create_key(kms), []
    page.route("**/DescribeKey", lambda route: held.append(route))  # noqa: PLW0108 - Playwright marks its handlers
    page.evaluate("(view) => { location.hash = view }", f"#/keys/{key}")
    expect(page.get_by_role("heading", level=1)).to_have_text("Waiting for an answer")
    expect(page.get_by_text("keystead status")).to_be_visible()
    held[0].continue_()
    expect(page.get_by_role("heading", level=1)).to_have_text(key)


def test_a_tab_that_is_reloaded_while_callers_cannot_be_authenticated_recovers(page, service):
    authentication = service.find_process("authentication")
    authentication.send_signal(signal.SIGSTOP)
    try:
        page.reload()
        expect(page.get_by_role("alert")).to_contain_text("keystead status")
    finally:
        authentication.send_signal(signal.SIGCONT)
    expect(page.get_by_text("Fetched at")).to_be_visible()


def test_a_tab_that_is_reloaded_without_valid_credentials_says_how_to_renew_them(tabs, service, tmp_path):
    data = f"--data={service.data}"
    assert run_keystead_command("principal", "put", "user/leaver", data).returncode == 0
    session = json.loads(run_keystead_command("principal", "session", "user/leaver", "--json", data).stdout)
    variables = {
        "AWS_ACCESS_KEY_ID": session["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": session["SecretAccessKey"],
        "AWS_SESSION_TOKEN": session["SessionToken"],
    }
    with run_console(service.environment | variables, tmp_path) as console:
        page = tabs(console.get_sign_in_link())
        wait_until_idle(page)
        assert run_keystead_command("access", "revoke", "leaver", data).returncode == 0

        def is_refused():
            page.reload()
            wait_until_idle(page)
            return page.get_by_role("heading", name="This page cannot be shown").is_visible()

        wait_until(is_refused)
        expect(page.get_by_role("alert")).to_contain_text("keystead login")


def test_the_domain_shows_only_the_verdicts_of_a_front_end_that_answers(page):
    """The service's answers are replaced, by those of version 0.12 and of a frozen front end."""
    backup = {"TakenDate": 1, "IsRestorable": True, "HasWayBack": True}
    domain = {"DomainId": "ab", "DomainVersion": 1, "SoftwareVersion": "1", "LastBackup": backup}
    domain |= {name: [] for name in ("Hosts", "Members", "DomainKeys", "Versions", "Warnings")}
    page.route("**/*.DescribeDomain", lambda route: route.fulfill(json=domain))
    open_view(page, "#/domain")
    expect(page.get_by_text("this front end is too old")).to_be_visible()
    expect(page.locator(".notice")).to_have_count(0)
    held = []
    page.route("**/*.DescribeDomain", lambda route: held.append(route))  # noqa: PLW0108 - Playwright marks its handlers
    expect(page.locator(".notice")).to_contain_text("front end does not answer", timeout=60_000)
    held[0].fulfill(json=domain | {"Findings": [], "NotChecked": []})
    expect(page.locator(".notice")).to_contain_text("Nothing that is checked here needs attention")


def test_a_second_tab_that_is_opened_during_an_outage_says_so_and_recovers(page, tabs, console_server):
    page.context.route("**/caller", fail_if_signed_in)
    try:
        second = tabs(f"{console_server.origin}/")
        expect(second.get_by_role("alert")).to_contain_text("does not answer")
    finally:
        page.context.unroute("**/caller", fail_if_signed_in)
    expect(second.get_by_role("heading", name="Keys")).to_be_visible()


def fail_if_signed_in(route):
    """Answer as the console process does during an outage: it checks the session first."""
    if route.request.headers["authorization"] == "Bearer null":
        route.continue_()
    else:
        route.fulfill(**NO_ANSWER)


@pytest.mark.parametrize("lost_at", ["the browser", "the console"])
def test_a_change_whose_response_is_lost_may_have_happened(page, kms, lost_at):
    def lose_response(route):
        route.fetch(headers=route.request.all_headers())
        route.abort() if lost_at == "the browser" else route.fulfill(**NO_ANSWER)

    open_view(page, f"#/keys/{create_key(kms)}")
    page.route("**/RotateKeyOnDemand", lose_response)
    page.get_by_role("button", name="Rotate now").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name="Rotate now").click()
    expect(dialog.get_by_role("alert")).to_contain_text("The change may have happened")
    expect(dialog.get_by_text("no longer running").or_(dialog.get_by_role("button", name="Rotate"))).to_have_count(0)
    dialog.get_by_role("button", name="Close").click()
    expect(page.get_by_role("group", name="Versions").locator("tbody tr")).to_have_count(2)
