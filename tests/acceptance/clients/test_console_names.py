"""The console shows names whole, and its filters accept them."""

# ruff: noqa: F401, F811 - pytest finds the imported fixtures by name

import pytest
from playwright.sync_api import expect

from tests.acceptance.clients.console_pages import (
    FIND_LAYOUT_FAULTS_SCRIPT,
    company_keys,
    console_server,
    context,
    kms,
    open_view,
    page,
    service,
    tabs,
)

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.xdist_group("console names"), pytest.mark.timeout(300)]

FIND_BROKEN_WORDS_SCRIPT = """() => {
  const broken = [];
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    if (texts.currentNode.parentElement.closest("pre, .visually-hidden, #skip, th")) continue;
    for (const word of texts.currentNode.data.matchAll(/[a-z0-9]+/gi)) {
      const range = new Range();
      range.setStart(texts.currentNode, word.index);
      range.setEnd(texts.currentNode, word.index + word[0].length);
      if (range.getClientRects().length > 1) broken.push(word[0]);
    }
  }
  return broken;
}"""


def test_no_name_breaks_in_the_middle_of_a_word(page, kms, company_keys):
    long_name = "alias/production/customer_documents/identity_verification/signing"
    kms.create_alias(AliasName=long_name, TargetKeyId=kms.create_key()["KeyMetadata"]["KeyId"])
    faults = {}
    for view in (
        "keys?state=Enabled",
        f"keys/{company_keys['payroll'].rpartition('/')[2]}",
        "events",
        "events?kind=all",
    ):
        open_view(page, f"#/{view}")
        for width in (1440, 1024):
            page.set_viewport_size({"width": width, "height": 900})
            faults[view, width] = page.evaluate(FIND_BROKEN_WORDS_SCRIPT) + page.evaluate(FIND_LAYOUT_FAULTS_SCRIPT)
    assert [(screen, found) for screen, found in faults.items() if found] == []


def test_filters_accept_the_names_that_are_shown_and_say_if_they_name_nothing(page, company_keys):
    rows = page.get_by_role("group", name="Events", exact=True).locator("tbody tr")
    for caller in ("checkout", "role/checkout", "checkout/checkout-7d9c5-1"):
        open_view(page, f"#/events?key=payments/cards&caller={caller}")
        expect(rows.first).to_contain_text("checkout/checkout-7d9c5-")
    for query, notice in {
        "key=misspelled": "No key has the name misspelled",
        "key=two words": "No key has the name two words",
        "key=00000000-0000-4000-8000-000000000000": "There is no key 00000000",
        "caller=misspelled": "No user, role or session named misspelled",
    }.items():
        open_view(page, f"#/events?{query}")
        expect(page.get_by_text(notice)).to_be_visible()
    open_view(page, "#/keys?text=alias/payroll")
    expect(page.get_by_role("link", name="payroll")).to_be_visible()
