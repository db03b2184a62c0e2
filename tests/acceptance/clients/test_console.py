"""Chromium uses the console as a person does, against a whole service."""

import hashlib
import json
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from cryptography.hazmat.primitives import serialization
from playwright.sync_api import expect

from keystead.core.backup.catalog import DAY_MS
from tests.acceptance.browser import (
    FOREIGN_HOSTNAME,
    find_accessibility_violations,
    run_console,
    wait_until_idle,
)
from tests.acceptance.clients.console_pages import (
    EVENTS_PER_DAY,
    FIND_LAYOUT_FAULTS_SCRIPT,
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
from tests.acceptance.console_data import (
    OWNER_PRIVATE_KEY,
    encode_owner_public_key,
)
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import call_extension_operation, modify_repository, run_keystead_command, running_keystead
from tests.backup_files import write_unencrypted_file
from tests.unit.core.access.label_policies import allow, build_policy, require_tag

__all__ = ["company_keys", "console_server", "context", "kms", "page", "service", "tabs"]

pytestmark = [
    pytest.mark.real_processes("module-2"),
    pytest.mark.slow,
    pytest.mark.xdist_group("console"),
    pytest.mark.timeout(300),
]

XSS_PAYLOAD = '<img src=x onerror="window.ran=1"><script>window.ran=1</script>'
FORMULA = "=HYPERLINK(A1)+cmd|' /C calc'!A0"
TAG = "=1+2@SUM"
"""Tags and aliases have few of the characters that descriptions can have."""


def confirm_change(page, label, done, **fields):
    """Choose a change, and confirm it."""
    page.get_by_role("button", name=label, exact=True).click()
    for name, value in fields.items():
        page.get_by_role("dialog").get_by_label(name).fill(value)
    page.get_by_role("dialog").get_by_role("button").last.click()
    expect(page.locator("#announcement")).to_have_text(done)
    wait_until_idle(page)


def tab_to(page, name):
    """Press Tab until the control of this name has the focus."""
    for _ in range(40):
        if page.evaluate("(document.activeElement.labels?.[0] ?? document.activeElement).textContent.trim()") == name:
            return
        page.keyboard.press("Tab")
    pytest.fail(f"the keyboard does not reach {name}")


def put_principal(service, principal, *actions):
    policy = service.data.parent / "policy.json"
    policy.write_text(json.dumps({"Statement": {"Effect": "Allow", "Action": actions, "Resource": "*"}}))
    assert (
        run_keystead_command(
            "principal", "put", principal, "--policy", str(policy), "--data", str(service.data)
        ).returncode
        == 0
    )


def test_a_key_is_created_and_disabled_by_keyboard_alone(page, kms):
    keyboard = page.keyboard
    tab_to(page, "Create key")
    keyboard.press("Enter")
    keyboard.type("typed")
    assert find_accessibility_violations(page) == []
    keyboard.press("Enter")
    expect(page.get_by_role("heading", name="typed")).to_be_focused()
    tab_to(page, "Disable")
    keyboard.press("Enter")
    expect(page.get_by_role("dialog")).to_have_accessible_description(
        re.compile("Every request that uses the key fails")
    )
    keyboard.press("Enter")  # once too often, which cancels
    expect(page.get_by_role("button", name="Disable")).to_be_focused()
    assert kms.describe_key(KeyId="alias/typed")["KeyMetadata"]["Enabled"]
    for key in ("Enter", "Tab", "Enter"):
        keyboard.press(key)
    expect(page.get_by_role("button", name="Enable")).to_be_visible()
    expect(page.get_by_role("heading", name="typed")).to_be_focused()
    assert not kms.describe_key(KeyId="alias/typed")["KeyMetadata"]["Enabled"]


def test_changes_of_a_multi_region_key_claim_nothing_for_other_regions(page, kms, console_server):
    key = kms.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
    page.goto(f"{console_server.origin}/#/keys/{key}")
    confirm_change(page, "Rotate now", re.compile("until every region has the new one"))
    page.get_by_role("button", name="Disable", exact=True).click()
    expect(page.get_by_role("dialog")).to_contain_text("This covers only one region")


def test_keys_are_searched_page_by_page(page, kms):
    made = [kms.create_key(Tags=[{"TagKey": "batch", "TagValue": "many"}])["KeyMetadata"]["KeyId"] for _ in range(52)]
    kms.disable_key(KeyId=made[7])
    page.get_by_label("Search").fill("batch=many")
    expect(page.get_by_text("The first 50 keys")).to_be_visible()
    page.get_by_role("button", name="Show more").click()
    expect(page.locator("tbody a")).to_have_text(sorted(made))
    page.get_by_label("State").select_option("Disabled")
    expect(page.locator("tbody a")).to_have_text([made[7]])
    page.reload()
    expect(page.locator("tbody a")).to_have_text([made[7]])
    assert find_accessibility_violations(page) == []


def test_descriptions_are_searched_and_suspended_keys_have_their_own_state(page, company_keys):
    page.get_by_label("Search").fill("SALARY finance")
    expect(page.locator("tbody a")).to_have_text(["payroll"])
    page.get_by_label("Search").fill("team=legal")
    expect(page.locator("tbody .badge")).to_have_text(["Suspended"])
    page.get_by_label("State").select_option("Disabled")
    expect(page.get_by_text("No matching keys.")).to_be_visible()
    open_view(page, "#/keys?state=Suspended")
    expect(page.locator("tbody a")).to_have_text(["legal-archive"])


def test_keys_are_sorted_by_a_column(page, company_keys):
    open_view(page, "#/keys?text=env=production")
    names = ["backups", "customer-documents", "payments/cards", "payroll"]
    header = page.get_by_role("button", name="Key", exact=True)
    header.click()
    expect(page.locator("tbody a")).to_have_text(names)
    page.keyboard.press("Enter")
    expect(page.locator("tbody a")).to_have_text(names[::-1])
    expect(page.locator("[aria-sort=descending]")).to_have_text("Key")
    page.get_by_role("button", name="Created").click()
    expect(page.locator("tbody a")).to_have_text(["backups", "payroll", "customer-documents", "payments/cards"])


def test_a_public_key_is_downloaded(page, kms, company_keys):
    open_view(page, f"#/keys/{company_keys['releases'].rpartition('/')[2]}")
    with page.expect_download() as downloading:
        page.get_by_role("button", name="Download public key").click()
    public = serialization.load_der_public_key(kms.get_public_key(KeyId="alias/releases")["PublicKey"])
    pem = public.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    assert (downloading.value.suggested_filename, downloading.value.path().read_bytes()) == ("releases.pem", pem)


def test_no_repeated_keystroke_or_click_confirms_a_destructive_change(page, kms):
    key = kms.create_key(Tags=[{"TagKey": "team", "TagValue": "red"}])["KeyMetadata"]["KeyId"]
    open_view(page, f"#/keys/{key}")
    dialog = page.get_by_role("dialog")
    for label in ("Schedule deletion", "Shred", "Suspend", "Remove tag team"):
        page.get_by_role("button", name=label).press("Enter")
        expect(dialog.get_by_role("button", name="Cancel")).to_be_focused()
        page.keyboard.press("Enter")
        expect(dialog).to_have_count(0)
    page.get_by_role("button", name="Schedule deletion").click()
    wait_until_idle(page)
    dialog.get_by_label("Waiting").press("Enter")
    dialog.get_by_role("button", name="Schedule deletion").dispatch_event("click", {"detail": 2})
    wait_until_idle(page)
    expect(dialog).to_be_visible()
    assert kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Enabled"


@pytest.mark.parametrize("label", ["Schedule deletion", "Shred"])
def test_destroying_a_key_warns_of_a_use_since_the_page_was_opened(page, service, kms, label):
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    open_view(page, f"#/keys/{key}")
    dialog = page.get_by_role("dialog")
    page.get_by_role("button", name=label).click()
    expect(dialog.get_by_role("button", name=label)).to_be_enabled()
    expect(dialog.locator(".notice").filter(has_text="This key")).to_have_count(0)
    page.keyboard.press("Escape")
    kms.encrypt(KeyId=key, Plaintext=b"x")
    wait_until(lambda: kms.get_key_last_usage(KeyId=key).get("KeyLastUsage"))
    page.get_by_role("button", name=label).click()
    expect(dialog).to_contain_text("This key was used recently")
    assert find_accessibility_violations(page) == []
    assert "root" in run_shown_command(service, dialog.get_by_text("keystead key who")).stdout


def test_destroying_a_key_lists_all_names_also_one_added_since_the_page_was_opened(page, kms):
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.create_alias(AliasName=f"alias/tenant/{key}", TargetKeyId=key)
    open_view(page, f"#/keys/{key}")
    expect(page.get_by_role("button", name="Shred")).to_be_visible()
    kms.create_alias(AliasName=f"alias/salaries/{key}", TargetKeyId=key)
    for label in ("Schedule deletion", "Shred", "Suspend"):
        page.get_by_role("button", name=label).click()
        expect(page.get_by_role("dialog")).to_contain_text(f"salaries/{key}, tenant/{key}")
        page.keyboard.press("Escape")


def test_a_deletion_waits_for_the_last_use_and_says_if_it_is_unknown(page, kms):
    open_view(page, f"#/keys/{kms.create_key()['KeyMetadata']['KeyId']}")
    held = []
    page.route("**/GetKeyLastUsage", lambda route: held.append(route))  # noqa: PLW0108 - Playwright marks its handlers
    page.get_by_role("button", name="Schedule deletion").click()
    confirm = page.get_by_role("dialog").get_by_role("button", name="Schedule deletion")
    wait_until(lambda: confirm.is_disabled() and held)
    held[0].fulfill(status=400, json={"__type": "AccessDeniedException"})
    expect(page.get_by_role("dialog")).to_contain_text("This key may be in use")
    expect(confirm).to_be_enabled()


def test_a_denied_event_has_the_command_that_explains_it(page, service, kms):
    allow = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Action": "kms:*", "Resource": "*"}
    deny = {**allow, "Sid": "NoEncryption", "Effect": "Deny", "Action": "kms:Encrypt"}
    key = kms.create_key(Policy=json.dumps({"Statement": [allow, deny]}))["KeyMetadata"]["KeyId"]
    with pytest.raises(kms.exceptions.ClientError, match="AccessDenied"):
        kms.encrypt(KeyId=key, Plaintext=b"x")
    open_view(page, f"#/events?key={key}")
    page.get_by_role("button", name="Details of Encrypt").click()
    assert "NoEncryption" in run_shown_command(service, page.get_by_text("keystead policy explain")).stdout


def test_a_link_in_a_new_tab_shares_the_session(page, tabs, console_server, company_keys):
    """So does an address that the user pastes, even if another tab offers a token that is no longer valid."""
    stale = tabs(f"{console_server.origin}/")
    wait_until_idle(stale)
    stale.evaluate("sessionStorage.token = 'ended'")
    open_view(page, "#/keys?text=payroll")
    with page.context.expect_page() as opened:
        page.get_by_role("link", name="payroll").click(modifiers=["Control"])
    expect(opened.value.get_by_role("heading", name="payroll")).to_be_visible()
    page.close()
    pasted = tabs(opened.value.url)
    expect(pasted.get_by_role("heading", name="payroll")).to_be_visible()
    assert (pasted.context.cookies(), pasted.evaluate("localStorage.length")) == ([], 0)


def test_nothing_is_squeezed_or_cut_off_on_any_screen(page, company_keys, tmp_path):
    """The screenshots are in the test's temporary directory."""
    views = {
        "keys": "#/keys?text=team=",
        "key": f"#/keys/{company_keys['payroll'].rpartition('/')[2]}",
        "events": "#/events?key=alias/payments/cards",
    }
    faults = {}
    for name, view in views.items():
        open_view(page, view)
        for width in (1440, 1024, 768, 375):
            page.set_viewport_size({"width": width, "height": 900})
            page.screenshot(path=tmp_path / f"{name}-{width}.png", full_page=True)
            faults[name, width] = page.evaluate(FIND_LAYOUT_FAULTS_SCRIPT)
    assert {screen: found for screen, found in faults.items() if found} == {}
    open_view(page, "#/keys?text=env=production")
    assert find_accessibility_violations(page) == []


def test_a_key_is_managed_through_its_whole_life_cycle(page, service, kms):
    page.get_by_role("button", name="Create key").click()
    page.get_by_label("also shred").check()
    page.get_by_label("Alias").fill("alias/whole")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="whole")).to_be_visible()
    key = kms.describe_key(KeyId="alias/whole")["KeyMetadata"]["KeyId"]
    confirm_change(page, "Add alias", "The alias is added.", Alias="alias/whole-again")
    assert {alias["AliasName"] for alias in kms.list_aliases(KeyId=key)["Aliases"]} == {
        "alias/whole",
        "alias/whole-again",
    }

    grant = kms.create_grant(KeyId=key, GranteePrincipal="arn:aws:iam::000000000000:root", Operations=["Decrypt"])
    confirm_change(page, "Rotate now", "The key is rotated.")
    confirm_change(page, "Rotate automatically", "The key rotates automatically.", Period="90")
    confirm_change(page, "Add tag", "The tag is added.", Name=" team ", Value=" red")
    expect(page.get_by_role("row").filter(has_text="Decrypt only")).to_have_count(1)
    assert kms.get_key_rotation_status(KeyId=key)["RotationPeriodInDays"] == 90
    assert find_accessibility_violations(page) == []
    access = page.get_by_label("Who can use it").last
    expect(access.get_by_role("row", name="root")).to_contain_text(["All operations"])
    expect(page.get_by_text("the identity service could not be asked")).to_be_visible()
    expect(page.get_by_text("keystead access who arn:")).to_be_visible()
    confirm_change(page, f"Revoke grant {grant['GrantId'][:16]} for root", "The grant is revoked.")
    confirm_change(page, "Remove tag team", "The tag is removed.")
    assert (kms.list_grants(KeyId=key)["Grants"], kms.list_resource_tags(KeyId=key)["Tags"]) == ([], [])
    confirm_change(page, "Schedule deletion", "The deletion is scheduled.", Waiting="7")
    expect(page.get_by_text("in 7 days")).to_be_visible()
    confirm_change(page, "Cancel deletion", "The deletion is cancelled.")

    suspend(page, service, key)

    page.get_by_role("button", name="Shred").click()
    page.get_by_label("To confirm").fill("yes")
    assert not page.evaluate("document.querySelector('dialog form').checkValidity()")
    page.keyboard.press("Escape")
    confirm_change(page, "Shred", "The key is shredded.", confirm=key[-6:])
    expect(page.get_by_text("shredding is not complete")).to_be_visible()
    assert find_accessibility_violations(page) == []
    with pytest.raises(kms.exceptions.NotFoundException):
        kms.describe_key(KeyId=key)


