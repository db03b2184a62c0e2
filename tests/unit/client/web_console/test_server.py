"""The console's server passes on only what its own page asks for in a session, and the page has what it needs."""

import http.client
import json
import re
import socket
import threading
from contextlib import ExitStack
from pathlib import Path

import pytest

from keystead.client import web_console
from keystead.client.login.http_requests import HttpResponse
from keystead.client.web_console import sessions
from keystead.client.web_console.server import ALLOWED_OPERATIONS, MAX_BODY_BYTES, MAX_CONNECTIONS, ConsoleServer
from keystead.core.keys.specs import ALGORITHMS
from keystead.core.operations.table import OPERATIONS as TABLE
from keystead.errors import UnreachableError
from tests.simulators.simulated_host import SeededRandomness, SettableClock

PAGE = Path(web_console.__file__).parent / "page"
SCRIPTS = "\n".join(path.read_text() for path in sorted(PAGE.glob("*.js")))
DISABLE_KEY_PATH = "/operations/DisableKey"


class Console:
    """A server in front of a service that records what it is asked."""

    def __init__(self):
        self.asked, self.links, self.clock = [], [], SettableClock()
        self.server = ConsoleServer(0, self, connect_to_iam=None)
        self.server.sessions = sessions.SessionStore(SeededRandomness(0, "console"), self.clock, self.links.append)

    def call(self, operation, body):
        self.asked.append((operation, body))
        if body == b"away":
            raise UnreachableError("it does not answer", "look")
        return HttpResponse(400, b"<script>")

    def send(self, path, secret="", body=b"{}", method="POST", **changed):
        """Send what the page sends, with other headers; None leaves one out."""
        headers = {"Host": self.server.host, "Origin": self.server.origin, "Authorization": f"Bearer {secret}"}
        connection = http.client.HTTPConnection(self.server.host)
        served = threading.Thread(target=self.server.handle_request)
        served.start()
        connection.putrequest(method, path, skip_host=True)
        for name, value in (headers | {"Content-Length": len(body)} | changed).items():
            if value is not None:
                connection.putheader(name, value)
        connection.endheaders(body)
        with connection.getresponse() as response:
            response.body = response.read()
        connection.close()
        served.join()
        return response

    def open_session(self):
        return json.loads(self.send("/session", self.links[-1]).body)["Token"]


@pytest.fixture
def console():
    made = Console()
    with made.server:
        yield made


def test_a_response_is_forwarded_as_data(console):
    response = console.send(DISABLE_KEY_PATH, console.open_session(), b'{"KeyId": "a"}')
    assert (response.status, response.body) == (400, b"<script>")
    assert response.headers["Content-Type"].startswith("application/json")
    assert console.asked == [("DisableKey", b'{"KeyId": "a"}')]
    assert console.server.server_address[0] == "127.0.0.1"


def test_a_connection_beyond_the_limit_replaces_the_oldest_stranger(console):
    with ExitStack() as stack:
        strangers = []
        for _ in range(MAX_CONNECTIONS):
            strangers.append(stack.enter_context(socket.create_connection(console.server.server_address)))
            console.server.handle_request()
        assert console.open_session()
        assert strangers[0].recv(1, socket.MSG_DONTWAIT) == b""


def test_the_headers_are_limited_together(console):
    with socket.create_connection(console.server.server_address) as client:
        console.server.handle_request()
        client.sendall(b"GET / HTTP/1.1\r\n" + b"a: %b\r\n" % (b"b" * 50_000) * 3)
        client.shutdown(socket.SHUT_WR)
        assert client.recv(1) == b""


def test_a_request_without_a_response_is_not_retried(console):
    assert console.send(DISABLE_KEY_PATH, console.open_session(), b"away").status == 502
    assert len(console.asked) == 1


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Host": "rebound.test"}, 403),
        ({"Host": None}, 403),
        ({"Origin": None}, 403),
        ({"Origin": "null"}, 403),
        ({"Origin": "http://127.0.0.1:1"}, 403),
        ({"Authorization": None}, 401),
        ({"Authorization": "Bearer \xe4"}, 401),
        ({"Content-Length": None}, 400),
        ({"Content-Length": "-1"}, 400),
        ({"Content-Length": "9" * 5000}, 400),
        ({"Content-Length": MAX_BODY_BYTES + 1}, 400),
    ],
)
def test_requests_that_do_not_come_from_the_page_are_rejected(console, headers, status):
    """Also with the right secret, which stays valid."""
    token = console.open_session()
    assert console.send(DISABLE_KEY_PATH, token, b"", **headers).status == status
    assert console.send("/session", console.links[-1], b"", **headers).status == status
    assert (console.asked, len(console.links)) == ([], 2)


