"""Single-use login links, and the browser sessions that they open."""

from base64 import urlsafe_b64encode
from collections.abc import Callable
from threading import Lock
from typing import Final, NamedTuple

from keystead.core.ports import Clock, Randomness
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256

NO_SESSION_ERROR_CODE: Final = "NoSession"
SESSION_LIFETIME_MS: Final = 8 * 3_600_000
"""Measured by the wall clock, which keeps running while a laptop sleeps."""
MAX_SESSIONS: Final = 16
_SECRET_BYTES: Final = 32


class _Session(NamedTuple):
    link_digest: bytes
    expires_at: int


class SessionStore:
    """The console's sessions, shared by the server's threads.

    Secrets are compared by digest, so the timing of a comparison reveals nothing about them.
    """

    def __init__(self, randomness: Randomness, clock: Clock, show_link: Callable[[str], None]) -> None:
        """Create the first link. ``show_link`` is called with the secret of each new link, starting with that one."""
        self._randomness = randomness
        self._clock = clock
        self._show_link = show_link
        self._lock = Lock()
        self._sessions: dict[bytes, _Session] = {}
        self._link_digest = self._issue_login_link()

    def open_session(self, secret: str) -> str:
        """Exchange the secret in a login link for a session token.

        Only the most recently printed login link is valid. Any other secret raises ServiceError.
        """
        link = _hash_secret(secret)
        with self._lock:
            if link != self._link_digest:
                # A reused link may have been stolen, and either user could be the thief, so revoke its session.
                self._sessions = {
                    token: session for token, session in self._sessions.items() if session.link_digest != link
                }
                raise ServiceError(
                    NO_SESSION_ERROR_CODE, "This link is not valid. If it was used before, that session has ended."
                )
            token = self._generate_secret()
            self._sessions[_hash_secret(token)] = _Session(link, self._clock.now() + SESSION_LIFETIME_MS)
            self._sessions = dict(list(self._sessions.items())[-MAX_SESSIONS:])
            self._link_digest = self._issue_login_link()
            return token

    def require_session(self, token: str) -> None:
        """Raise ServiceError unless the token belongs to an unexpired session."""
        session = self._sessions.get(_hash_secret(token))
        if session is None or session.expires_at <= self._clock.now():
            raise ServiceError(
                NO_SESSION_ERROR_CODE,
                "This tab is not signed in, or its session has ended. "
                "Open the newest link that 'keystead console' printed in your terminal.",
            )

    def _issue_login_link(self) -> bytes:
        secret = self._generate_secret()
        self._show_link(secret)
        return _hash_secret(secret)

    def _generate_secret(self) -> str:
        return urlsafe_b64encode(self._randomness.generate_bytes(_SECRET_BYTES)).rstrip(b"=").decode()


def _hash_secret(secret: str) -> bytes:
    return sha256(secret.encode())