def suspend(page, service, key):
    """Choose the private key by mistake, and then the public one."""
    sent = []
    page.on("request", lambda request: sent.append(request.url))
    page.get_by_role("button", name="Suspend").click()
    page.get_by_label("To confirm").fill(key[-6:])
    for content, shown in (
        (OWNER_PRIVATE_KEY, "Nothing was sent"),
        (encode_owner_public_key(serialization.Encoding.PEM), "This key is suspended"),
    ):
        page.get_by_label("Your public key").set_input_files(
            {"name": "key", "mimeType": "text/plain", "buffer": content}
        )
        page.get_by_role("dialog").get_by_role("button", name="Suspend").click()
        expect(page.locator(".notice").filter(has_text=shown)).to_be_visible()
    assert len([url for url in sent if url.endswith("SuspendKey")]) == 1
    suspension = call_extension_operation(service.endpoint, service.environment, "DescribeSuspension", {"KeyId": key})
    assert (
        suspension["PublicKeyDigest"] == hashlib.sha256(encode_owner_public_key(serialization.Encoding.DER)).hexdigest()
    )


def test_a_user_has_the_permissions_of_the_profile_and_the_page_never_sees_its_credentials(
    tabs, service, kms, tmp_path
):
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    put_principal(service, "user/ada", "kms:DescribeKey")
    session = run_keystead_command("principal", "session", "user/ada", "--json", "--data", str(service.data)).stdout
    (tmp_path / "session.json").write_text(session)
    profile = f"region = us-east-1\nendpoint_url = {service.endpoint}\ncredential_process = cat {tmp_path}/session.json"
    (tmp_path / "config").write_text(f"[profile ada]\n{profile}\n")
    with run_console({"AWS_CONFIG_FILE": str(tmp_path / "config")}, tmp_path, "--profile", "ada") as served:
        page, responses = tabs("about:blank"), []
        page.on("response", lambda response: responses.append(response))  # noqa: PLW0108 - Playwright marks its handlers
        page.goto(served.get_sign_in_link())
        expect(page.get_by_text("no identity-based policy allows the keystead:SearchKeys action")).to_be_visible()
        open_view(page, f"#/keys/{key}")
        expect(
            page.get_by_text("Not allowed. No identity-based policy allows the kms:DisableKey action.")
        ).to_be_visible()
        page.get_by_role("button", name="Disable").click()
        page.get_by_role("button", name="Disable anyway").click()
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("user/ada is not authorized")
        assert find_accessibility_violations(page) == []
        seen = "".join(
            f"{response.headers}{response.text()}" for response in responses if response.request.method == "POST"
        )
    assert "user/ada" in seen
    assert not [
        name for name in ("AccessKeyId", "SecretAccessKey", "SessionToken") if json.loads(session)[name] in seen
    ]
    assert kms.describe_key(KeyId=key)["KeyMetadata"]["Enabled"]


