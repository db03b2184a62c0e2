"""The console agrees with ``status`` and ``rotation status``, and shows how keys end."""

# ruff: noqa: F401, F811 - pytest finds the imported fixtures by name

import json
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect

from keystead.core.domain.change_request import RetireDomainKey
from tests.acceptance.browser import find_accessibility_violations, run_console, wait_until_idle
from tests.acceptance.clients.console_pages import context, open_view, tabs
from tests.acceptance.domain_operator import DomainOperator, remove_delay_before_retirement
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.released import run_successfully
from tests.acceptance.service import call_extension_operation, read_rotation, run_keystead_command, running_keystead
from tests.acceptance.shifted_clock import shift_clock

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("console verdicts"), pytest.mark.timeout(600)]

ALLOW_ALL = {"Effect": "Allow", "Action": ["*", "keystead:DescribeDomain"], "Resource": "*"}
KEY_POLICY = json.dumps({"Statement": ALLOW_ALL | {"Principal": {"AWS": "000000000000"}, "Action": "*"}})
SIGN_WITH_SHIFTED_TIME_SCRIPT = """
import datetime, botocore.auth
botocore.auth.get_current_datetime = lambda: datetime.datetime.fromtimestamp(time.time(), datetime.UTC)
botocore.auth.AUTH_TYPE_MAPS["v4"] = botocore.auth.SigV4Auth
"""


def describe_domain(service):
    return call_extension_operation(service.endpoint, service.environment, "DescribeDomain", {})


def allow_domain_view(service):
    policy = service.data.parent / "policy.json"
    policy.write_text(json.dumps({"Statement": ALLOW_ALL}))
    run_successfully("principal", "update", "root", "--add-policy", policy, f"--data={service.data}")
    retry_until_success(lambda: describe_domain(service))


def set_up_backups(service):
    target = service.data.parent / "target"
    target.mkdir()
    setup = ("backup", "setup", "--to", target, "--recovery-key", service.data.parent / "recovery.key")
    run_successfully(*setup, f"--data={service.data}")
    return target


def open_console(tabs, console, view):
    page = tabs(console.get_sign_in_link())
    wait_until_idle(page)
    open_view(page, view)
    return page


def require_agreement_with_status(page, service, code):
    """Wait until ``status`` has a finding, and check that the page has the start of its sentence."""

    def find():
        findings = json.loads(run_keystead_command("status", "--json", f"--data={service.data}").stdout)["findings"]
        return next((finding for finding in findings if finding["code"] == code), None)

    finding = wait_until(find)
    page.reload()
    shown = page.locator(".notice.bad").filter(has_text=code).locator("strong")
    expect(shown).to_have_text(finding["what"].partition(":")[0], ignore_case=True)


def test_a_missing_backup_target_gets_the_warning_of_status_without_its_path(tabs, tmp_path):
    with running_keystead(tmp_path / "data") as service, run_console(service.environment, tmp_path) as console:
        allow_domain_view(service)
        target = set_up_backups(service)
        wait_until(lambda: "automatic-backups" not in str(describe_domain(service)["NotChecked"]))
        wait_until(lambda: not describe_domain(service)["Findings"])
        page = open_console(tabs, console, "#/domain")
        expect(page.locator(".notice")).to_contain_text("Nothing that is checked here needs attention")
        expect(page.get_by_text("whether the stored backups are intact")).to_be_visible()
        page.screenshot(path=tmp_path / "well.png", full_page=True)
        target.rename(tmp_path / "moved")
        require_agreement_with_status(page, service, "backup-target-missing")
        expect(page.get_by_text("last proved").or_(page.locator(".notice.good"))).to_have_count(0)
        assert str(tmp_path) not in json.dumps(describe_domain(service))
        assert find_accessibility_violations(page) == []
        page.screenshot(path=tmp_path / "missing.png", full_page=True)
        (tmp_path / "moved").rename(target)
        wait_until(lambda: not describe_domain(service)["Findings"])


@contextmanager
def running_rotation(data, seconds_before_retirement):
    """Yield a service whose rotation has begun, and the ID of its shredded key."""
    with running_keystead(data) as service:
        allow_domain_view(service)
        key = service.create_client().create_key(Policy=KEY_POLICY)["KeyMetadata"]["KeyId"]
        call_extension_operation(service.endpoint, service.environment, "ShredKey", {"KeyId": key})
    remove_delay_before_retirement(data, seconds_before_retirement)
    with running_keystead(data) as service:
        run_successfully("rotation", "begin", f"--key={data / 'coordinator' / 'operator_key'}", f"--data={data}")
        yield service, key