@pytest.mark.parametrize(
    "path", ["/operations/Decrypt", "/operations/PutKeyPolicy", f"{DISABLE_KEY_PATH}?a", "/x/DisableKey", "/"]
)
def test_only_listed_operations_are_allowed(console, path):
    assert (console.send(path, console.open_session()).status, console.asked) == (403, [])


@pytest.mark.slow
def test_every_operation_needs_a_session_and_a_place_on_the_list(console):
    token = console.open_session()
    for operation in TABLE:
        path = f"/operations/{operation}"
        assert console.send(path).status == 401
        assert console.asked == []
        status = console.send(path, token).status
        if operation in ALLOWED_OPERATIONS:
            assert console.asked.pop() == (operation, b"{}")
        else:
            assert (status, console.asked) == (403, [])
    assert [console.send(path).status for path in ("/caller", "/ping", "/reports/access")] == [401] * 3


def test_a_link_works_once_and_its_second_use_ends_the_session(console):
    first, second = console.open_session(), console.open_session()
    assert console.send(DISABLE_KEY_PATH, console.links[-1]).status == 401
    assert console.send("/session", console.links[0]).status == 401
    assert [console.send(DISABLE_KEY_PATH, token).status for token in (first, second)] == [401, 400]


def test_sessions_are_limited_in_duration_and_number(console):
    tokens = [console.open_session() for _ in range(sessions.MAX_SESSIONS + 1)]
    assert [console.send(DISABLE_KEY_PATH, token).status for token in tokens[:2]] == [401, 400]
    console.clock.time += sessions.SESSION_LIFETIME_MS
    assert console.send(DISABLE_KEY_PATH, tokens[-1]).status == 401


@pytest.mark.parametrize(
    ("method", "path", "headers", "status"),
    [
        ("GET", "/", {}, 200),
        ("GET", "/main.js", {}, 200),
        ("GET", "/", {"Host": "rebound.test"}, 403),
        ("GET", "/../server.py", {}, 404),
        ("GET", DISABLE_KEY_PATH, {}, 404),
        ("OPTIONS", DISABLE_KEY_PATH, {}, 501),
    ],
)
def test_every_response_has_cross_origin_protection_headers(console, method, path, headers, status):
    response = console.send(path, console.open_session(), b"", method, **headers)
    policy = response.headers["Content-Security-Policy"]
    assert (response.status, console.asked) == (status, [])
    assert {"default-src 'none'", "frame-ancestors 'none'", "trusted-types 'none'"} <= set(policy.split("; "))
    assert "unsafe" not in policy
    assert not [name for name in response.headers if name.startswith(("Access-Control", "Set-Cookie"))]


def test_the_allowed_operations_match_the_page_and_the_specification():
    """And nothing that uses a key."""
    named = re.findall(r'(?:call|callForKey|list)\(\s*"([\w.]+)"|operation: "([\w.]+)"', SCRIPTS)
    assert {one or other for one, other in named} == ALLOWED_OPERATIONS
    rows = re.findall(
        r"^\| that (read|change) \| (.*) \|$", (Path(__file__).parents[4] / "spec/console.md").read_text(), re.MULTILINE
    )
    effects = {name: {"read": "reading"}.get(effect, effect) for effect, names in rows for name in names.split(", ")}
    assert effects == {name: TABLE[name].effect for name in ALLOWED_OPERATIONS}


@pytest.mark.parametrize(
    ("site", "opener"),
    [
        ("none", "user"),
        ("same-origin", "user"),
        ("same-site", "other-site"),
        ("cross-site", "other-site"),
        (None, "other-site"),
    ],
)
def test_a_page_that_another_site_opened_is_marked(console, site, opener):
    """Such a page does not ask other tabs for their session."""
    for path in ("/", "/index.html"):
        page = console.send(path, "", b"", "GET", **{"Sec-Fetch-Site": site}).body.decode()
        assert f'<meta name="opened-by" content="{opener}">' in page


def test_the_list_of_events_hides_the_same_operations_as_the_counts():
    pattern = re.search(r"READING_OPERATION_PATTERN = /(.*)/;", SCRIPTS)[1]
    assert {name for name in TABLE if re.match(pattern, name)} == {
        name for name, operation in TABLE.items() if operation.effect == "reading"
    }


def test_the_page_offers_every_key_spec():
    assert set(re.findall(r'"((?:SYMMETRIC|RSA|ECC|HMAC|ML)_\w+)"', (PAGE / "new-key.js").read_text())) == set(
        ALGORITHMS
    )


def test_no_script_parses_markup_or_names_another_site():
    """Not every browser has Trusted Types."""
    assert re.findall(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|DOMParser|\beval\b|://", SCRIPTS) == []


def test_the_largest_request_is_forwarded(console):
    console.send(DISABLE_KEY_PATH, console.open_session(), b"{}".ljust(MAX_BODY_BYTES))
    assert len(console.asked) == 1