def test_user_input_is_escaped(page, kms):
    """In the list, on the key's page, in events and in errors. Marks that turn text around are spelled out."""
    statement = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Action": "kms:*", "Resource": "*"}
    policy = json.dumps({"Id": XSS_PAYLOAD, "Statement": [statement]})
    key = kms.create_key(
        Description=f"{XSS_PAYLOAD}{FORMULA}\u202e", Policy=policy, Tags=[{"TagKey": TAG, "TagValue": "javascript:x"}]
    )["KeyMetadata"]["KeyId"]
    constraints = {"EncryptionContextEquals": {FORMULA: XSS_PAYLOAD}}
    kms.create_grant(
        KeyId=key, GranteePrincipal="arn:aws:iam::000000000000:root", Operations=["Decrypt"], Constraints=constraints
    )
    kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={FORMULA: XSS_PAYLOAD})

    def shows(*texts):
        for text in texts:
            expect(page.locator("body")).to_contain_text(text)
        assert page.evaluate("[window.ran, document.querySelectorAll('img, script').length]") == [None, 2]

    for view in (f"#/keys?text={key}", f"#/keys/{key}"):
        open_view(page, view)
        shows(f"{XSS_PAYLOAD}{FORMULA}\\u{{202e}}", f"{TAG}=javascript:x")
    shows(f'"Id": {json.dumps(XSS_PAYLOAD)}', f'"{FORMULA}":{json.dumps(XSS_PAYLOAD)}')
    open_view(page, f"#/events?key={key}")
    page.get_by_role("button", name="Details of Encrypt").click()
    shows(f'"{FORMULA}": {json.dumps(XSS_PAYLOAD)}')
    open_view(page, "#/keys/%3Cimg%20src=x%3E")
    shows("<img src=x>")
    assert "TrustedHTML" in page.evaluate(
        "() => { try { document.body.innerHTML = '<b>' } catch (error) { return error.message } }"
    )


