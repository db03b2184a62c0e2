"""An OpenID Connect provider on loopback, at which one user is always signed in.

It performs the checks that the standards require, so a client that omits a parameter fails.
"""

import json
import ssl
import threading
import time
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlencode, urlsplit

from tests.simulators.web_tokens import HEADER, encode_base64url, make_key_set, make_signed_token

CLIENT_ID = "keystead-cli"
DEVICE_GRANT = "urn:ietf:params:oauth:grant-type:device_code"


class IdentityProvider:
    """The provider, on an unused port. Tests can change its attributes and inspect its requests."""

    def __init__(self, certificate: tuple[Path, Path] | None = None) -> None:
        """Serve HTTPS with this certificate and key for localhost, or plain HTTP without them."""
        self._codes: dict[str, dict[str, str]] = {}
        self.asked: list[str] = []
        """Paths and grants of all requests, in order."""
        self.headers: list[dict[str, str]] = []
        """The headers of all requests, in order."""
        self.demands_pkce = False
        """Whether the device flow needs PKCE."""
        self.claims: dict[str, Any] = {"sub": "1234|ada", "email": "ada@example.com"}
        self.lifetime = 3_600
        """Lifetime of ID tokens in seconds."""
        self.key = 1
        """Number of the key that signs them."""
        self.changes: dict[str, Any] = {}
        """Fields that override the correct ones in every response."""
        self.waits = ["authorization_pending", "slow_down"]
        """The errors that the device flow returns before the user has signed in."""
        provider = self

        class Handler(BaseHTTPRequestHandler):
            """Handles one request."""

            def do_GET(self) -> None:
                """Handle a request with parameters in the query string."""
                parts = urlsplit(self.path)
                provider.serve(self, parts.path, parts.query)

            def do_POST(self) -> None:
                """Handle a request with parameters in the body."""
                body = self.rfile.read(int(self.headers["content-length"])).decode()
                provider.serve(self, self.path, body)

            def log_message(self, *_: object) -> None:
                """Suppress the access log."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.port = self._server.server_port
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        if certificate is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
            self.url = f"https://localhost:{self._server.server_port}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop the server."""
        self._server.shutdown()
        self._server.server_close()

    def serve(self, handler: BaseHTTPRequestHandler, path: str, query: str) -> None:
        """Handle a request."""
        form = {name: values[0] for name, values in parse_qs(query).items()}
        self.asked.append(form.get("grant_type", path))
        self.headers.append(dict(handler.headers))
        if path == "/authorize":
            code = encode_base64url(sha256(str(len(self._codes)).encode()).digest())
            self._codes[code] = form
            handler.send_response(302)
            handler.send_header(
                "location", f"{form['redirect_uri']}?{urlencode({'code': code, 'state': form['state']})}"
            )
            handler.end_headers()
            return
        status, answer = self.answer(path, form)
        body = answer if isinstance(answer, bytes) else json.dumps({**answer, **self.changes}).encode()
        handler.send_response(status)
        handler.send_header("content-length", str(len(body)))
        handler.end_headers()
        handler.wfile.write(body)

    def answer(self, path: str, form: dict[str, str]) -> tuple[int, Any]:
        """Return the status and content of a response."""
        match path:
            case "/.well-known/openid-configuration":
                return 200, {
                    "issuer": self.url,
                    "authorization_endpoint": f"{self.url}/authorize",
                    "token_endpoint": f"{self.url}/token",
                    "device_authorization_endpoint": f"{self.url}/device",
                    "jwks_uri": f"{self.url}/keys",
                    "scopes_supported": ["openid", "email"],
                }
            case "/keys":
                return 200, self.make_key_set()
            case "/device" if form["client_id"] == CLIENT_ID and "offline_access" not in form["scope"]:
                if self.demands_pkce != ("code_challenge" in form):
                    return 400, {"error": "invalid_request"}
                self._codes["device"] = form
                page = {"verification_uri": f"{self.url}/activate", "user_code": "WDJB-MJHT"}
                return 200, {**page, "device_code": "device", "expires_in": 300, "interval": 1}
            case "/token" if form["client_id"] == CLIENT_ID:
                return self._issue_tokens(form)
        return 404, {"error": "not_found"}

    def _issue_tokens(self, form: dict[str, str]) -> tuple[int, Any]:
        nonce = {}
        match form["grant_type"]:
            case "authorization_code":
                begun = self._codes.pop(form["code"])
                challenge = encode_base64url(sha256(form["code_verifier"].encode()).digest())
                if begun["code_challenge"] != challenge or begun["redirect_uri"] != form["redirect_uri"]:
                    return 400, {"error": "invalid_grant"}
                nonce = {"nonce": begun["nonce"]}
            case "refresh_token" if form["refresh_token"] != "refresh":
                return 400, {"error": "invalid_grant"}
            case grant if grant == DEVICE_GRANT and self.waits:
                return 400, {"error": self.waits.pop(0)}
            case grant if grant == DEVICE_GRANT and self.demands_pkce:
                challenge = encode_base64url(sha256(form["code_verifier"].encode()).digest())
                if self._codes["device"]["code_challenge"] != challenge:
                    return 400, {"error": "invalid_grant"}
        return 200, {"id_token": self.make_id_token(**nonce), "refresh_token": "refresh", "token_type": "Bearer"}

    def make_key_set(self) -> dict[str, Any]:
        """Return the public keys, as a JSON Web Key Set."""
        return make_key_set(self.key, kid=str(self.key))

    def make_id_token(self, **claims: Any) -> str:
        """Return an ID token for the person."""
        now = int(time.time())
        standard = {"iss": self.url, "aud": CLIENT_ID, "iat": now, "exp": now + self.lifetime}
        return make_signed_token({**standard, **self.claims, **claims}, {**HEADER, "kid": str(self.key)}, self.key)
