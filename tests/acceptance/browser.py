"""Runs ``keystead console`` as a process, and the system's Chromium to drive it."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser, Page, expect, sync_playwright

from tests.acceptance.service import REPOSITORY
from tests.forking.programs import get_keystead_command
from tests.programs import require_program

PAGE_TIMEOUT_MS = 60_000
FOREIGN_HOSTNAME = "rebound.test"
"""A third party's host name that resolves to loopback. No other name resolves at all."""
AXE_SCRIPT = REPOSITORY / "tests" / "clients" / "node_modules" / "axe-core" / "axe.min.js"
_CHROMIUM_FLAGS = (
    *("--disable-gpu", "--disable-quic", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    f"--host-resolver-rules=MAP {FOREIGN_HOSTNAME} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


@contextmanager
def run_chromium() -> Iterator[Browser]:
    """Run the browser with a new profile and without a window."""
    # The full browser would also render its own toolbars for each tab.
    program = require_program("chromium-headless-shell", "chromium-headless-shell")
    expect.set_options(timeout=PAGE_TIMEOUT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=_CHROMIUM_FLAGS)
        try:
            yield browser
        finally:
            browser.close()


class Console:
    """A running ``keystead console``."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self._link: str | None = None
        self._link = self.get_sign_in_link()
        self.origin = self._link.partition("/#")[0]

    def get_sign_in_link(self) -> str:
        """Return an unused sign-in link. The caller must use it before requesting another."""
        link, self._link = self._link, None
        if link is None:
            line = self._process.stdout.readline()
            assert line, self._process.stderr.read()
            link = json.loads(line)["link"]
        return link


@contextmanager
def run_console(variables: Mapping[str, str], folder: Path, *arguments: str) -> Iterator[Console]:
    """Run the command with these variables, for a user with this home directory."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "AWS_EC2_METADATA_DISABLED": "true", **variables}
    command = [*get_keystead_command(), "console", "--json", *arguments]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment
    ) as process:
        try:
            yield Console(process)
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == 0
            assert "failed" not in process.stderr.read()
        finally:
            process.kill()


def wait_until_idle(page: Page) -> None:
    """Wait until the page shows a view and has no pending requests."""
    expect(page.get_by_role("heading", level=1).first).to_be_attached()
    expect(page.locator("[aria-busy]")).to_have_count(0)


def find_accessibility_violations(page: Page) -> list[str]:
    """Return axe-core's findings: its default rules, those of WCAG 2.2, and contrast in dark mode."""
    wait_until_idle(page)
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE_SCRIPT.read_text())  # by the debugger, to which the page's policy does not apply
    found = []
    for scheme, rules in (
        ("dark", {"runOnly": ["color-contrast", "link-in-text-block"]}),
        ("light", {"rules": {"target-size": {"enabled": True}}}),
    ):
        page.emulate_media(color_scheme=scheme)
        violations = page.evaluate(
            "async (rules) => (await axe.run(rules)).violations",
            rules | {"preload": False, "resultTypes": ["violations"]},
        )
        found += [
            f"{scheme}: {violation['id']}: {node['html']}" for violation in violations for node in violation["nodes"]
        ]
    return found