def test_a_response_about_another_key_is_shown_as_an_error(page, kms):
    """A captured front end could have the wrong key shredded otherwise."""
    shown, other = (kms.create_key()["KeyMetadata"] for _ in range(2))
    for answer in ({"KeyId": shown["KeyId"], "Arn": other["Arn"]}, {"KeyId": other["KeyId"], "Arn": other["Arn"]}):
        page.route("**/DescribeKey", lambda route, _, answer=answer: route.fulfill(json={"KeyMetadata": answer}))
        open_view(page, f"#/keys/{shown['KeyId']}?{answer['KeyId']}")
        expect(page.get_by_role("alert")).to_contain_text("returned a different key")


def test_events_by_key_and_caller(page, kms):
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.create_alias(AliasName="alias/busy", TargetKeyId=key)
    for _ in range(55):
        kms.encrypt(KeyId=key, Plaintext=b"x")
    with pytest.raises(kms.exceptions.InvalidKeyUsageException):
        kms.sign(KeyId=key, Message=b"x", SigningAlgorithm="ECDSA_SHA_256")
    open_view(page, "#/events?key=alias/busy")
    expect(page.get_by_role("status").filter(has_text="events")).to_have_text(
        ["58 events, 1 failed", "The newest 25 events"]
    )
    for shown in ("The newest 50 events", "58 events"):
        page.get_by_role("button", name="Show older events").click()
        expect(page.get_by_text(shown, exact=True)).to_be_visible()
    expect(page.locator(".ranking li")).to_contain_text(["root58", "busy58", "Encrypt55"])
    titles = page.locator(".bars > div").evaluate_all("(bars) => bars.map((bar) => bar.title)")
    assert [sum(int(re.search(rf"(\d+) {what}", title)[1]) for title in titles) for what in ("event", "failed")] == [
        58,
        1,
    ]
    assert len(titles) == 25
    page.get_by_label("Requests").select_option("failures")
    expect(page.get_by_role("group", name="Events", exact=True).locator("tbody tr")).to_contain_text(["Sign"])
    page.get_by_text("As a table").click()
    assert find_accessibility_violations(page) == []
    open_view(page, f"#/events?key={key}&caller=nobody")
    expect(page.get_by_text("No matching events.")).to_be_visible()