def begin_retirement(operator):
    token = operator.request_token(RetireDomainKey(operator.state.domain_keys[0].id))
    with pytest.raises(TimeoutError):
        operator.install(token, timeout=3)


def wait_for_stage(service, stage):
    wait_until(lambda: read_rotation(service.data)["stage"] == stage)


@pytest.mark.soak
def test_a_drop_names_its_wait_and_its_backup_until_the_shredding_is_finished(tabs, tmp_path):
    with running_rotation(tmp_path / "data", 0) as (service, key):
        wait_for_stage(service, "retired")
        retry_until_success(lambda: describe_domain(service))
        with run_console(service.environment, tmp_path) as console:
            page = open_console(tabs, console, "#/domain")
            obstacles = read_rotation(service.data)["obstacles"]
            assert len(obstacles) == 2
            notes = page.locator(".notice").filter(has_text="Before the drop")
            expect(notes).to_contain_text([re.sub(r"\d+ s more", "", obstacle) for obstacle in obstacles])
            expect(page.get_by_text("drop-domain-key")).to_have_count(0)
            page.screenshot(path=tmp_path / "drop.png", full_page=True)

            with ThreadPoolExecutor() as executor:  # Playwright occupies this thread's event loop
                executor.submit(DomainOperator(service).set_min_retirement_time, 0).result()
            set_up_backups(service)
            receipts = f"--output={tmp_path / 'receipts'}"
            run_successfully("shred", "finish", "--yes", receipts, f"--data={service.data}")
            retry_until_success(lambda: describe_domain(service))
            open_view(page, f"#/keys/{key}")
            expect(page.get_by_text("Shredding is complete")).to_be_visible()
            assert find_accessibility_violations(page) == []


@pytest.mark.real_processes("module-2")
@pytest.mark.soak
def test_a_signed_retirement_waits_only_for_the_frozen_module(tabs, tmp_path):
    """The module is frozen before the coordinator would sign the retirement by itself."""
    with (
        running_rotation(tmp_path / "data", 30) as (service, _),
        run_console(service.environment, tmp_path) as console,
    ):
        wait_for_stage(service, "resealed")
        page, module = open_console(tabs, console, "#/domain"), service.find_process("module-2")
        expect(page.get_by_text("next step of the rotation is retire-domain-key")).to_be_visible()
        module.send_signal(signal.SIGSTOP)
        try:
            wait_until(lambda: read_rotation(service.data)["trouble"])
            with ThreadPoolExecutor() as executor:
                executor.submit(begin_retirement, DomainOperator(service)).result()
            require_agreement_with_status(page, service, "domain-change-waiting")
            expect(page.get_by_text("rotation-waiting").or_(page.get_by_text("is signed"))).to_have_count(0)
        finally:
            module.send_signal(signal.SIGCONT)


@pytest.mark.real_processes
@pytest.mark.soak
def test_a_key_whose_deletion_has_run_out_is_held_and_then_leads_to_its_events(tabs, tmp_path, monkeypatch):
    data = tmp_path / "data"
    with running_keystead(data, "--events") as service:
        kms = service.create_client()
        key = kms.create_key(Policy=KEY_POLICY)["KeyMetadata"]["KeyId"]
        kms.encrypt(KeyId=key, Plaintext=b"x")
        kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
    later = shift_clock(tmp_path / "clock", 20 * 86_400, monkeypatch)
    later_signer = shift_clock(tmp_path / "signer", 20 * 86_400, monkeypatch)
    with (tmp_path / "signer" / "sitecustomize.py").open("a") as script:
        script.write(SIGN_WITH_SHIFTED_TIME_SCRIPT)
    monkeypatch.setenv("PYTHONPATH", later["PYTHONPATH"])
    with (
        running_keystead(data, "--events", environment=later) as service,
        run_console(service.environment | later_signer, tmp_path) as console,
    ):
        page = open_console(tabs, console, f"#/keys/{key}")
        expect(page.get_by_text("past its end date, but not destroyed yet")).to_be_visible()
        run_successfully("repository", "confirm-clock", "--yes", f"--data={data}")
        wait_until(lambda: "keys_ended" in (data / "logs" / "coordinator.log").read_text())
        page.reload()
        wait_until_idle(page)
        page.screenshot(path=tmp_path / "deleted.png")
        expect(page.get_by_text("not destroyed yet")).to_have_count(0)
        page.get_by_role("link", name="Who used it").click()
        expect(page.get_by_role("group", name="Callers", exact=True).locator("tbody tr")).to_have_text(["root10"])
