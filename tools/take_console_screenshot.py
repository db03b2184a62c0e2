"""``python -m tools.take_console_screenshot``: replace the picture in the console's guide. Needs the font Inter."""

from pathlib import Path
from tempfile import TemporaryDirectory

from tests.acceptance.browser import run_chromium, run_console, wait_until_idle
from tests.acceptance.console_data import create_company_keys
from tests.acceptance.service import REPOSITORY, running_keystead


def main() -> None:
    """Start an installation with example keys, and save a picture of their list."""
    with TemporaryDirectory() as folder, running_keystead(Path(folder) / "data") as service:
        create_company_keys(service)
        with run_console(service.environment, Path(folder)) as console, run_chromium() as browser:
            page = browser.new_page(viewport={"width": 1440, "height": 940})
            page.goto(console.get_sign_in_link())
            wait_until_idle(page)
            page.screenshot(path=REPOSITORY / "docs" / "how-to" / "console.png")


if __name__ == "__main__":
    main()