def test_events_by_access_key(page, kms, service):
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.create_alias(AliasName="alias/traced", TargetKeyId=key)
    kms.create_grant(KeyId=key, GranteePrincipal="arn:aws:iam::000000000000:root", Operations=["Decrypt"])
    open_view(page, "#/events?key=traced")
    rows = page.get_by_role("group", name="Events", exact=True).locator("tbody tr")
    page.get_by_role("link", name=service.environment["AWS_ACCESS_KEY_ID"]).first.click()
    expect(page.get_by_text("Events can be found by access key since")).to_be_visible()
    page.get_by_label("Requests").select_option("changes")
    expect(rows).to_contain_text(["to root", "alias/traced"])
    assert find_accessibility_violations(page) == []
    for value, shown in (("AKIA" + "A" * 16, "No matching events."), ("secret", "This is not the ID of an access key")):
        page.get_by_role("textbox", name="Access key").fill(value)
        page.get_by_role("button", name="Look up").click()
        expect(page.get_by_text(shown)).to_be_visible()
    assert "secret" not in page.url


def test_the_chart_counts_a_whole_day_and_leads_to_its_events(page, company_keys):
    open_view(page, "#/events?key=alias/payments/cards&caller=root&kind=changes")
    expect(page.locator(".chart ~ .card-foot")).to_contain_text("2 events, 0 failed")
    open_view(page, "#/events?key=alias/payments/cards")
    total = page.locator(".chart ~ .card-foot [role=status]")
    expect(total).to_contain_text(f"{EVENTS_PER_DAY + 3:,} events")
    assert page.locator(".bars > div:has(.succeeded)").count() >= 22
    rows = page.get_by_role("group", name="Events", exact=True).locator("tbody tr")
    bar = page.locator(".bars > div").nth(5)
    start = datetime.fromisoformat(bar.get_attribute("title")[:16])
    bar.click()
    wait_until_idle(page)
    times = [datetime.fromisoformat(text) for text in rows.locator("[data-column=Time]").all_inner_texts()]
    assert [timedelta() <= time - start < timedelta(hours=1) for time in times] == [True] * 25
    failed = int(re.search(r"(\d+) failed", total.inner_text())[1])
    page.get_by_label("Requests").select_option("failures")
    expect(total).to_have_text(f"{failed} events, {failed} failed")
    expect(rows).to_contain_text(["Access denied"] * min(failed, 25))


