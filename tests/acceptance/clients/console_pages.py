"""Fixtures that open the console of a running service in Chromium."""

import shlex

import pytest

from tests.acceptance.browser import PAGE_TIMEOUT_MS, run_chromium, run_console, wait_until_idle
from tests.acceptance.console_data import add_day_of_events, create_company_keys
from tests.acceptance.service import run_keystead_command, running_keystead

EVENTS_PER_DAY = 3_000


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with running_keystead(tmp_path_factory.mktemp("console") / "data", "--events") as service:
        yield service


@pytest.fixture(scope="module")
def kms(service):
    return service.create_client()


@pytest.fixture(scope="module")
def company_keys(service):
    """Return the ARNs of realistic keys by alias. One of the keys has a day of events."""
    arns = create_company_keys(service)
    add_day_of_events(service, [arns["payments/cards"]], EVENTS_PER_DAY)
    return arns


@pytest.fixture(scope="module")
def console_server(service):
    with run_console(service.environment, service.data.parent) as served:
        yield served


@pytest.fixture(scope="module")
def context():
    """Return one browser profile for all tabs."""
    with run_chromium() as browser:
        context = browser.new_context()
        context.set_default_timeout(PAGE_TIMEOUT_MS)
        yield context


@pytest.fixture
def tabs(context):
    """Return a function that opens a tab. No script fails in any of them."""
    errors = []

    def tab(address):
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(error.message))
        page.goto(address)
        return page

    yield tab
    for page in context.pages:
        page.close()
    assert errors == []


@pytest.fixture
def page(tabs, console_server):
    """Return a tab of the root user that shows the keys."""
    page = tabs(console_server.get_sign_in_link())
    wait_until_idle(page)
    return page


def open_view(page, view):
    """Show a view anew."""
    page.evaluate("(view) => new Promise((done) => { onhashchange = () => done(); location.hash = view })", view)
    wait_until_idle(page)


def run_shown_command(service, element, file=None):
    """Run the command that an element shows, with a file in place of the word FILE."""
    program, *words = shlex.split(element.inner_text())
    assert program == "keystead"
    return run_keystead_command(*(str(file) if word == "FILE" else word for word in words), f"--data={service.data}")


FIND_LAYOUT_FAULTS_SCRIPT = """() => {
  const select = (selector, test) => [...document.querySelectorAll(selector)].filter(test);
  const overflows = (element) => element.scrollWidth > element.clientWidth + 1;
  const wraps = (element) => element.offsetHeight > 2 * parseFloat(getComputedStyle(element).fontSize);
  return [
    ...select("html, .card, .scroll-region, .chips .chip, dialog", overflows),
    ...select(".chips .chip, .badge", wraps),
  ].map((element) => `${element.tagName}.${element.className}: ${element.textContent.slice(0, 40)}`);
}"""
