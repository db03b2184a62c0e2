"""Signs in with a browser on this computer: authorization code with PKCE (RFC 7636), on a loopback port (RFC 8252)."""

import asyncio
import os
import sys
from base64 import urlsafe_b64encode
from hmac import compare_digest
from typing import Final
from urllib.parse import parse_qs, urlencode, urlsplit

from keystead.admin.login import provider as providers
from keystead.core.ports import Randomness
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.terminal import print_to_terminal
from keystead.primitives.digest import sha256

_SIGN_IN_TIMEOUT_SECONDS: Final = 300
_MAX_CALLBACK_REQUEST_BYTES: Final = 65_536
_BROWSER_VARIABLES: Final = ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")
_RESPONSE_TEMPLATE: Final = (
    "HTTP/1.1 {}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{}"
)


def has_browser() -> bool:
    """Return whether this computer can show a web page to the user."""
    return sys.platform == "darwin" or any(map(os.environ.get, _BROWSER_VARIABLES))


def sign_in(
    provider: providers.ProviderMetadata, client: providers.OidcClient, port: int, randomness: Randomness
) -> providers.TokenAnswer:
    """Have the user sign in, and return the provider's tokens; raises OperatorError. Port 0 means any free port."""
    return asyncio.run(_sign_in(provider, client, port, randomness))


async def _sign_in(
    provider: providers.ProviderMetadata, client: providers.OidcClient, port: int, randomness: Randomness
) -> providers.TokenAnswer:
    state, nonce, verifier = (_encode_base64url(randomness.token(32)) for _ in range(3))
    callback_query: asyncio.Future[dict[str, str]] = asyncio.get_running_loop().create_future()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            query = _parse_query(await reader.readuntil(b"\r\n\r\n"))
            # Any web page or local program can send a request here; only the real callback has our state.
            is_callback = compare_digest(query.get("state", "").encode(), state.encode())
            text = "You can close this page." if is_callback else "This is not the page that you are looking for."
            writer.write(
                _RESPONSE_TEMPLATE.format("200 OK" if is_callback else "400 Bad Request", len(text), text).encode()
            )
            await writer.drain()
            if is_callback and not callback_query.done():
                callback_query.set_result(query)
        except (OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
            pass  # browsers open connections in advance, and close them
        finally:
            writer.close()

    try:
        server = await asyncio.start_server(serve, "127.0.0.1", port, limit=_MAX_CALLBACK_REQUEST_BYTES)
    except OSError as error:
        raise OperatorError(f"cannot listen on port {port}: {error.strerror}", "choose another --port") from None
    async with server:
        redirect_uri = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
        _open_sign_in_page(_build_authorization_url(provider, client, redirect_uri, state, nonce, verifier))
        try:
            query = await asyncio.wait_for(callback_query, _SIGN_IN_TIMEOUT_SECONDS)
        except TimeoutError:
            raise ForbiddenError("the sign-in timed out after five minutes", "run the command again") from None
    if "code" not in query:
        raise providers.make_provider_error(client, query.get("error", "no code"), query.get("error_description", ""))
    form = {
        "grant_type": "authorization_code",
        "code": query["code"],
        "redirect_uri": redirect_uri,
        "code_verifier": verifier,
    }
    response = await asyncio.to_thread(providers.request_tokens, provider, client, form)
    token = providers.require_id_token(response, client).id_token
    if not compare_digest(providers.parse_id_token(token, client).nonce.encode(), nonce.encode()):
        raise ForbiddenError(f"{client.issuer} returned an ID token with the wrong nonce", "run the command again")
    return response


def _build_authorization_url(
    provider: providers.ProviderMetadata,
    client: providers.OidcClient,
    redirect_uri: str,
    state: str,
    nonce: str,
    verifier: str,
) -> str:
    query = {
        "response_type": "code",
        "client_id": client.id,
        "redirect_uri": redirect_uri,
        "scope": client.scope,
        "state": state,
        "nonce": nonce,
        "code_challenge": _encode_base64url(sha256(verifier.encode())),
        "code_challenge_method": "S256",
    }
    endpoint = provider.authorization_endpoint
    return f"{endpoint}{'&' if urlsplit(endpoint).query else '?'}{urlencode(query)}"


def _open_sign_in_page(page: str) -> None:
    """Open a page in the browser and print its URL; raises ForbiddenError if neither is possible."""
    is_printed = print_to_terminal("sign in on the page that your browser shows, or open it yourself:", page)
    if not is_printed and not has_browser():
        raise ForbiddenError(
            "there is no browser or terminal to show the sign-in page", "run the same command in a terminal first"
        )
    if has_browser():
        # The browser must not inherit our output, because an AWS client waits until every writer has closed it.
        quiet = [(os.POSIX_SPAWN_OPEN, descriptor, os.devnull, os.O_RDWR, 0) for descriptor in range(3)]
        # Without -P, Python would import modules from the current directory, which may be an untrusted checkout.
        program = [sys.executable, "-P", "-m", "webbrowser", page]
        os.posix_spawn(sys.executable, program, os.environ, file_actions=quiet, setsid=True)


def _parse_query(request: bytes) -> dict[str, str]:
    """Return the query parameters in an HTTP request line."""
    parts = request.split(b"\r\n", 1)[0].decode("latin-1").split(" ")
    target = parts[1] if len(parts) > 1 else ""
    return {name: values[0] for name, values in parse_qs(urlsplit(target).query).items()}


def _encode_base64url(content: bytes) -> str:
    return urlsafe_b64encode(content).rstrip(b"=").decode()