def test_events_are_listed_while_an_upgrade_prevents_counting(page, company_keys):
    error = {"__type": "UnsupportedOperationException", "message": "Finish the upgrade"}
    page.route("**/*.CountEvents", lambda route: route.fulfill(status=400, json=error))
    open_view(page, "#/events?key=alias/backups")
    expect(page.get_by_role("alert")).to_contain_text("Finish the upgrade")
    expect(page.get_by_role("button", name="Details of Encrypt")).to_be_visible()


def test_the_domain_is_shown_once_an_operator_allows_it(page, service):
    open_view(page, "#/domain")
    expect(page.get_by_role("heading", name="Operators decide who sees the domain")).to_be_visible()
    assert find_accessibility_violations(page) == []
    put_principal(service, "root", "*", "keystead:DescribeDomain")
    retry_until_success(lambda: call_extension_operation(service.endpoint, service.environment, "DescribeDomain", {}))
    for command in (("begin",), ("status", "--follow")):
        assert run_keystead_command("rotation", *command, "--data", str(service.data)).returncode == 0
    module = service.find_process("module-2")
    module.send_signal(signal.SIGSTOP)
    try:
        page.reload()
        expect(page.get_by_text("module-2 cannot be reached")).to_be_visible()
    finally:
        module.send_signal(signal.SIGCONT)
    expect(page.locator("[aria-current=step]")).to_have_text(re.compile("Retire the old one|Drop it"))
    expect(page.get_by_role("row").filter(has_text="module-1")).to_contain_text("Reachable")
    expect(page.get_by_role("group", name="Versions").locator("tbody tr")).to_contain_text(["2add-domain-key"])
    expect(page.get_by_text("keystead backup setup")).to_be_visible()
    assert find_accessibility_violations(page) == []


