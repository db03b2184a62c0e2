"""Acts as a person with a browser: opens a page of Keycloak, and submits each form that follows.

Usage: keycloak_browser.py CA-FILE USER URL. Each user's password is the user's name.
"""

import ssl
import sys
from html.parser import HTMLParser
from urllib.parse import urlencode, urljoin
from urllib.request import HTTPCookieProcessor, HTTPSHandler, build_opener

MAX_PAGES = 5


class Form(HTMLParser):
    """The action and the hidden fields of a page's form."""

    def __init__(self, page):
        super().__init__()
        self.action, self.fields = "", {}
        self.feed(page)

    def handle_starttag(self, tag, attrs):
        values = dict(attrs)
        if tag == "form":
            self.action = values["action"]
        elif tag == "input" and values.get("type") == "hidden":
            self.fields[values["name"]] = values.get("value") or ""


def sign_in(ca_file, user, url):
    browser = build_opener(HTTPSHandler(context=ssl.create_default_context(cafile=ca_file)), HTTPCookieProcessor())  # noqa: TID251
    body = None
    for _ in range(MAX_PAGES):
        with browser.open(url, body) as response:
            form = Form(response.read().decode())
        if not form.action:
            return
        url = urljoin(response.url, form.action)
        body = urlencode({**form.fields, "username": user, "password": user, "accept": "Yes"}).encode()
    sys.exit("Keycloak keeps showing forms")


if __name__ == "__main__":
    sign_in(*sys.argv[1:])
