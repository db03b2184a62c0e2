"""Signs in with a browser on this computer: authorization code with PKCE (RFC 7636), on a loopback port (RFC 8252)."""

import errno
import os
import selectors
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from hmac import compare_digest
from typing import Final
from urllib.parse import parse_qs, urlencode, urlsplit

import msgspec

from keystead.client.login import provider as providers
from keystead.core.ports import Randomness
from keystead.errors import ForbiddenError, OperatorError, UsageError
from keystead.host.terminal import print_to_terminal

_SIGN_IN_TIMEOUT_SECONDS: Final = 300
_MAX_CALLBACK_REQUEST_BYTES: Final = 65_536
_MAX_OPEN_CONNECTIONS: Final = 64
_MAX_PORT: Final = 65_535
_BROWSER_VARIABLES: Final = ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")
_LOOPBACK_ADDRESSES: Final = {"127.0.0.1": ("127.0.0.1",), "::1": ("::1",), "localhost": ("127.0.0.1", "::1")}
"""The addresses to listen on for each host in a redirect URI. A browser may resolve localhost to either one."""
_RESPONSE_TEMPLATE: Final = (
    "HTTP/1.1 {}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{}"
)


class BrowserSignIn(msgspec.Struct, frozen=True, tag=True):
    """A sign-in that waits for the browser. ``repr`` omits the secrets."""

    listeners: tuple[int, ...]
    """The file descriptors of the sockets on which the browser's callback arrives."""
    redirect_uri: str
    state: str
    nonce: str
    verifier: str

    def __repr__(self) -> str:
        return f"BrowserSignIn({self.redirect_uri})"


def has_browser() -> bool:
    """Return whether this computer can show a web page to the user."""
    return sys.platform in {"darwin", "win32"} or any(map(os.environ.get, _BROWSER_VARIABLES))


def check_redirect_uri(uri: str, port: int) -> None:
    """Raise UsageError unless the URI leads to this computer, and agrees with the option ``--port``."""
    if not 0 <= port <= _MAX_PORT:
        raise UsageError(f"{port} is not a port number", f"give --port a number up to {_MAX_PORT}")
    with suppress(ValueError):
        parts = urlsplit(uri)
        if parts.scheme == "http" and parts.hostname in _LOOPBACK_ADDRESSES and not set(uri) & set("@?#"):
            if parts.port is not None and (not parts.port or port not in (0, parts.port)):
                raise UsageError(f"the port in {uri} does not match --port", "omit one of the two ports")
            return
    raise UsageError(
        f"{uri} is not a redirect URI on this computer", "use http://localhost:PORT/PATH or http://127.0.0.1:PORT/PATH"
    )


@contextmanager
def begin_sign_in(
    provider: providers.ProviderMetadata,
    client: providers.OidcClient,
    redirect_uri: str,
    port: int,
    randomness: Randomness,
) -> Iterator[tuple[BrowserSignIn, str]]:
    """Listen for the OAuth redirect, and open the sign-in page in a browser; raises OperatorError.

    Yields the state needed to finish signing in, and an instruction to show to the user. The listener uses the port in
    the redirect URI. If the URI has none, it uses ``port``, where 0 means any free port.
    """
    parts = urlsplit(redirect_uri)
    with ExitStack() as stack:
        listeners = _listen(_LOOPBACK_ADDRESSES[parts.hostname or ""], parts.port or port, stack)
        if parts.port is None:
            redirect_uri = parts._replace(netloc=f"{parts.netloc}:{listeners[0].getsockname()[1]}").geturl()
        state, nonce, verifier = (providers.generate_secret(randomness) for _ in range(3))
        pending = BrowserSignIn(tuple([entry.fileno() for entry in listeners]), redirect_uri, state, nonce, verifier)
        page = _build_authorization_url(provider, client, pending)
        _open_sign_in_page(page)
        yield pending, f"open {page}"


def finish_sign_in(
    provider: providers.ProviderMetadata, client: providers.OidcClient, pending: BrowserSignIn
) -> providers.TokenAnswer:
    """Wait for the browser's callback, and return the provider's tokens; raises OperatorError."""
    query = _wait_for_callback(pending)
    if "code" not in query:
        raise providers.make_provider_error(client, query.get("error", "no code"), query.get("error_description", ""))
    form = {
        "grant_type": "authorization_code",
        "code": query["code"],
        "redirect_uri": pending.redirect_uri,
        "code_verifier": pending.verifier,
    }
    response = providers.request_tokens(provider, client, form)
    token = providers.require_id_token(response, client).id_token
    if not compare_digest(providers.parse_id_token(token, client).nonce.encode(), pending.nonce.encode()):
        raise ForbiddenError(f"{client.issuer} returned an ID token with the wrong nonce", "run the command again")
    return response


def _listen(addresses: Sequence[str], port: int, stack: ExitStack) -> list[socket.socket]:
    """Listen on all the addresses, using one port number. Only the first address has to exist on this computer."""
    listeners: list[socket.socket] = []
    for address in addresses:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        try:
            listeners.append(stack.enter_context(socket.create_server((address, port), family=family)))
        except OSError as error:
            if not listeners or error.errno == errno.EADDRINUSE:
                raise OperatorError(
                    f"cannot listen on port {port} of {address}: {os.strerror(error.errno or 0)}",
                    "stop the program that uses it, or choose another --port",
                ) from None
        port = listeners[0].getsockname()[1]
    return listeners