@pytest.mark.soak
def test_the_domain_view_gives_the_age_of_the_last_proof(tabs, tmp_path):
    with running_keystead(tmp_path / "data") as service, run_console(service.environment, tmp_path) as server:
        put_principal(service, "root", "*", "keystead:DescribeDomain")
        retry_until_success(
            lambda: call_extension_operation(service.endpoint, service.environment, "DescribeDomain", {})
        )
        page = tabs(server.get_sign_in_link())
        wait_until_idle(page)
        open_view(page, "#/domain")
        (tmp_path / "target").mkdir()
        setup = ("setup", "--to", f"{tmp_path}/target", "--recovery-key", f"{tmp_path}/recovery.key")
        with ThreadPoolExecutor() as executor:  # Playwright occupies this thread's event loop
            executor.submit(write_unencrypted_file, service.data, tmp_path / "earlier.backup", root_slots=True).result()
        page.reload()
        expect(page.get_by_text("never proved")).to_be_visible()
        assert run_keystead_command("backup", *setup, "--data", str(service.data)).returncode == 0
        page.reload()
        expect(page.get_by_text("last proved")).to_be_visible()
        with ThreadPoolExecutor() as executor:
            aging = ("UPDATE backups SET taken = taken - ?", (3 * DAY_MS,))
            executor.submit(modify_repository, service.data, aging).result()
        page.reload()
        expect(page.get_by_text("no full backup of the last two days")).to_be_visible()
        expect(page.locator(".figures")).to_contain_text("3 days agoneeds attention")


