"""Single-use login links, and the browser sessions that they open."""

from base64 import urlsafe_b64encode
from collections.abc import Callable
from threading import Lock
from typing import Final, NamedTuple

from keystead.core.ports import Clock, Randomness
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256

NO_SESSION: Final = "NoSession"
LIFETIME: Final = 8 * 3_600_000
"""Measured by the wall clock, which keeps running while a laptop sleeps."""
MOST: Final = 16
_SECRET: Final = 32


class _Session(NamedTuple):
    link: bytes
    ends: int


class Sessions:
    """The console's sessions, shared by the server's threads.

    Secrets are compared by digest, so the timing of a comparison reveals nothing about them.
    """

    def __init__(self, randomness: Randomness, clock: Clock, tell: Callable[[str], None]) -> None:
        """Create the first link. ``show_link`` is called with the secret of each new link, starting with that one."""
        self._randomness = randomness
        self._clock = clock
        self._tell = tell
        self._lock = Lock()
        self._sessions: dict[bytes, _Session] = {}
        self._link = self._next_link()

    def open(self, secret: str) -> str:
        """Exchange the newest link's secret for a session token; raises ServiceError for any other secret."""
        link = _digest(secret)
        with self._lock:
            if link != self._link:
                # A reused link may have been stolen, and either user could be the thief, so revoke its session.
                self._sessions = {token: one for token, one in self._sessions.items() if one.link != link}
                raise ServiceError(NO_SESSION, "This link is not valid. If it was used before, that session has ended.")
            token = self._new_secret()
            self._sessions[_digest(token)] = _Session(link, self._clock.now() + LIFETIME)
            self._sessions = dict(list(self._sessions.items())[-MOST:])
            self._link = self._next_link()
            return token

    def require(self, token: str) -> None:
        """Raise ServiceError unless the token belongs to an unexpired session."""
        session = self._sessions.get(_digest(token))
        if session is None or session.ends <= self._clock.now():
            raise ServiceError(NO_SESSION, "This tab has no session, or it has ended. Open a new link.")

    def _next_link(self) -> bytes:
        secret = self._new_secret()
        self._tell(secret)
        return _digest(secret)

    def _new_secret(self) -> str:
        return urlsafe_b64encode(self._randomness.token(_SECRET)).rstrip(b"=").decode()


def _digest(secret: str) -> bytes:
    return sha256(secret.encode())