def _wait_for_callback(pending: BrowserSignIn) -> dict[str, str]:
    """Return the query parameters of the first request that has this sign-in's OAuth ``state``.

    Browsers open connections in advance and leave them idle, so this reads from all connections at once instead of
    blocking on one.
    """
    deadline = time.monotonic() + _SIGN_IN_TIMEOUT_SECONDS
    with closing(_RequestReader(pending.listeners)) as reader:
        while (remaining := deadline - time.monotonic()) > 0:
            if request := reader.poll(remaining):
                with request[0]:
                    if query := _respond(*request, pending.state):
                        return query
    raise ForbiddenError("the sign-in timed out after five minutes", "run the command again")


class _RequestReader:
    """Reads HTTP requests from any number of connections at once."""

    def __init__(self, listeners: Sequence[int]) -> None:
        self._selector = selectors.DefaultSelector()
        # Duplicates, because the caller closes the originals.
        self._listeners = [socket.socket(fileno=socket.dup(descriptor)) for descriptor in listeners]
        self._received: dict[socket.socket, bytes] = {}
        for listener in self._listeners:
            listener.settimeout(0)
            self._selector.register(listener, selectors.EVENT_READ, listener)

    def poll(self, timeout_seconds: float) -> tuple[socket.socket, bytes] | None:
        """Handle one event. If it completes a request, return the request and its connection."""
        for key, _ in self._selector.select(timeout_seconds)[:1]:
            if key.data in self._listeners:
                self._accept(key.data)
            elif self._receive(key.data):
                self._selector.unregister(key.data)
                return key.data, self._received.pop(key.data)
        return None

    def close(self) -> None:
        """Close all sockets."""
        self._selector.close()
        for entry in (*self._listeners, *self._received):
            entry.close()

    def _accept(self, listener: socket.socket) -> None:
        with suppress(ConnectionError, BlockingIOError):
            connection = listener.accept()[0]
            self._received[connection] = b""
            self._selector.register(connection, selectors.EVENT_READ, connection)
        if len(self._received) > _MAX_OPEN_CONNECTIONS:
            oldest = next(iter(self._received))
            self._selector.unregister(oldest)
            del self._received[oldest]
            oldest.close()

    def _receive(self, connection: socket.socket) -> bool:
        """Read more of the connection's request; return True if it is complete, too long, or the connection ended."""
        try:
            content = connection.recv(_MAX_CALLBACK_REQUEST_BYTES)
        except OSError:
            return True
        head = self._received[connection] = self._received[connection] + content
        return not content or b"\r\n\r\n" in head or len(head) > _MAX_CALLBACK_REQUEST_BYTES


def _respond(connection: socket.socket, request: bytes, state: str) -> dict[str, str] | None:
    """Respond to a request, and return its query if it is the provider's callback."""
    target = request.split(b"\r\n", 1)[0].decode("latin-1").partition("?")[2].partition(" ")[0]
    query = {name: values[0] for name, values in parse_qs(target).items()}
    # Any web page or local program can send a request here; only the real callback has our state.
    is_callback = compare_digest(query.get("state", "").encode(), state.encode())
    text = "You can close this page." if is_callback else "This is not the page that you are looking for."
    response = _RESPONSE_TEMPLATE.format("200 OK" if is_callback else "400 Bad Request", len(text), text)
    with suppress(OSError):
        connection.sendall(response.encode())
    return query if is_callback else None


def _build_authorization_url(
    provider: providers.ProviderMetadata, client: providers.OidcClient, pending: BrowserSignIn
) -> str:
    query = {
        "response_type": "code",
        "client_id": client.id,
        "redirect_uri": pending.redirect_uri,
        "scope": client.scope,
        "state": pending.state,
        "nonce": pending.nonce,
        **providers.build_code_challenge(pending.verifier),
    }
    endpoint = provider.authorization_endpoint
    return f"{endpoint}{'&' if urlsplit(endpoint).query else '?'}{urlencode(query)}"


def _open_sign_in_page(page: str) -> None:
    """Show the sign-in page in a browser, and print its URL on the terminal.

    Raises ForbiddenError if there is neither a browser nor a terminal.
    """
    is_printed = print_to_terminal("sign in on the page that your browser shows, or open it yourself:", page)
    if not is_printed and not has_browser():
        raise ForbiddenError(
            "there is no browser or terminal to show the sign-in page",
            "sign in by running the same command in a terminal, then try again here",
        )
    if has_browser():
        # Without -P, Python would import modules from the current directory, which may be an untrusted checkout.
        program = [sys.executable, "-P", "-m", "webbrowser", page]
        # The browser must not inherit our output, because an AWS client waits until every writer has closed it.
        quiet = subprocess.DEVNULL
        opener = subprocess.Popen(program, stdin=quiet, stdout=quiet, stderr=quiet, start_new_session=True)  # noqa: S603 - no shell
        threading.Thread(target=opener.wait, daemon=True).start()  # it may run for as long as the browser