def test_the_chart_marks_hours_with_incomplete_events(page):
    """The service's answer is replaced, because no test can wait for hours."""
    periods = [{"StartTime": 3600 * hour, "Succeeded": hour // 2, "Failed": 0} for hour in range(6)]
    answer = {
        "Periods": periods,
        "CompleteSince": 12_600,
        "ModulesAway": [{"ModuleId": "abc", "CompleteUntil": 18_000}],
    }
    answer |= {"Callers": [{"Name": "account:111122223333", "Count": 6}], "Keys": [], "Operations": []}
    page.route("**/*.CountEvents", lambda route: route.fulfill(json=answer))
    open_view(page, "#/events?since=6h")
    titles = page.locator(".bars > div").evaluate_all("(bars) => bars.map((bar) => bar.title.split(/: |,/)[1])")
    assert titles == [*["at least 0 events"] * 2, *["at least 1 event"] * 2, "2 events", "at least 2 events"]
    expect(page.locator(".notice")).to_contain_text(["Module abc does not respond", "Older events may be missing"])
    expect(page.locator(".ranking li").first).to_have_text("account 1111222233336")


class OtherSite(BaseHTTPRequestHandler):
    """Serves an empty page."""

    def do_GET(self):
        self.send_response_only(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def other_site():
    with ThreadingHTTPServer(("127.0.0.1", 0), OtherSite) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


CROSS_SITE_REQUESTS_SCRIPT = """async ({ origin, token, body }) => {
  const outcome = (promise) => promise.then((response) => response.type, () => "blocked");
  const headers = { Authorization: `Bearer ${token}` };
  const request = { method: "POST", headers, body, credentials: "include" };
  const post = (mode) => outcome(fetch(`${origin}/operations/DisableKey`, { ...request, mode }));
  const load = (tag, src) => new Promise((done) => document.body.append(
    Object.assign(document.createElement(tag), { src, onload: () => done("loaded"), onerror: () => done("blocked") })));
  await load("iframe", origin);
  return Promise.all([post("cors"), post("no-cors"), outcome(fetch(origin)), load("img", `${origin}/icon.svg`)]);
}"""


def test_another_page_in_the_same_browser_can_do_nothing(page, tabs, console_server, kms, other_site):
    """Not even if it knew the session's token."""
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    token, other = page.evaluate("sessionStorage.token"), tabs(other_site)
    assert (
        other.evaluate(
            CROSS_SITE_REQUESTS_SCRIPT,
            {"origin": console_server.origin, "token": token, "body": json.dumps({"KeyId": key})},
        )
        == ["blocked"] * 4
    )
    assert not other.frames[1].url.startswith(console_server.origin)

    with other.expect_popup() as opened:
        other.evaluate("(address) => { window.opened = open(address) }", f"{console_server.origin}/#/keys/{key}")
    expect(opened.value.get_by_role("heading", name="Open the link in your terminal")).to_be_visible()
    other.wait_for_function("() => opened.closed")  # all that is left of its handle
    assert find_accessibility_violations(opened.value) == []
    opened.value.evaluate("document.querySelector('main').append(document.createElement('button'))")
    assert find_accessibility_violations(opened.value) == [
        "light: button-name: <button></button>"
    ]  # so the judge does judge

    assert other.goto(console_server.origin.replace("127.0.0.1", FOREIGN_HOSTNAME)).status == 403
    assert kms.describe_key(KeyId=key)["KeyMetadata"]["Enabled"]
    assert (page.context.cookies(), "link" in page.url) == ([], False)


def test_events_are_filtered_by_operation_for_as_long_as_they_last(page, kms):
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.decrypt(CiphertextBlob=kms.encrypt(KeyId=key, Plaintext=b"a")["CiphertextBlob"])
    open_view(page, f"#/events?key={key}&operation=Decrypt&since=3650d")
    expect(page.get_by_role("group", name="Callers", exact=True).locator("tbody tr")).to_have_text(["root10"])
    expect(page.get_by_role("group", name="Events", exact=True).locator("tbody tr")).to_have_count(1)
    open_view(page, f"#/events?key={key}&operation=Sign&since=yesterday&until=today")
    expect(page.get_by_text("None were found.")).to_be_visible()


def test_a_tag_that_the_policy_needs_has_a_warning_before_its_removal(page, kms):
    tags = [{"TagKey": name, "TagValue": "red"} for name in ("team", "color")]
    key = kms.create_key(Tags=tags)["KeyMetadata"]["KeyId"]
    kms.put_key_policy(KeyId=key, Policy=build_policy(allow(require_tag("team"))))
    open_view(page, f"#/keys/{key}")
    expect(page.get_by_text("depends on the tag team")).to_be_visible()
    for name, warnings in (("team", 1), ("color", 0)):
        page.get_by_role("button", name=f"Remove tag {name}").click()
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_role("button", name="Remove tag")).to_be_enabled()
        expect(dialog.get_by_text("lock everybody out")).to_have_count(warnings)
        dialog.get_by_role("button", name="Cancel").click()


def test_a_tag_that_triggers_a_lockout_is_added_only_on_the_second_attempt(page, kms):
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.put_key_policy(KeyId=key, Policy=build_policy(allow(), allow(require_tag("frozen"), Effect="Deny")))
    open_view(page, f"#/keys/{key}")
    page.get_by_role("button", name="Add tag", exact=True).click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("frozen")
    dialog.get_by_label("Value").fill("red")
    dialog.get_by_role("button", name="Add tag").click()
    expect(dialog.get_by_text("everybody may be locked out")).to_be_visible()
    assert kms.list_resource_tags(KeyId=key)["Tags"] == []
    dialog.get_by_role("button", name="Add tag").click()
    expect(page.locator("#announcement")).to_have_text("The tag is added.")
